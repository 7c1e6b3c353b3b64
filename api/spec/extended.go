package spec

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// extended returns the routes of contract section 2.2 (EXTENDED), in its order.
func extended() []Section {
	return []Section{
		{Extended, "Hostgroups", extendedHostgroups()},
		{Extended, "Package and module properties", slices.Concat(propertyRows("packages/{pkg}", "applications.packages"), propertyRows("rpmmodules/{mod}", "applications.rpmmodules"))},
		{Extended, "Rpm modules and git repositories of an application", extendedApplicationParts()},
		{Extended, "Orchestrations", extendedOrchestrations()},
		{Extended, "Pipelines", extendedPipelines()},
		{Extended, "Webhooks and notification channels", extendedWebhooks()},
		{Extended, "Store and purchases", extendedStore()},
	}
}

func extendedHostgroups() []Row {
	return slices.Concat(typeRows("hostgroup", objects{}), []Row{
		{Name: "hostgroups.settings.list", Method: GET, Path: "{O}/hostgroups/{hg}/settings/", Status: 200, Response: listOf[model.Setting](),
			Query: secretParams(keyParam()),
			Func:  "ListHostgroupSettings", Doc: "returns the settings of a host group."},
		{Name: "hostgroups.settings.create", Method: POST, Path: "{O}/hostgroups/{hg}/settings/", Status: 201, Body: jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](), Query: triggerParams(),
			Func: "CreateHostgroupSetting", Doc: "adds a setting to a host group."},
		{Name: "hostgroups.settings.show", Method: GET, Path: "{O}/hostgroups/{hg}/settings/{key}", Status: 200,
			Response: jsonOf[model.Setting](), Query: secretParams(),
			Func: "GetHostgroupSetting", Doc: "returns a setting of a host group."},
		{Name: "hostgroups.settings.update", Method: PUT, Path: "{O}/hostgroups/{hg}/settings/{key}", Status: 200, Body: jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](), Query: triggerParams(forceParam()),
			Func: "UpdateHostgroupSetting", Doc: "changes a setting of a host group."},
		{Name: "hostgroups.settings.delete", Method: DELETE, Path: "{O}/hostgroups/{hg}/settings/{key}", Status: 204, Query: triggerParams(),
			Func: "DeleteHostgroupSetting", Doc: "deletes a setting of a host group."},
		{Name: "hostgroups.settings.bulk", Method: PUT, Path: "{O}/hostgroups/{hg}/settings/", Status: 200, Body: jsonOf[model.SettingBulk](),
			Response: listOf[model.Setting](), Query: triggerParams(noDeleteParam()),
			Func: "SetHostgroupSettings", Doc: "replaces the settings of a host group in one write, and returns them."},
		{Name: "hostgroups.application_properties.list", Method: GET, Path: "{O}/hostgroups/{hg}/application_properties/", Status: 200,
			Response: listOf[ResourceProperty](), Query: secretParams(),
			Doc: "returns the properties of packages and modules of a host group. The list is empty, since none can be created yet."},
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
		{Name: "host.applications.gits.install", Method: PUT, Path: "{H}/applications/{app}/gits/{git}/_install", Status: Planned},
	})
}

func extendedOrchestrations() []Row {
	return slices.Concat(typeRows("orchestration", objects{}), []Row{
		{Name: "orchestrations.clone", Method: PUT, Path: "{O}/orchestrations/{orch}/_clone", Status: 200,
			Response: jsonOf[model.Orchestration](), Query: cloneParams(),
			Func: "CloneOrchestration", Doc: "copies an orchestration."},
		{Name: "orchestrations.run", Method: PUT, Path: "{O}/orchestrations/{orch}/_run", Status: Planned},
	}, runRows("{O}/orchestrations/{orch}/contexts/", "orchestrations.contexts"), typeRows("orchestrationhandler", objects{}), []Row{
		{Name: "host.orchestrations.list", Method: GET, Path: "{H}/orchestrations", Status: 200, Response: listOf[model.Orchestration](),
			Func: "ListHostOrchestrations", Doc: "returns the orchestrations that concern a host."},
		{Name: "host.orchestrations.run", Method: PUT, Path: "{H}/orchestrations/{orch}/_run", Status: Planned},
	})
}

// runRows returns the routes for the runs of a pipeline or orchestration.
func runRows(collection, route string) []Row {
	one := collection + "{ctx}"
	return []Row{
		{Name: route + ".list", Method: GET, Path: collection, Status: Planned},
		{Name: route + ".show", Method: GET, Path: one, Status: Planned},
		{Name: route + ".pause", Method: PUT, Path: one + "/_pause", Status: Planned},
		{Name: route + ".cancel", Method: PUT, Path: one + "/_cancel", Status: Planned},
		{Name: route + ".resume", Method: PUT, Path: one + "/_resume", Status: Planned},
		{Name: route + ".restart", Method: PUT, Path: one + "/_restart", Status: Planned},
	}
}

func extendedPipelines() []Row {
	return slices.Concat(objects{collection: "{O}/pipelines/", route: "pipelines", param: "pipe"}.rows(), []Row{
		{Name: "pipelines.clone", Method: PUT, Path: "{O}/pipelines/{pipe}/_clone", Status: Planned},
		{Name: "pipelines.run", Method: PUT, Path: "{O}/pipelines/{pipe}/_run", Status: Planned},
	}, runRows("{O}/pipelines/{pipe}/contexts/", "pipelines.contexts"),
		objects{collection: "{O}/pipelines/{pipe}/stages/", route: "pipelines.stages", param: "stage"}.rows(),
		objects{collection: "{O}/pipelines/{pipe}/stages/{stage}/steps/", route: "pipelines.stages.steps", param: "step"}.rows())
}

func extendedWebhooks() []Row {
	return slices.Concat(typeRows("webhook", objects{}), []Row{
		{Name: "webhooks.run", Method: PUT, Path: "{O}/webhooks/{hook}/_run", Status: 200, Response: jsonOf[model.WebhookResult](),
			Func: "RunWebhook", Doc: "calls a webhook now, and returns the result."},
	}, typeRows("notification", objects{}), []Row{
		{Name: "notifications.run", Method: PUT, Path: "{O}/notifications/{chan}/_run", Status: 200, Response: jsonOf[Done](),
			Func: "TestNotificationChannel", Doc: "sends a test notice to a channel."},
	})
}
