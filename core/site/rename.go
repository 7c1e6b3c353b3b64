package site

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// renamePart is the Field.list of the difference in a renamed object's name.
const renamePart = "rename"

// IsRenamable reports whether a site can rename the objects of a type.
func IsRenamable(t model.Type) bool {
	return t.Name == "application" || t.Name == "environment" || t.Name == "role"
}

// TypedName identifies an application, environment or role.
type TypedName struct{ Type, Name string }

// UsedNames returns the object's own name, and the names in its selector and in its settings' selectors and links.
func (o *Object) UsedNames() []TypedName {
	used := []TypedName{{o.Type.Name, o.Name}}
	used = append(used, namesInSelector(o.Doc.Get("q"))...)
	if IsWorkflow(o.Type) {
		stages, _ := o.Doc.Get("stages").([]any)
		for _, part := range append([]any{o.Doc}, stages...) {
			used = append(used, namesInSelector(FieldOf(part, "hosts"))...)
		}
	}

	if after, ok := o.Doc.Get("after").([]any); ok && o.Type.Name == "role" {
		for _, name := range after {
			used = append(used, TypedName{"role", fmt.Sprint(name)})
		}
	}

	settings := Items(o.Doc, "settings")
	for _, key := range ItemNames(o.Doc, "settings") {
		used = append(used, namesInSelector(settings[key].Get("hosts"))...)
		if publicKey, ok := settings[key].Get("publicKey").(string); ok {
			application, _ := model.SplitKey(publicKey)
			used = append(used, TypedName{"application", application})
		}

		link, _ := settings[key].Get("link").(string)
		if target, err := model.ParseLink(link); err == nil {
			used = append(used, TypedName{"environment", target.Environment}, TypedName{"application", target.Application})
		}
	}

	return used
}

// namesInSelector returns the environments, roles and applications that v names, if it is a valid selector.
func namesInSelector(v any) (used []TypedName) {
	text, _ := v.(string)
	parsed, _ := selector.Parse(text) // other checks report errors
	for _, key := range []string{"env", "environment", "role", "app", "application"} {
		typeName := cmp.Or(map[string]string{"env": "environment", "app": "application"}[key], key)
		for _, value := range selector.ValuesOf(parsed, key) {
			used = append(used, TypedName{typeName, value.Text})
		}
	}

	return used
}

// inferRenames sets RenamedFrom for each object of a site that returns to an earlier name, if the site would otherwise
// replace it. A git revert of a rename has no renamedFrom, and must not uninstall anything.
func (c *Comparison) inferRenames(site *Tree) {
	isNamed := map[TypedName]bool{}
	for _, o := range site.all().Objects {
		isNamed[TypedName{o.Type.Name, o.Name}] = true
		isNamed[TypedName{o.Type.Name, o.RenamedFrom}] = true
	}

	r := c.org.State
	for _, o := range site.Objects {
		exists := func(name string) bool {
			return len(state.RowKeys(r, o.Type.Name, model.ObjectNamed(c.org.Row.ID, name))) > 0
		}
		if !IsRenamable(o.Type) || exists(o.Name) || exists(o.RenamedFrom) {
			continue
		}

		for _, id := range c.formerlyNamed(o) {
			row, _ := state.GetRow(r, o.Type.Name, id)
			renamed, ok := row.(interface{ Base() *model.Object })
			if ok && c.owned[id] && !isNamed[TypedName{o.Type.Name, renamed.Base().Name}] {
				o.RenamedFrom = renamed.Base().Name
				isNamed[TypedName{o.Type.Name, o.RenamedFrom}] = true
				break
			}
		}
	}
}

// formerlyNamed returns the IDs of the objects that have had the name of a site's object. They may have other types.
func (c *Comparison) formerlyNamed(o *Object) (ids []string) {
	if o.Type.Name == "application" {
		return revision.FormerApplications(c.org.State, c.org.Row.ID, o.Name)
	}

	for id, names := range c.record.FormerNames {
		if slices.Contains(names, o.Name) {
			ids = append(ids, id)
		}
	}

	slices.Sort(ids)
	return ids
}

