package model

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxPatternMatches limits the work done by one call to Overlap. Files beyond the limit are not checked.
const maxPatternMatches = 200_000

// bytesPerPatternMatch is how many comparisons of bytes count as one more match.
const bytesPerPatternMatch = 1024

// Footprint lists the files and host names that an application's resources manage on a machine. It is used to find
// resources that have different IDs but would still undo each other.
type Footprint struct {
	holders   []holder
	writes    []write
	links     map[string]string // absolute targets of symbolic links, by path
	names     map[string]string // ids of hosts entries, by their names and aliases
	duplicate *Overlap          // two hosts entries that share a name, or nil

	virtualenvs map[string]*Entry // by path
	paths       []placed          // of all resources that have one
}

// placed is a resource at a path.
type placed struct {
	Resource
	path string
}

// holder is an archive or a git checkout. It manages the files in a directory, but only the machine knows which ones.
type holder struct {
	entry       *Entry
	dir, source string // dir has its links resolved and ends with a slash; source is the archive or repository
	exclude     []string
}

// write is a file that a resource edits or replaces.
type write struct {
	label, path string
	edits       bool // it expects that something else brings the file
}

// Footprint returns the footprint of a valid application.
func (a *Application) Footprint() *Footprint {
	f := &Footprint{links: map[string]string{}, names: map[string]string{}, virtualenvs: map[string]*Entry{}}
	for _, file := range a.AllFiles() {
		f.writes = append(f.writes, write{label: fmt.Sprintf("file %.200q", file.Name), path: file.Path})
		f.paths = append(f.paths, placed{file, file.Path})
	}

	for i := range a.Directories {
		f.paths = append(f.paths, placed{&a.Directories[i], a.Directories[i].Path})
	}

	for i := range a.Entries {
		f.add(&a.Entries[i])
	}

	for i, h := range f.holders {
		f.holders[i].dir = f.follow(h.dir) + "/"
	}

	return f
}

// add records the files and host names that an entry manages.
func (f *Footprint) add(e *Entry) {
	attributes := e.attributes()
	target := stringAttribute(attributes, "path")
	if target != "" && e.Type != "selinux" { // a rule for labels keeps nothing at its path
		f.paths = append(f.paths, placed{e, target})
	}

	switch e.Type {
	case resourcetype.Virtualenvs:
		if attributes["ensure"] != Absent {
			f.virtualenvs[target] = e
		}
	case "archives", "git":
		f.addUnpacked(e, attributes)
	case "links":
		f.writes = append(f.writes, write{label: e.Label(), path: target})
		f.addLink(target, stringAttribute(attributes, "target"))
	case "lines", "blocks", "ini":
		f.writes = append(f.writes, write{label: e.Label(), path: target, edits: attributes["create"] != true})
	case "hosts":
		f.addHostNames(e, attributes)
	}
}

// addUnpacked records an archive or a git checkout.
func (f *Footprint) addUnpacked(e *Entry, attributes map[string]any) {
	if stringAttribute(attributes, "ensure") == Absent {
		return
	}

	// An entry that extracts a single file leaves the rest of the directory alone.
	dir := stringAttribute(attributes, "path")
	if file := stringAttribute(attributes, "file"); file != "" {
		f.writes = append(f.writes, write{label: e.Label(), path: path.Join(dir, file)})
		return
	}

	if exclude, known := e.literalStrings(attributes["exclude"]); known {
		f.holders = append(f.holders, holder{e, dir + "/", stringAttribute(attributes, "source"), exclude})
	}
}

// addLink records a symbolic link, with its target made absolute.
func (f *Footprint) addLink(link, target string) {
	if path.IsAbs(target) {
		f.links[link] = path.Clean(target)
	} else {
		f.links[link] = path.Join(path.Dir(link), target)
	}
}

// addHostNames records the name and aliases of an /etc/hosts entry, and notes if another entry already uses one.
func (f *Footprint) addHostNames(e *Entry, attributes map[string]any) {
	aliases, known := e.literalStrings(attributes["aliases"])
	if !known || stringAttribute(attributes, "ensure") == Absent {
		aliases = nil
	}

	id := strings.ToLower(stringAttribute(attributes, "name"))
	for _, name := range append(aliases, id) {
		name = strings.ToLower(name)
		if other := f.names[name]; other != "" && other != id {
			f.duplicate = sharedName(name, other, id)
		}

		f.names[name] = id
	}
}

// stringAttribute returns the named attribute, or "" if it is missing or not a string.
func stringAttribute(attributes map[string]any, name string) string {
	s, _ := attributes[name].(string)
	return s
}

// literalStrings returns the strings in the value of one of the entry's attributes. known is false if any of them is a
// template, whose result depends on the host.
func (e *Entry) literalStrings(value any) (items []string, known bool) {
	resourcetype.MapTexts(value, func(item string) any {
		items = append(items, item)
		return item
	})

	return items, e.Verbatim || !slices.ContainsFunc(items, resourcetype.IsTemplate)
}

