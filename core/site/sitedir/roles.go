package sitedir

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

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
	for _, name := range site.NamesIn(role.Get("applications")) {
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
