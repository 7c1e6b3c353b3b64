package model

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/collection"
)

// maxPatternMatches bounds the work of one call of Overlap. What lies beyond is not compared.
const maxPatternMatches = 200_000

// Footprint is what the resources of an application claim on a machine beyond their ids.
type Footprint struct {
	holders []holder
	writes  []write
	links   map[string]string // absolute targets of symbolic links, by path
	names   map[string]string // ids of hosts entries, by their names and aliases
	twice   string            // describes a name of two of them, or is ""
}

// holder is an archive or a checkout, which compares files that only the machine knows.
type holder struct {
	entry        *Entry
	real, source string // real is its directory behind links, and ends with a slash
	exclude      []string
}

// write is a file that a resource edits or replaces.
type write struct {
	label, path string
	edits       bool // it expects that something else brings the file
}

// Footprint returns the footprint of a valid application.
func (a *Application) Footprint() *Footprint {
	f := &Footprint{links: map[string]string{}, names: map[string]string{}}
	for _, file := range a.AllFiles() {
		f.writes = append(f.writes, write{label: fmt.Sprintf("file %.200q", file.Name), path: file.Path})
	}

	for i := range a.Entries {
		f.add(&a.Entries[i])
	}

	for i, h := range f.holders {
		f.holders[i].real = f.follow(h.real) + "/"
	}

	return f
}

func (f *Footprint) add(e *Entry) {
	given := e.attributes()
	text := func(name string) string {
		s, _ := given[name].(string)
		return s
	}

	list := func(name string) (items []string, known bool) {
		collection.MapTexts(given[name], func(item string) any {
			items = append(items, item)
			return item
		})

		return items, e.Verbatim || !slices.ContainsFunc(items, collection.IsTemplate)
	}

	present := text("ensure") != "absent"
	switch e.Collection {
	case "archives", "git":
		if file := text("file"); present && file != "" { // it leaves the rest of the directory alone
			f.writes = append(f.writes, write{label: e.Label(), path: path.Join(text("path"), file)})
		} else if exclude, known := list("exclude"); present && known {
			f.holders = append(f.holders, holder{e, text("path") + "/", text("source"), exclude})
		}
	case "links":
		f.writes = append(f.writes, write{label: e.Label(), path: text("path")})
		if target := text("target"); path.IsAbs(target) {
			f.links[text("path")] = path.Clean(target)
		} else {
			f.links[text("path")] = path.Join(path.Dir(text("path")), target)
		}
	case "lines", "blocks", "ini":
		f.writes = append(f.writes, write{e.Label(), text("path"), given["create"] != true})
	case "hosts":
		aliases, known := list("aliases")
		if !present || !known {
			aliases = nil
		}

		id := strings.ToLower(text("name"))
		for _, name := range append(aliases, id) {
			name = strings.ToLower(name)
			if other := f.names[name]; other != "" && other != id {
				f.twice = describeSharedName(name, other, id)
			}

			f.names[name] = id
		}
	}
}

func describeSharedName(name, first, second string) string {
	return fmt.Sprintf(
		"the hosts entries %s and %s both describe the name %s, so each would undo the other: keep it in one",
		first, second, name)
}

// Overlap describes two resources with different ids that would undo each other, or returns "". One is of f, and the
// other of other, which may be f too. Call it in both directions for two applications.
func (f *Footprint) Overlap(other *Footprint) string {
	if f == other && f.twice != "" {
		return f.twice
	}

	for _, name := range slices.Sorted(maps.Keys(f.names)) {
		if id := other.names[name]; id != "" && id != f.names[name] {
			return describeSharedName(name, f.names[name], id)
		}
	}

	if len(f.holders) == 0 {
		return ""
	}

	left := maxPatternMatches
	for _, w := range other.writes {
		real := f.follow(other.follow(w.path))
		for _, h := range f.holders {
			left--
			if left < 0 {
				return ""
			}

			member, inside := strings.CutPrefix(real, h.real)
			switch {
			case !inside || w.path == h.source:
			case h.entry.Collection == "git" && w.edits && !strings.HasPrefix(member, ".git/"):
				return fmt.Sprintf(
					`%s edits %.200s in the checkout of %s, so each would undo the other: change it in the repository, `+
						`or state "create": true if git does not track it`, w.label, w.path, h.entry.Label())
			case h.entry.Collection == "git":
			case !collection.Excludes(h.exclude, member):
				return fmt.Sprintf(
					"%s writes %.200s, which may be a member of %s, so each would undo the other: add %.200q to its exclude, "+
						"and describe the whole file if the archive has it", w.label, w.path, h.entry.Label(), member)
			default:
				left -= len(h.exclude)
			}
		}
	}

	return ""
}

// follow replaces the nearest described link above a path by its target.
func (f *Footprint) follow(name string) string {
	for end := strings.LastIndex(name, "/"); end > 0 && len(f.links) > 0; end = strings.LastIndex(name[:end], "/") {
		if target, ok := f.links[name[:end]]; ok {
			return path.Join(target, name[end:])
		}
	}

	return path.Clean(name)
}
