package spec

import (
	"reflect"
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
		{Extended, "Orchestrations", extendedOrchestrations()},
		{Extended, "Pipelines", extendedPipelines()},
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

// extendedOrchestrations returns the routes for orchestrations and their runs.
func extendedOrchestrations() []Row {
	return slices.Concat(typeRows("orchestration", objects{}), []Row{
		{
			Name:     "orchestrations.clone",
			Method:   PUT,
			Path:     "{O}/orchestrations/{orch}/_clone",
			Status:   200,
			Response: jsonOf[model.Orchestration](),
			Query:    cloneParams(),
			Func:     "CloneOrchestration",
			Doc:      "copies an orchestration.",
		},
		{
			Name:     "orchestrations.run",
			Method:   PUT,
			Path:     "{O}/orchestrations/{orch}/_run",
			Status:   200,
			Response: jsonOf[model.OrchestrationContext](),
			Query:    waveParams(),
			Func:     "RunOrchestration",
			Doc:      "starts a run of an orchestration on its hosts.",
		},
	}, runRows[model.OrchestrationContext]("{O}/orchestrations/{orch}/contexts/", "orchestrations.contexts",
		"an orchestration"), typeRows("orchestrationhandler", objects{}), []Row{
		{
			Name:     "host.orchestrations.list",
			Method:   GET,
			Path:     "{H}/orchestrations",
			Status:   200,
			Response: listOf[model.Orchestration](),
			Query:    []Param{obfuscateParam()},
			Func:     "ListHostOrchestrations",
			Doc:      "returns the orchestrations that concern a host.",
		},
		{
			Name:     "host.orchestrations.run",
			Method:   PUT,
			Path:     "{H}/orchestrations/{orch}/_run",
			Status:   200,
			Response: jsonOf[model.OrchestrationContext](),
			Query:    waveParams(),
			Func:     "RunHostOrchestration",
			Doc:      "starts a run of an orchestration on one host.",
		},
	})
}

// runRows returns the routes that list, show and control the runs of a pipeline or an orchestration. T is the type of a
// run's document, route is the prefix of the route names, and of names the owner in the descriptions.
func runRows[T any](resourceType, route, of string) []Row {
	one := resourceType + "{ctx}"
	noun := reflect.TypeFor[T]().Name()
	doc := jsonOf[T]()
	return []Row{
		{
			Name:     route + ".list",
			Method:   GET,
			Path:     resourceType,
			Status:   200,
			Response: listOf[T](),
			Func:     "List" + noun + "s",
			Doc:      "returns the last 100 runs of " + of + ", newest first.",
		},
		{
			Name:     route + ".show",
			Method:   GET,
			Path:     one,
			Status:   200,
			Response: doc,
			Func:     "Get" + noun,
			Doc:      "returns the progress of a run of " + of + ".",
		},
		{
			Name:     route + ".pause",
			Method:   PUT,
			Path:     one + "/_pause",
			Status:   200,
			Response: doc,
			Func:     "Pause" + noun,
			Doc:      "pauses a run of " + of + ", so that it starts no more operations.",
		},
		{
			Name:     route + ".cancel",
			Method:   PUT,
			Path:     one + "/_cancel",
			Status:   200,
			Response: doc,
			Func:     "Cancel" + noun,
			Doc:      "ends a run of " + of + " after the operations that have already started.",
		},
		{
			Name:     route + ".resume",
			Method:   PUT,
			Path:     one + "/_resume",
			Status:   200,
			Response: doc,
			Func:     "Resume" + noun,
			Doc:      "resumes a paused run of " + of + ".",
		},
		{
			Name:     route + ".restart",
			Method:   PUT,
			Path:     one + "/_restart",
			Status:   200,
			Body:     jsonOf[model.RestartRequest](),
			Response: doc,
			Func:     "Restart" + noun,
			Doc:      "continues a run of " + of + " after a failure, by retrying or skipping what failed.",
		},
	}
}

// extendedPipelines returns the routes for pipelines and their runs.
func extendedPipelines() []Row {
	const stages = "{O}/pipelines/{pipe}/stages/"
	return slices.Concat(typeRows("pipeline", objects{}), []Row{
		{
			Name:     "pipelines.clone",
			Method:   PUT,
			Path:     "{O}/pipelines/{pipe}/_clone",
			Status:   200,
			Response: jsonOf[model.Pipeline](),
			Query:    cloneParams(),
			Func:     "ClonePipeline",
			Doc:      "copies a pipeline.",
		},
		{
			Name:     "pipelines.run",
			Method:   PUT,
			Path:     "{O}/pipelines/{pipe}/_run",
			Status:   200,
			Response: jsonOf[model.PipelineContext](),
			Func:     "RunPipeline",
			Doc:      "starts a run of a pipeline.",
		},
	}, runRows[model.PipelineContext]("{O}/pipelines/{pipe}/contexts/", "pipelines.contexts", "a pipeline"),
		objects{
			collection: stages,
			route:      "pipelines.stages",
			param:      "stage",
			noun:       "Stage",
			title:      "stage",
			doc:        reflect.TypeFor[model.Stage](),
		}.rows(),
		objects{
			collection: stages + "{stage}/steps/",
			route:      "pipelines.stages.steps",
			param:      "step",
			noun:       "Step",
			title:      "step",
			doc:        reflect.TypeFor[model.Step](),
		}.rows())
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
