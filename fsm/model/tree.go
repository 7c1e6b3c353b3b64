package model

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Tree is a directory and everything in it, uploaded as a whole. Hosts receive its entries as ordinary files and
// directories, which are named TREE/PATH. A tree that a playbook uses is delivered as a part of that playbook instead.
type Tree struct {
	// Name is the name of the tree. YAML derives it from the path. It is required in JSON.
	Name string `json:"name"`
	// Path is the absolute path of the top directory. It is required.
	Path string `json:"path"`
	// Owner is the owner's name or ID, for everything in the tree. New files belong to root by default.
	Owner string `json:"owner"`
	// Group is the group's name or ID, for everything in the tree. New files belong to root by default.
	Group string `json:"group"`
	// Mode is the octal mode of all files. With 640, executable files get 750. By default, files keep their uploaded
	// modes.
	Mode string `json:"mode"`
	// DirectoryMode is the octal mode of all directories. By default, they keep their uploaded modes.
	DirectoryMode string `json:"directoryMode"`
	// Templates is the list of patterns for the files to render, such as `*.conf` (in any directory) or `etc/*.ini`.
	// Other files are copied unchanged.
	Templates []string `json:"templates"`
	// Delimiter is the pair of markers around interpolations in the templates.
	Delimiter *Delimiter `json:"delimiter"`
	// Include is the list of paths or patterns in the tree to upload even though Git ignores them, such as
	// `roles/geerlingguy.nginx`.
	Include []string `json:"include,omitempty"`
	Handling

	// When is a condition. The resource is declared only if it is true.
	When json.RawMessage `json:"when,omitempty"`

	entries     []TreeEntry
	directories []Directory
	files       []File
	preserved
}

// TreeEntry is a file, directory or link in a tree.
type TreeEntry = resourcetype.TreeEntry

// ExpandTree turns the uploaded entries of the application's tree t (a directory that is managed with everything in it)
// into ordinary File and Directory resources, and stores them in t. They inherit the tree's owner, group and options
// such as the drift rule, and its modes if it sets any. It also records each file's content digest in a.Files. entries
// must be sorted by path, because files are looked up by binary search.
//
// A tree that a playbook uses only remembers its entries, and has no resources.
func (a *ApplicationRow) ExpandTree(t *Tree, entries []TreeEntry) {
	a.expandTreeOf(&a.Document, t, entries)
}

// expandTreeOf implements ExpandTree. declaring is the document whose playbooks count. For an expansion, that is the
// unexpanded application, so that a host whose conditions exclude a playbook doesn't get its tree as ordinary files.
func (a *ApplicationRow) expandTreeOf(declaring *Application, t *Tree, entries []TreeEntry) {
	t.entries = entries
	if declaring.hasPlaybookIn(t.Name) {
		t.directories = nil
		t.files = nil
		return
	}

	if a.Files == nil {
		a.Files = make(map[string]FileState, len(entries))
	}

	top := path.Clean(t.Path)
	t.directories = []Directory{{
		Name:      t.Name,
		Path:      top,
		Directory: resourcetype.Directory{Owner: t.Owner, Group: t.Group, Mode: t.DirectoryMode},
		Handling:  t.Handling,
	}}

	canMatch := !t.hasExpensivePatterns() // otherwise checkPatternCost refuses the tree
	t.files = make([]File, 0, len(entries))
	for _, e := range entries {
		name := t.Name + "/" + e.Path
		fullPath := top + "/" + e.Path
		if e.Link != "" {
			continue // checkLinks refuses it
		}

		if e.IsDir() {
			t.directories = append(t.directories, Directory{
				Name:      name,
				Path:      fullPath,
				Directory: resourcetype.Directory{Owner: t.Owner, Group: t.Group, Mode: cmp.Or(t.DirectoryMode, octal(e.Mode))},
				Handling:  t.Handling,
			})

			continue
		}

		a.Files[name] = FileState{Content: e.Digest}
		t.files = append(t.files, File{
			Name:      name,
			Path:      fullPath,
			Owner:     t.Owner,
			Group:     t.Group,
			Mode:      t.fileMode(e.Mode),
			Delimiter: t.Delimiter,
			verbatim:  !canMatch || !t.isTemplate(e.Path),
			Handling:  t.Handling,
		})
	}
}

// TreeOf returns the name of the tree in the name of a file or directory, or false if it is not inside a tree.
func TreeOf(name string) (string, bool) {
	tree, _, ok := strings.Cut(name, "/")
	return tree, ok
}

// DeclaredName returns the tree's name if name is a valid name of the form TREE/PATH. It returns any other name
// unchanged.
func DeclaredName(name string) string {
	if tree, entry, _ := strings.Cut(name, "/"); tree != "" && ValidTreePath(entry) {
		return tree
	}

	return name
}

// ValidTreePath reports whether a path is clean and inside a tree, and can be shown in a line of a log.
func ValidTreePath(entry string) bool {
	misleads := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) }
	return len(entry) < 4096 && fs.ValidPath(entry) && !strings.ContainsFunc(entry, misleads)
}

