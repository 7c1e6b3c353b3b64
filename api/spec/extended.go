package spec

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// extended returns the routes of contract section 2.2 (EXTENDED), in its order.
func extended() []Section {
	return []Section{
		{Extended, "Hostgroups", extendedHostgroups()},
		{Extended, "Package and module properties",
			slices.Concat(propertyRows("packages/{pkg}", "applications.packages"),
				propertyRows("rpmmodules/{mod}", "applications.rpmmodules"))},
		{Extended, "Rpm modules and git repositories of an application", extendedApplicationParts()},
		comoditSteps(),
		comoditStages(),
		{Extended, "Webhooks and notification channels", extendedWebhooks()},
		{Extended, "Store and purchases", extendedStore()},
	}
}

// extendedHostgroups returns the routes for host groups and their settings.
func extendedHostgroups() []Row {
	return slices.Concat(typeRows("hostgroup", objects{}), []Row{
		{
			Name:     "hostgroups.settings.list",
			Method:   GET,
			Path:     "{O}/hostgroups/{hg}/settings/",
			Status:   200,
			Response: listOf[model.Setting](),
			Query:    secretParams(keyParam()),
			Func:     "ListHostgroupSettings",
			Doc:      "returns the settings of a host group.",
		},
		{
			Name:     "hostgroups.settings.create",
			Method:   POST,
			Path:     "{O}/hostgroups/{hg}/settings/",
			Status:   201,
			Body:     jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](),
			Query:    triggerParams(),
			Func:     "CreateHostgroupSetting",
			Doc:      "adds a setting to a host group.",
		},
		{
			Name:     "hostgroups.settings.show",
			Method:   GET,
			Path:     "{O}/hostgroups/{hg}/settings/{key}",
			Status:   200,
			Response: jsonOf[model.Setting](),
			Query:    secretParams(),
			Func:     "GetHostgroupSetting",
			Doc:      "returns a setting of a host group.",
		},
		{
			Name:     "hostgroups.settings.update",
			Method:   PUT,
			Path:     "{O}/hostgroups/{hg}/settings/{key}",
			Status:   200,
			Body:     jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](),
			Query:    triggerParams(forceParam()),
			Func:     "UpdateHostgroupSetting",
			Doc:      "changes a setting of a host group.",
		},
		{
			Name:   "hostgroups.settings.delete",
			Method: DELETE,
			Path:   "{O}/hostgroups/{hg}/settings/{key}",
			Status: 204,
			Query:  triggerParams(),
			Func:   "DeleteHostgroupSetting",
			Doc:    "deletes a setting of a host group.",
		},
		{
			Name:     "hostgroups.settings.bulk",
			Method:   PUT,
			Path:     "{O}/hostgroups/{hg}/settings/",
			Status:   200,
			Body:     jsonOf[model.SettingBulk](),
			Response: listOf[model.Setting](),
			Query:    triggerParams(noDeleteParam()),
			Func:     "SetHostgroupSettings",
			Doc:      "replaces the settings of a host group in one transaction, and returns them.",
		},
		{
			Name:     "hostgroups.application_properties.list",
			Method:   GET,
			Path:     "{O}/hostgroups/{hg}/application_properties/",
			Status:   200,
			Response: listOf[ResourceProperty](),
			Query:    secretParams(),
			Doc:      "returns an empty list, because package and module properties of a host group are not implemented.",
		},
	})
}

// propertyRows returns the routes for the properties of a package or a module.
func propertyRows(path, route string) []Row {
	one := "{R}/applications/{app}/" + path + "/properties/{key}"
	return []Row{
		{Name: route + ".properties.show", Method: GET, Path: one, Status: Planned},
		{Name: route + ".properties.create", Method: POST, Path: one, Status: Planned},
		{Name: route + ".properties.update", Method: PUT, Path: one, Status: Planned},
		{Name: route + ".properties.delete", Method: DELETE, Path: one, Status: Planned},
		{Name: route + ".properties.impact.show", Method: GET, Path: one + "/impact", Status: Planned},
	}
}

func extendedApplicationParts() []Row {
	return slices.Concat(typeRows("rpmmodule", objects{}), typeRows("git", objects{}), []Row{
		{
			Name:   "host.applications.gits.install",
			Method: PUT,
			Path:   "{H}/applications/{app}/gits/{git}/_install",
			Status: Planned,
		},
	})
}

// extendedWebhooks returns the routes for webhooks and notification channels.
func extendedWebhooks() []Row {
	return slices.Concat(typeRows("webhook", objects{}), []Row{
		{
			Name:     "webhooks.run",
			Method:   PUT,
			Path:     "{O}/webhooks/{hook}/_run",
			Status:   200,
			Response: jsonOf[model.WebhookResult](),
			Func:     "RunWebhook",
			Doc:      "calls a webhook now, and returns the result.",
		},
	}, typeRows("notification", objects{}), []Row{
		{
			Name:     "notifications.run",
			Method:   PUT,
			Path:     "{O}/notifications/{chan}/_run",
			Status:   200,
			Response: jsonOf[Done](),
			Func:     "TestNotificationChannel",
			Doc:      "sends a test notification to a channel.",
		},
	})
}