// withRenames returns the server's tree t with the paths that its objects have after the renames in a site, so that a
// comparison pairs them with the site's objects. A rename has no effect unless the server has the old name and lacks
// the new one, so it can stay in the site after it has been applied. References in documents keep the old names.
func (t *Tree) withRenames(site *Tree) *Tree {
	exists := map[TypedName]bool{}
	for _, o := range t.Objects {
		exists[TypedName{o.Type.Name, o.Name}] = true
	}

	newNames := map[TypedName]string{}
	for _, o := range site.Objects {
		old := TypedName{o.Type.Name, o.RenamedFrom}
		if o.RenamedFrom == "" || !exists[old] || exists[TypedName{o.Type.Name, o.Name}] {
			continue
		}

		newNames[old] = o.Name

		// A context has the name of its application.
		if o.Type.Name == "application" {
			newNames[TypedName{"context", old.Name}] = o.Name
		}
	}

	out := *t
	out.Objects = slices.Clone(t.Objects)
	out.complete = maps.Clone(t.complete)
	moved := map[*Object]*Object{}

	// An owner precedes its children, so it has already been moved.
	for i, o := range t.Objects {
		o = o.withRenamedSettings(newNames) // a role has no children
		out.Objects[i] = o
		name, renamed := newNames[TypedName{o.Type.Name, o.Name}]
		if !renamed && moved[o.Owner] == nil {
			continue
		}

		moved[o] = o.movedTo(moved[o.Owner], name)
		out.Objects[i] = moved[o]
		for _, child := range archive.NewSiteLayout().Children(o.Type) {
			out.complete[collection(moved[o], child)] = true
		}
	}

	return &out
}

// movedTo returns a copy of a server's object with another owner or name. A nil owner or an empty name stays as it is.
func (o *Object) movedTo(owner *Object, name string) *Object {
	out := *o
	out.beforeRename = o
	if owner != nil {
		out.Owner = owner
	}

	if name != "" {
		out.Name = name
		out.Doc = o.Doc.Clone()
		out.Doc.SetValueForKey(o.Type.NameField, name)
	}

	out.home = archive.Path(o.Type, out.Owner.home, out.Name)
	return &out
}

// withRenameFields adds the name of each renamed object to the differences. onServer has the server's objects by their
// new paths.
func withRenameFields(all []Difference, desired *Tree, onServer map[string]*Object) []Difference {
	for _, o := range desired.Objects {
		server := onServer[o.home]
		if server == nil || server.beforeRename == nil || server.beforeRename.Name == o.Name || !IsRenamable(o.Type) {
			continue
		}

		i := slices.IndexFunc(all, func(d Difference) bool { return d.server == server })
		if i < 0 {
			i = 0
			all = slices.Insert(all, i, Difference{Action: Update, Path: o.home, local: o, server: server})
		}

		name := Field{Name: "name", Server: server.beforeRename.Name, Folder: o.Name, list: renamePart}
		all[i].Fields = slices.Insert(all[i].Fields, 0, name)
	}

	return all
}

// renames reports whether the object's name is one of its differences.
func (d *Difference) renames() bool { return len(d.Fields) > 0 && d.Fields[0].list == renamePart }

// maxFormerNames is how many earlier names of one object a site's record keeps.
const maxFormerNames = 10

// formerNames returns the value of SiteRow.FormerNames after the apply. Revisions have the names of applications.
func (c *Comparison) formerNames() map[string][]string {
	all := map[string][]string{}
	maps.Copy(all, c.record.FormerNames)
	for _, d := range c.differences {
		if d.renames() && d.local.Type.Name != "application" {
			id := idIn(d.server.Doc)
			names := append([]string{d.server.beforeRename.Name}, all[id]...)
			all[id] = names[:min(len(names), maxFormerNames)]
		}
	}

	return all
}
