package site

import (
	"cmp"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/selector"
)

// usedFirst returns the objects in their original order, except that each role comes after the roles that its selector
// refers to, each environment after the one from which it is promoted, and each workflow after the ones that it runs,
// because those must exist first.
func usedFirst(objects []*Object) []*Object {
	roles := map[string]*Object{}
	environments := map[string]*Object{}
	workflows := map[string]*Object{}
	for _, o := range objects {
		switch o.Type.Name {
		case "role":
			roles[o.Name] = o
		case "environment":
			environments[o.Name] = o
		case "workflow":
			workflows[o.Name] = o
		}
	}

	var sorted []*Object
	seen := map[*Object]bool{}
	var add func(o *Object)
	add = func(o *Object) {
		if o == nil || seen[o] {
			return
		}

		seen[o] = true

		// This is true only if o is a role. Its selector is in the field q.
		if roles[o.Name] == o {
			text, _ := o.Doc.Get("q").(string)
			parsed, _ := selector.Parse(text) // the server reports errors
			for _, used := range selector.ValuesOf(parsed, "role") {
				add(roles[used.Text])
			}
		}

		if source, _ := o.Doc.Get("promoteFrom").(string); o.Type.Name == "environment" {
			add(environments[source])
		}

		if workflows[o.Name] == o {
			for _, name := range o.workflowsRun() {
				add(workflows[name])
			}
		}

		sorted = append(sorted, o)
	}

	for _, o := range objects {
		add(o)
	}

	return sorted
}

// withRenamedSettings returns a server's role with the keys that its settings have after applications are renamed. It
// returns any other object unchanged.
func (o *Object) withRenamedSettings(newNames map[TypedName]string) *Object {
	if o.Type.Name != "role" {
		return o
	}

	out := *o
	out.Doc = withRenamedKeys(o.Doc, newNames)
	out.unmasked = withRenamedKeys(cmp.Or(o.unmasked, o.Doc), newNames)
	return &out
}

func withRenamedKeys(role *ordered.Object, newNames map[TypedName]string) *ordered.Object {
	settings := []any{}
	byKey := Items(role, "settings")
	for _, qualified := range ItemNames(role, "settings") {
		setting := byKey[qualified].Clone()
		name, key := model.SplitKey(qualified)
		if newName, isRenamed := newNames[TypedName{"application", name}]; isRenamed {
			setting.SetValueForKey("key", model.QualifiedKey(newName, key))
		}

		settings = append(settings, setting)
	}

	role = role.Clone()
	role.SetValueForKey("settings", settings)
	return role
}

// workflowsRun returns the names of the workflows that a workflow runs.
func (o *Object) workflowsRun() (names []string) {
	stages, _ := o.Doc.Get("stages").([]any)
	for _, stage := range append([]any{o.Doc.Get("action")}, stages...) {
		if name, ok := FieldOf(stage, "workflow").(string); ok {
			names = append(names, name)
		}
	}

	return names
}