// Overlap describes two resources that would keep undoing each other's changes.
type Overlap struct {
	Reason   string
	Subjects []string // the path of the file, or the ids of the two hosts entries

	entry *Entry // the archive, checkout or virtualenv, or nil
}

func sharedName(name, first, second string) *Overlap {
	reason := fmt.Sprintf(
		"the hosts entries %s and %s both describe the name %s, so each would undo the other: keep it in one",
		first, second, name)
	return &Overlap{Reason: reason, Subjects: []string{first, second}}
}

// Overlap looks for a resource in f and a different resource in other that would keep undoing each other's changes. It
// returns the first such pair, or nil if it finds none. other may be f itself. The check is not
// symmetric, so call it in both directions for two applications.
func (f *Footprint) Overlap(other *Footprint) *Overlap {
	if f == other && f.duplicate != nil {
		return f.duplicate
	}

	for _, name := range slices.Sorted(maps.Keys(f.names)) {
		if id := other.names[name]; id != "" && id != f.names[name] {
			return sharedName(name, f.names[name], id)
		}
	}

	if overlap := f.virtualenvOverlap(other); overlap != nil {
		return overlap
	}

	return f.fileOverlap(other)
}

// virtualenvOverlap returns the first resource of other that rebuilding one of f's virtualenvs would discard, or nil.
func (f *Footprint) virtualenvOverlap(other *Footprint) *Overlap {
	if len(f.virtualenvs) == 0 {
		return nil
	}

	budget := maxPatternMatches
	for _, res := range other.paths {
		// The virtualenv's own path may lead through the same link, so try the path as it is written too.
		for _, name := range []string{res.path, f.follow(other.follow(res.path))} {
			for end := len(name); end > 0 && budget > 0; end = strings.LastIndex(name[:end], "/") {
				budget--
				virtualenv := f.virtualenvs[name[:end]]
				if virtualenv == nil || (end == len(name) && res.Ref().Type == resourcetype.Virtualenvs) {
					continue
				}

				reason := fmt.Sprintf("%.200s would be discarded whenever the virtualenv %.200s is rebuilt: "+
					"give the virtualenv its own directory, which Muster creates", res.Ref().Label(), name[:end])
				return &Overlap{Reason: reason, Subjects: []string{res.path}, entry: virtualenv}
			}
		}
	}

	return nil
}

// fileOverlap detects a conflict between two applications on a host. A footprint lists the paths that an application
// manages, and its holders are the archives and checkouts that fill a whole directory. fileOverlap returns the first
// file that other writes inside one of f's holders, or nil. It gives up and returns nil after maxPatternMatches
// comparisons.
func (f *Footprint) fileOverlap(other *Footprint) *Overlap {
	if len(f.holders) == 0 {
		return nil
	}

	budget := maxPatternMatches
	for _, w := range other.writes {
		// Follow the symbolic links that either application declares.
		resolved := f.follow(other.follow(w.path))
		for _, h := range f.holders {
			budget--
			if budget < 0 {
				return nil
			}

			// The archive file itself may be stored in the directory that it is unpacked into.
			member, inside := strings.CutPrefix(resolved, h.dir)
			if !inside || w.path == h.source {
				continue
			}

			reason, patterns := h.conflictReason(w, member)
			if reason != "" {
				return &Overlap{Reason: reason, Subjects: []string{w.path}, entry: h.entry}
			}

			budget -= patterns
		}
	}

	return nil
}

// conflictReason explains why the write w conflicts with the archive or checkout, or returns "" if it doesn't. member
// is the written file's path relative to the holder's directory. If there is no conflict, patterns is the number of
// exclude patterns that may have been tried, where a long one counts several times.
func (h holder) conflictReason(w write, member string) (reason string, patterns int) {
	if h.entry.Type == "git" {
		// Only an edit implies that the file comes from the repository. Other writes may be to untracked files.
		if !w.edits || strings.HasPrefix(member, ".git/") {
			return "", 0
		}

		return fmt.Sprintf(
			`%s edits %.200s in the checkout of %s, so each would undo the other: change it in the repository, `+
				`or state "create": true if git does not track it`, w.label, w.path, h.entry.Label()), 0
	}

	if resourcetype.Excludes(h.exclude, member) {
		for _, pattern := range h.exclude {
			patterns += 1 + len(pattern)*len(member)/bytesPerPatternMatch
		}

		return "", patterns
	}

	return fmt.Sprintf(
		"%s writes %.200s, which may be a member of %s, so each would undo the other: add %.200q to its exclude, "+
			"and describe the whole file if the archive has it", w.label, w.path, h.entry.Label(), member), 0
}

// follow resolves one symbolic link in a path: the deepest parent directory that the application declares as a link. It
// returns the cleaned path if there is no such link.
func (f *Footprint) follow(name string) string {
	for end := strings.LastIndex(name, "/"); end > 0 && len(f.links) > 0; end = strings.LastIndex(name[:end], "/") {
		if target, ok := f.links[name[:end]]; ok {
			return path.Join(target, name[end:])
		}
	}

	return path.Clean(name)
}
