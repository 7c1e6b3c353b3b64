package site

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// treePart is the list of a Field for an entry of an application's tree. Its item is the name of the tree.
const treePart = "tree"

// keyInclude is the key of model.Tree.Include.
const keyInclude = "include"

// treeNames returns the names of the trees that an object declares.
func (o *Object) treeNames() []string {
	if o.Type.Name != "application" {
		return nil
	}

	return itemNames(o.Doc, "trees")
}

// trees reads the directory trees that an application deploys, from the trees/ subdirectory of its own directory. Each
// tree is stored as a directory or an archive. A tree that the application's document does not declare is an error.
func (r *reader) trees(o *Object, dir string) error {
	dir = path.Join(dir, archive.TreesDir)
	entries, err := r.list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	names := o.treeNames()
	for _, e := range entries {
		treePath := path.Join(dir, e.Name())
		i := slices.IndexFunc(names, func(name string) bool { return archive.FileName(name, "") == e.Name() })
		if i < 0 && isForeign(e.Name()) {
			continue
		}

		if i < 0 {
			return r.errorf(treePath, "%s has no tree of this name: add it to \"trees\", or remove it", o.Title())
		}

		tree, err := r.readTree(o, names[i], treePath, e)
		if err != nil {
			return r.errorf(treePath, "%s", err)
		}

		for _, content := range tree.Contents {
			r.bytes += int64(len(content))
		}

		r.entries += len(tree.Entries)
		if r.entries > maxEntries || r.bytes > maxBytes {
			return r.errorf(treePath, "the directory holds more than %d files or %d bytes", maxEntries, maxBytes)
		}

		r.tree.warnings = append(r.tree.warnings, PasswordWarnings(treePath, tree)...)
		o.trees[names[i]] = tree
	}

	return nil
}

// readTree reads the application's tree with the given name from the directory or archive e, whose path is treePath.
func (r *reader) readTree(o *Object, name, treePath string, e fs.DirEntry) (*filetree.Tree, error) {
	if r.isCommit || !e.IsDir() {
		return filetree.Read(r.root.FS(), treePath)
	}

	var app model.Application
	_ = json.Unmarshal(model.ToJSON(o.Doc), &app) // validation reports mistakes later
	return ReadWorkingCopy(r.dir, treePath, &app, name)
}

// includeIgnored sets "include" in an application's exported document to the paths that Git ignores in its trees, which
// have been written below the directory site. The server's list would not be enough, because Git may have tracked such
// files in the original site.
func (o *Object) includeIgnored(site string, doc *ordered.Object) error {
	for name, tree := range items(doc, "trees") {
		l, err := listDirectory(site, path.Join(o.home, archive.TreesDir, archive.FileName(name, "")))
		if err != nil {
			return err
		}

		var include []string
		tree.RemoveValueForKey(keyInclude)
		for _, file := range l.paths {
			if l.ignored[file] && !isCovered(file, include) {
				include = append(include, file)
				list, _ := tree.Get(keyInclude).([]any)
				tree.SetValueForKey(keyInclude, append(list, file))
			}
		}
	}

	return nil
}

// withoutIncludes returns a copy of an application's trees for a comparison. "include" only says how to read a working
// copy, and the files that it adds are compared like all others.
func withoutIncludes(trees []any) []any {
	trees = slices.Clone(trees)
	for i := range trees {
		if tree, ok := trees[i].(*ordered.Object); ok {
			tree = tree.Clone()
			tree.RemoveValueForKey(keyInclude)
			trees[i] = tree
		}
	}

	return trees
}

// diffTree compares two versions of an application's directory tree. It returns a difference for each entry that was
// added or removed or changed its type or mode, and for each changed file content. server is nil if the server does not
// have the tree.
func diffTree(name string, server, local *filetree.Tree) (out []Field) {
	server = cmp.Or(server, &filetree.Tree{})

	// pairs maps each path to the server's entry and the local one. A missing entry is the zero value.
	pairs := map[string][2]model.TreeEntry{}
	for _, e := range server.Entries {
		pairs[e.Path] = [2]model.TreeEntry{e}
	}

	for _, e := range local.Entries {
		pairs[e.Path] = [2]model.TreeEntry{pairs[e.Path][0], e}
	}

	for _, entryPath := range slices.Sorted(maps.Keys(pairs)) {
		serverEntry := pairs[entryPath][0]
		localEntry := pairs[entryPath][1]
		f := Field{Name: path.Join(archive.TreesDir, name, entryPath), list: treePart, item: name}
		before := describeEntry(serverEntry)
		after := describeEntry(localEntry)
		if before != after {
			out = append(out, newField(f, before, after))
		}

		if serverEntry.IsFile() && localEntry.IsFile() && serverEntry.Digest != localEntry.Digest {
			out = append(out, contentField(f, server.Contents[serverEntry.Digest], local.Contents[localEntry.Digest]))
		}
	}

	return out
}

// describeEntry returns the type and mode of an entry; nil for none.
func describeEntry(e model.TreeEntry) any {
	switch {
	case e.Path == "":
		return nil
	case e.Link != "":
		return "link to " + e.Link
	case e.IsDir():
		return fmt.Sprintf("directory, mode %o", e.Mode)
	}

	return fmt.Sprintf("file, mode %o", e.Mode)
}
