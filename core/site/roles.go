package site

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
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
			roles[o.name] = o
		case "environment":
			environments[o.name] = o
		case "workflow":
			workflows[o.name] = o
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
		if roles[o.name] == o {
			text, _ := o.Doc.Get("q").(string)
			parsed, _ := selector.Parse(text) // the server reports errors
			for _, used := range selector.ValuesOf(parsed, "role") {
				add(roles[used.Text])
			}
		}

		if source, _ := o.Doc.Get("promoteFrom").(string); o.Type.Name == "environment" {
			add(environments[source])
		}

		if workflows[o.name] == o {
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

// allowApplicationSettings lets the shape of a role have its applications as a map with settings, as a host does.
func allowApplicationSettings(role *yamldoc.Shape) {
	application := &yamldoc.Shape{Kind: "object", Fields: map[string]*yamldoc.Shape{}}
	application.Set("settings", role.Fields["settings"])
	role.Fields["applications"].Or = &yamldoc.Shape{
		Kind: "object",
		Item: application,
		Doc:  "Applications by name, each with the settings that apply only to it.",
	}
}

// flattenApplicationSettings converts the roles whose applications are a map to the form that the API has: a list of
// names, and settings with the key APPLICATION:KEY.
func (r *siteReader) flattenApplicationSettings(top *yamldoc.Node) {
	roles := cmp.Or(top.Get("roles"), &yamldoc.Node{})
	for _, roleName := range roles.Keys {
		role := roles.Fields[roleName]
		apps := role.Get("applications")
		if apps == nil || apps.Kind != "object" {
			continue
		}

		names := apps.NewList()
		settings := cmp.Or(role.Get("settings"), role.NewObject())
		for _, name := range apps.Keys {
			names.Items = append(names.Items, apps.Fields[name].NewScalar(name))
			r.addQualified(settings, name, apps.Fields[name].Get("settings"))
		}

		role.Set("applications", names)
		role.Set("settings", settings)
	}
}

// addQualified adds an application's own settings, which may be nil, to the settings of its role.
func (r *siteReader) addQualified(settings *yamldoc.Node, application string, own *yamldoc.Node) {
	for _, key := range cmp.Or(own, &yamldoc.Node{}).Keys {
		qualified := model.QualifiedKey(application, key)
		if other := settings.Fields[qualified]; other != nil {
			r.Add(own.Fields[key], "the setting %q is also in %s: keep one", qualified, other.At())
		}

		settings.Set(qualified, own.Fields[key])
	}
}

// nestApplicationSettings is the inverse of flattenApplicationSettings, for a role that is being exported. It removes
// the settings that it nests.
func nestApplicationSettings(role, settings *ordered.Object) {
	apps := ordered.New()
	for _, name := range names(role.Get("applications")) {
		apps.SetValueForKey(name, ordered.New())
	}

	if len(apps.Keys()) == 0 {
		role.RemoveValueForKey("applications")
	}

	for _, qualified := range slices.Clone(settings.Keys()) {
		name, key := model.SplitKey(qualified)
		app, isAssigned := apps.Get(name).(*ordered.Object)
		if !isAssigned {
			continue
		}

		if !app.Has("settings") {
			app.SetValueForKey("settings", ordered.New())
		}

		app.Get("settings").(*ordered.Object).SetValueForKey(key, settings.Get(qualified))
		settings.RemoveValueForKey(qualified)
		role.SetValueForKey("applications", apps)
	}
}

// withRenamedSettings returns a server's role with the keys that its settings have after applications are renamed. It
// returns any other object unchanged.
func (o *Object) withRenamedSettings(newNames map[typedName]string) *Object {
	if o.Type.Name != "role" {
		return o
	}

	out := *o
	out.Doc = withRenamedKeys(o.Doc, newNames)
	out.unmasked = withRenamedKeys(cmp.Or(o.unmasked, o.Doc), newNames)
	return &out
}

func withRenamedKeys(role *ordered.Object, newNames map[typedName]string) *ordered.Object {
	settings := []any{}
	byKey := items(role, "settings")
	for _, qualified := range itemNames(role, "settings") {
		setting := byKey[qualified].Clone()
		name, key := model.SplitKey(qualified)
		if newName, isRenamed := newNames[typedName{"application", name}]; isRenamed {
			setting.SetValueForKey("key", model.QualifiedKey(newName, key))
		}

		settings = append(settings, setting)
	}

	role = role.Clone()
	role.SetValueForKey("settings", settings)
	return role
}
