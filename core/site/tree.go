package site

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
)

// Tree is an organization or a part of one.
type Tree struct {
	Organization string
	Site         string          // name of the site that it is from, or ""
	Objects      []*Object       // in the order of creation
	whole        *Tree           // the tree that Only selected this one from, or nil
	complete     map[string]bool // the collections of which the tree has all objects
}

// all returns the full tree, including the objects that Only filtered out.
func (t *Tree) all() *Tree { return cmp.Or(t.whole, t) }

// byPath returns the objects by path.
func (t *Tree) byPath() map[string]*Object {
	all := make(map[string]*Object, len(t.Objects))
	for _, o := range t.Objects {
		all[o.home] = o
	}

	return all
}

// Only returns a tree with just the objects at or below the given paths, or t itself if there are no paths. Collections
// outside the paths no longer count as complete, so nothing in them is deleted.
func (t *Tree) Only(paths ...string) *Tree {
	if len(paths) == 0 {
		return t
	}

	out := &Tree{
		Organization: t.Organization,
		Site:         t.Site,
		whole:        t.all(),
		complete:     maps.Clone(t.complete),
	}

	for _, o := range t.Objects {
		if IsAtOrBelow(o.home, paths) {
			out.Objects = append(out.Objects, o)
		}
	}

	maps.DeleteFunc(out.complete, func(path string, _ bool) bool { return !IsAtOrBelow(strings.Trim(path, "/"), paths) })
	return out
}

// IsAtOrBelow reports whether a path in the layout is one of the given paths, or below one of them.
func IsAtOrBelow(path string, paths []string) bool {
	return slices.ContainsFunc(paths, func(p string) bool {
		rest, ok := strings.CutPrefix(path, strings.Trim(p, "/"))
		return ok && (rest == "" || rest[0] == '/')
	})
}

// MarkComplete records that the tree has all objects of a type that belong to owner.
func (t *Tree) MarkComplete(owner *Object, of model.Type) {
	if t.complete == nil {
		t.complete = map[string]bool{}
	}

	t.complete[collection(owner, of)] = true
}

// HasCollection reports whether the tree has all objects of some collection, even if there are none.
func (t *Tree) HasCollection() bool {
	return slices.Contains(slices.Collect(maps.Values(t.complete)), true)
}

// Rename changes the organization's name, also in links.
func (t *Tree) Rename(org string) {
	for _, o := range t.Objects {
		archive.RenameOrganization(o.Doc, t.Organization, org)
		if o.Owner == nil {
			o.Doc.SetValueForKey("name", org)
		}
	}

	t.Organization = org
}

// Masked returns the paths of the masked secrets, like "environments/Dev settings/password".
func (t *Tree) Masked() []string {
	var out []string
	for _, o := range t.Objects {
		for _, name := range archive.MaskedFields("", o.Doc) {
			out = append(out, strings.TrimSpace(o.home+" "+name))
		}
	}

	return out
}

// ExportWarnings names what a site can't express about an export: an application that a host has only through a
// role, but with settings or services of its own.
func (t *Tree) ExportWarnings() (warnings []string) {
	for _, o := range t.Objects {
		if isByRole(o) {
			warnings = append(warnings, o.Title()+" has its own settings or services, so the site installs it directly: "+
				"once you apply the site, the host keeps the application even if it leaves the role")
		}
	}

	return warnings
}

// ActiveObjects returns the sorted titles of the objects that act without anyone's command: webhooks, notification
// channels, and workflows with a schedule or a trigger.
func (t *Tree) ActiveObjects() (titles []string) {
	for _, o := range t.Objects {
		has := func(field string) bool { return !IsEmpty(o.Doc.Get(field)) }
		isActive := false
		switch {
		case IsWorkflow(o.Type): // a pause stops only the schedule
			isActive = has("on") || ((has("schedule") || has("at")) && !has("paused"))
		case o.Type.Name == "webhook", o.Type.Name == "notification":
			isActive = !has("paused")
		}

		if isActive {
			titles = append(titles, o.Title())
		}
	}

	slices.Sort(titles)
	return titles
}

// DeclaredIDs returns the IDs of the objects and settings in the server's tree t that a site declares.
func (t *Tree) DeclaredIDs(site *Tree) (ids []string) {
	onServer := t.byPath()
	for _, o := range site.Objects {
		server := onServer[o.home]
		if server == nil {
			continue
		}

		if o.Owner != nil {
			ids = append(ids, idIn(server.Doc))
		}

		declared := Items(o.Doc, "settings")
		for key, setting := range Items(server.Doc, "settings") {
			if declared[key] != nil {
				ids = append(ids, idIn(setting))
			}
		}
	}

	slices.Sort(ids)
	return ids
}