// Resources returns the directories of an expanded tree, outermost first, and then its files.
func (t *Tree) Resources() []Resource {
	return appendResources(appendResources(nil, t.directories), t.files)
}

// Entries returns the uploaded entries of an expanded tree, sorted by path. The caller must not change them.
func (t *Tree) Entries() []TreeEntry { return t.entries }

// checkLinks reports a symbolic link to c, unless the tree belongs to a playbook. Only then does it have no directories
// after ExpandTree.
func (t *Tree) checkLinks(c *checker) {
	link := slices.IndexFunc(t.entries, func(e TreeEntry) bool { return e.Link != "" })
	if link >= 0 && len(t.directories) > 0 {
		c.fail("tree %q: %q is a symbolic link, which only the tree of a playbook may have: replace it with a copy, "+
			"as tar --dereference does", t.Name, t.entries[link].Path)
	}
}

// Verbatim reports whether a file is written as it was uploaded, even if it is text.
func (f *File) Verbatim() bool { return f.verbatim || f.Literal }

func octal(mode fs.FileMode) string { return fmt.Sprintf("%03o", uint32(mode)) }

// fileMode returns the mode that a file gets on the machine. If the tree sets a mode and the file was uploaded as
// executable, everyone who may read the file may also execute it.
func (t *Tree) fileMode(uploaded fs.FileMode) string {
	mode, err := strconv.ParseUint(t.Mode, 8, 12)
	if err != nil { // the tree sets no mode
		return octal(uploaded)
	}

	if uploaded&0o100 != 0 {
		mode |= (mode & 0o444) >> 2
	}

	return octal(fs.FileMode(mode))
}

// maxPatternCost limits how many bytes the template patterns of a tree may compare for an average entry.
const maxPatternCost = 1 << 15

// hasExpensivePatterns reports whether matching the entries with the template patterns could exceed maxPatternCost.
func (t *Tree) hasExpensivePatterns() bool {
	pathBytes := 0
	for _, e := range t.entries {
		pathBytes += len(e.Path)
	}

	var cost int64
	for _, pattern := range t.Templates {
		attempts := len(t.entries)
		if strings.Contains(pattern, "*") { // the rest of the pattern is tried at each position
			attempts = pathBytes
		}

		cost += int64(attempts) * int64(len(pattern)+1)
	}

	return cost > maxPatternCost*int64(len(t.entries))
}

func (t *Tree) checkPatternCost(c *checker) {
	if t.hasExpensivePatterns() {
		c.failAt("templates", "tree %q: templates could take more than %d comparisons for each file: "+
			"use fewer or shorter patterns", t.Name, maxPatternCost)
	}
}

func (t *Tree) isTemplate(file string) bool {
	return slices.ContainsFunc(t.Templates, func(pattern string) bool {
		whole, _ := path.Match(pattern, file) // validate has checked the pattern
		base, _ := path.Match(pattern, path.Base(file))
		return whole || base
	})
}

// validate reports problems with the fields and template patterns of a tree (a directory that is managed with
// everything in it) to c. If ExpandTree has added the uploaded entries, it also checks the path of each entry.
func (t *Tree) validate(c *checker) {
	if err := checkFileFields("tree", t.Name, t.Path, t.Mode, t.Owner, t.Group); err != nil {
		c.check(err)
		return
	}

	if err := checkFileFields("directories of tree", t.Name, t.Path, t.DirectoryMode, "", ""); err != nil {
		c.failAt("directoryMode", "%v", err)
		return
	}

	c.unique("name", "directory name", t.Name)
	c.unique("path", "path", path.Clean(t.Path))
	for _, pattern := range t.Templates {
		if _, err := path.Match(pattern, ""); err != nil || !fs.ValidPath(pattern) || strings.Contains(pattern, "**") {
			c.failAt("templates",
				"tree %q: templates has %q: write a pattern for names, such as *.conf, or for paths in the tree, "+
					"such as etc/*.ini", t.Name, pattern)
		}
	}

	// The top directory has the tree's own name, and was checked above. A resource's Key is its path.
	for _, r := range t.Resources() {
		if ref := r.Ref(); ref.Name != t.Name {
			c.check(checkPath("file", ref.Name, ref.Key))
			c.unique("path", "path", ref.Key)
		}
	}
}

// Tree returns a tree by name, or nil.
func (a *Application) Tree(name string) *Tree {
	return find(a.Trees, func(t *Tree) bool { return t.Name == name })
}

// AllFiles returns the application's files, including the files in its trees.
func (a *Application) AllFiles() []*File {
	all := appendPointers(nil, a.Files)
	for i := range a.Trees {
		all = appendPointers(all, a.Trees[i].files)
	}

	return all
}

func appendPointers(out []*File, files []File) []*File {
	for i := range files {
		out = append(out, &files[i])
	}

	return out
}

// treeFile returns a file of a tree by its name, or nil.
func (a *Application) treeFile(tree, name string) *File {
	t := a.Tree(tree)
	if t == nil {
		return nil
	}

	i, ok := slices.BinarySearchFunc(t.files, name, func(f File, name string) int { return strings.Compare(f.Name, name) })
	if !ok {
		return nil
	}

	return &t.files[i]
}
