package spec

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// core returns the routes of contract section 2.1 (CORE), in its order.
func core() []Section {
	return []Section{
		{Core, "Account", coreAccount()},
		{Core, "Organizations and access", coreOrganizations()},
		{Core, "Settings", coreSettings()},
		{Core, "Environments", coreEnvironments()},
		{Core, "Hosts", coreHosts()},
		{Core, "Contexts", coreContexts()},
		{Core, "Live actions on a host", coreLiveActionsOnAHost()},
		{Core, "Instance", coreInstance()},
		{Core, "Changes and compliance", coreChanges()},
		{Core, "Logs", coreLogs()},
		{Core, "Platforms", corePlatforms()},
		{Core, "Distributions and flavors", coreDistributions()},
		{Core, "Applications", coreApplications()},
		{Core, "Files and parameters", coreFiles()},
		comoditSchedules(),
	}
}

// coreAccount returns the routes for checking credentials.
func coreAccount() []Row {
	return []Row{
		{
			Name:     "account.verify",
			Method:   GET,
			Path:     "/account/_verify",
			Status:   200,
			Writes:   true,
			Response: jsonOf[Verification](),
			Func:     "VerifyAccount",
			Doc:      "checks the credentials. With a one-time code it opens a session.",
		},
	}
}

// coreOrganizations returns the routes for organizations, their keys and their groups.
func coreOrganizations() []Row {
	create := []Param{param[bool]("populate",
		"Also create an example environment, platform, distribution and application.")}
	remove := []Param{param[bool]("keep_machines",
		"Delete it even if it has machines. They keep running as they are, and their agents lose access.")}
	return slices.Concat(typeRows("organization", objects{renames: true, create: create, remove: remove}), []Row{
		{
			Name:     "access.set",
			Method:   POST,
			Path:     "{O}/access",
			Status:   200,
			Response: jsonOf[model.Access](),
			Func:     "ResetAccess",
			Doc:      "replaces the access key and secret key of an organization.",
		},
	}, groupRows("{O}", "", "organization"), groupRows("{E}", "environment.", "environment"),
		groupRows("{H}", "host.", "host"),
		slices.Insert(typeRows("applicationkey", objects{remove: []Param{param[string]("transfer_to",
			"Name of the API key that takes over this key's schedules, webhooks, channels and discovery rules.")}}), 4, Row{
			Name:     "applicationkeys.reset",
			Method:   PUT,
			Path:     "{O}/applicationkeys/{key}/_reset",
			Status:   200,
			Response: jsonOf[model.ApplicationKey](),
			Query:    []Param{param[string]("expires", "New expiration date, in the same forms as the key's expirationDate.")},
			Func:     "ResetApplicationKey",
			Doc:      "replaces the credentials of an API key. A person who resets a key becomes its owner.",
		}))
}

// groupRows returns the routes for the groups of an organization, an environment or a host. prefix begins their names.
func groupRows(owner, prefix, level string) []Row {
	noun := capitalize(level)
	group := jsonOf[model.Group]()
	return []Row{
		{
			Name:     prefix + "groups.list",
			Method:   GET,
			Path:     owner + "/groups/",
			Status:   200,
			Response: listOf[model.Group](),
			Func:     "List" + noun + "Groups",
			Doc:      "returns the groups of the " + level + ".",
		},
		{
			Name:     prefix + "groups.show",
			Method:   GET,
			Path:     owner + "/groups/{group}",
			Status:   200,
			Response: group,
			Query:    secretParams(),
			Func:     "Get" + noun + "Group",
			Doc:      "returns a group of the " + level + ".",
		},
		{
			Name:     prefix + "groups.update",
			Method:   PUT,
			Path:     owner + "/groups/{group}",
			Status:   200,
			Body:     group,
			Response: group,
			Query:    []Param{forceParam()},
			Func:     "Update" + noun + "Group",
			Doc:      "replaces the members of a group of the " + level + ".",
		},
		{
			Name:     prefix + "groups.tree.show",
			Method:   GET,
			Path:     owner + "/groups/tree",
			Status:   200,
			Response: jsonOf[model.GroupTree](),
			Func:     "Get" + noun + "GroupTree",
			Doc:      "returns the groups of the " + level + " and of everything in it.",
		},
	}
}

// coreSettings returns the routes for settings at every level.
func coreSettings() []Row {
	return []Row{
		{
			Name:     "settings.list",
			Method:   GET,
			Path:     "{S}/settings/",
			Status:   200,
			Response: listOf[model.Setting](),
			Query:    secretParams(keyParam()),
			Func:     "List{Level}Settings",
			Doc:      "returns the settings of the {level}.",
		},
		{
			Name:     "settings.create",
			Method:   POST,
			Path:     "{S}/settings/",
			Status:   201,
			Body:     jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](),
			Query:    triggerParams(),
			Func:     "Create{Level}Setting",
			Doc:      "adds a setting to the {level}.",
		},
		{
			Name:     "settings.show",
			Method:   GET,
			Path:     "{S}/settings/{key}",
			Status:   200,
			Response: jsonOf[model.Setting](),
			Query:    secretParams(),
			Func:     "Get{Level}Setting",
			Doc:      "returns a setting of the {level}.",
		},
		{
			Name:     "settings.update",
			Method:   PUT,
			Path:     "{S}/settings/{key}",
			Status:   200,
			Body:     jsonOf[model.Setting](),
			Response: jsonOf[model.Setting](),
			Query:    triggerParams(forceParam()),
			Func:     "Update{Level}Setting",
			Doc:      "changes a setting of the {level}.",
		},
		{
			Name:   "settings.delete",
			Method: DELETE,
			Path:   "{S}/settings/{key}",
			Status: 204,
			Query:  triggerParams(),
			Func:   "Delete{Level}Setting",
			Doc:    "deletes a setting of the {level}.",
		},
		{
			Name:     "settings.bulk",
			Method:   PUT,
			Path:     "{S}/settings/",
			Status:   200,
			Body:     jsonOf[model.SettingBulk](),
			Response: listOf[model.Setting](),
			Query:    triggerParams(noDeleteParam()),
			Func:     "Set{Level}Settings",
			Doc:      "replaces the settings of the {level} in one transaction, and returns them.",
		},
		{
			Name:     "settings.impact.show",
			Method:   GET,
			Path:     "{L}/settings/{key}/impact",
			Status:   200,
			Response: jsonOf[SettingImpact](),
			Func:     "Get{Level}SettingImpact",
			Doc:      "returns the hosts and handlers that would be affected by changing a setting of the {level}.",
		},
		{
			Name:     "tree.settings.list",
			Method:   GET,
			Path:     "{O}/tree/settings/",
			Status:   200,
			Response: jsonOf[model.SettingTree](),
			Query:    secretParams(keyParam()),
			Func:     "GetSettingTree",
			Doc:      "returns the settings of an organization and of everything in it.",
		},
		{
			Name:     "host.applications.origin-settings.show",
			Method:   GET,
			Path:     "{H}/applications/{app}/origin-settings/{key}",
			Status:   200,
			Response: jsonOf[model.OriginSetting](),
			Query:    []Param{obfuscateParam()},
			Func:     "GetOriginSetting",
			Doc:      "returns the value that a setting has for an application on a host, and where it comes from.",
		},
		{
			Name:     "application_properties.list",
			Method:   GET,
			Path:     "{L}/application_properties/",
			Status:   200,
			Response: listOf[ResourceProperty](),
			Query:    secretParams(keyParam()),
			Doc:      "returns an empty list, because package and module properties of the {level} are not implemented.",
		},
	}
}

// coreEnvironments returns the routes for environments.
func coreEnvironments() []Row {
	return slices.Concat(typeRows("environment", objects{renames: true}), []Row{
		{
			Name:     "environments.clone",
			Method:   PUT,
			Path:     "{E}/_clone",
			Status:   200,
			Response: jsonOf[model.Environment](),
			Query:    cloneParams(),
			Func:     "CloneEnvironment",
			Doc:      "copies an environment with its hosts.",
		},
	})
}

// coreHosts returns the routes for hosts.
func coreHosts() []Row {
	return slices.Concat(typeRows("host", objects{renames: true, list: []Param{selectorParam()}}), []Row{
		{
			Name:     "hosts.clone",
			Method:   PUT,
			Path:     "{H}/_clone",
			Status:   200,
			Response: jsonOf[model.Host](),
			Func:     "CloneHost",
			Doc:      "copies a host, without its machine.",
		},
	})
}

// coreContexts returns the routes for a host's applications, platform and distribution, and their rendered files.
func coreContexts() []Row {
	contexts := typeRows("context", objects{
		create: []Param{libraryParam()},
		remove: triggerParams(param[bool]("purge", "Also remove what uninstalling keeps by default.")),
	})

	// typeRows returns the routes list, create, show, update and delete, in this order. For an application on a host (a
	// "context"), creating and deleting mean installing and uninstalling.
	contexts[1].Func = "InstallApplication"
	contexts[1].Doc = "installs an application on a host."
	contexts[4].Func = "UninstallApplication"
	contexts[4].Doc = "uninstalls an application from a host."
	return slices.Concat(contexts, []Row{
		{
			Name:     "host.platform.show",
			Method:   GET,
			Path:     "{H}/platform/",
			Status:   200,
			Response: jsonOf[model.PlatformContext](),
			Query:    secretParams(),
			Func:     "GetPlatformContext",
			Doc:      "returns the platform of a host, with the settings for this host.",
		},
		{
			Name:     "host.platform.set",
			Method:   POST,
			Path:     "{H}/platform/",
			Status:   201,
			Body:     jsonOf[model.PlatformContext](),
			Response: jsonOf[model.PlatformContext](),
			Func:     "SetPlatformContext",
			Doc:      "sets the platform of a host.",
		},
		{
			Name:   "host.platform.delete",
			Method: DELETE,
			Path:   "{H}/platform/",
			Status: 204,
			Func:   "DeletePlatformContext",
			Doc:    "removes the platform from a host.",
		},
		{
			Name:     "host.distribution.show",
			Method:   GET,
			Path:     "{H}/distribution/",
			Status:   200,
			Response: jsonOf[model.DistributionContext](),
			Query:    secretParams(),
			Func:     "GetDistributionContext",
			Doc:      "returns the distribution of a host, with the settings for this host.",
		},
		{
			Name:     "host.distribution.set",
			Method:   POST,
			Path:     "{H}/distribution/",
			Status:   201,
			Body:     jsonOf[model.DistributionContext](),
			Response: jsonOf[model.DistributionContext](),
			Func:     "SetDistributionContext",
			Doc:      "sets the distribution of a host.",
		},
		{
			Name:   "host.distribution.delete",
			Method: DELETE,
			Path:   "{H}/distribution/",
			Status: 204,
			Func:   "DeleteDistributionContext",
			Doc:    "removes the distribution from a host.",
		},
		{
			Name:     "host.applications.files.show",
			Method:   GET,
			Path:     "{H}/applications/{app}/files/{file}",
			Status:   200,
			Response: raw(MediaBytes),
			Query:    []Param{obfuscateParam()},
			Func:     "RenderApplicationFile",
			Doc:      "returns a file of an application as it is rendered for a host.",
		},
		{
			Name:     "host.platform.files.show",
			Method:   GET,
			Path:     "{H}/platform/files/{file}",
			Status:   200,
			Response: raw(MediaBytes),
			Query:    []Param{obfuscateParam()},
			Func:     "RenderPlatformFile",
			Doc:      "returns a file of the platform as it is rendered for a host.",
		},
		{
			Name:     "host.distribution.files.show",
			Method:   GET,
			Path:     "{H}/distribution/files/{file}",
			Status:   200,
			Response: raw(MediaBytes),
			Query:    []Param{obfuscateParam()},
			Func:     "RenderDistributionFile",
			Doc:      "returns a file of the distribution as it is rendered for a host.",
		},
		{
			Name:     "host.applications.files.link.show",
			Method:   GET,
			Path:     "{H}/applications/{app}/files/{file}/link",
			Status:   200,
			Writes:   true,
			Response: jsonOf[FileLink](),
			Query:    linkParams(),
			Func:     "LinkApplicationFile",
			Doc:      "creates a one-time link to a rendered file of an application.",
		},
		{
			Name:     "host.platform.files.link.show",
			Method:   GET,
			Path:     "{H}/platform/files/{file}/link",
			Status:   200,
			Writes:   true,
			Response: jsonOf[FileLink](),
			Query:    linkParams(),
			Func:     "LinkPlatformFile",
			Doc:      "creates a one-time link to a rendered file of the platform.",
		},
		{
			Name:     "host.distribution.files.link.show",
			Method:   GET,
			Path:     "{H}/distribution/files/{file}/link",
			Status:   200,
			Writes:   true,
			Response: jsonOf[FileLink](),
			Query:    linkParams(),
			Func:     "LinkDistributionFile",
			Doc:      "creates a one-time link to a rendered file of the distribution.",
		},
	})
}

// coreLiveActionsOnAHost returns the routes for queuing one-time actions on a host, such as restarting a service.
func coreLiveActionsOnAHost() []Row {
	return []Row{
		{
			Name:     "host.applications.handler.run",
			Method:   PUT,
			Path:     "{H}/applications/{app}/handler/{handler}/_run",
			Status:   200,
			Response: raw(MediaPlain),
			Func:     "RunHandler",
			Doc:      "queues a change that runs a handler on a host, and returns the key of the change.",
		},
		{
			Name:     "host.applications.files.update",
			Method:   PUT,
			Path:     "{H}/applications/{app}/files/{file}/_update",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "ReapplyFile",
			Doc:      "queues a change that writes a file of an application to a host.",
		},
		{
			Name:     "host.applications.services.restart",
			Method:   PUT,
			Path:     "{H}/applications/{app}/services/{svc}/_restart",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "RestartService",
			Doc:      "queues a change that restarts a service of a host.",
		},
		{
			Name:     "host.applications.services.update",
			Method:   PUT,
			Path:     "{H}/applications/{app}/services/{svc}/_update",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "ReapplyService",
			Doc:      "queues a change that puts a host's service in its desired state.",
		},
		{
			Name:     "host.applications.services.enable",
			Method:   PUT,
			Path:     "{H}/applications/{app}/services/{svc}/_enable",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "EnableService",
			Doc:      "queues a change that enables a service of a host.",
		},
		{
			Name:     "host.applications.services.disable",
			Method:   PUT,
			Path:     "{H}/applications/{app}/services/{svc}/_disable",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "DisableService",
			Doc:      "queues a change that disables a service of a host.",
		},
		{
			Name:     "host.applications.packages.install",
			Method:   PUT,
			Path:     "{H}/applications/{app}/packages/{pkg}/_install",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Query:    releaseParams(),
			Func:     "InstallPackage",
			Doc:      "queues a change that installs a package of an application on a host.",
		},
		{
			Name:     "host.applications.packages.update",
			Method:   PUT,
			Path:     "{H}/applications/{app}/packages/{pkg}/_update",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Query:    releaseParams(),
			Func:     "UpdatePackage",
			Doc:      "queues a change that updates a package of an application on a host.",
		},
	}
}

// coreInstance returns the routes for provisioning and controlling the machine of a host (its "instance").
func coreInstance() []Row {
	return []Row{
		{
			Name:     "host.instance.set",
			Method:   POST,
			Path:     "{H}/instance/",
			Status:   201,
			Response: jsonOf[model.Machine](),
			Func:     "CreateMachine",
			Doc:      "starts provisioning the machine of a host.",
		},
		{
			Name:     "host.instance.properties.set",
			Method:   POST,
			Path:     "{H}/instance/properties",
			Status:   201,
			Body:     jsonOf[[]model.Property](),
			Response: jsonOf[model.Machine](),
			Func:     "AttachMachine",
			Doc:      "attaches an existing machine to a host by the properties that identify it.",
		},
		{
			Name:     "host.instance.show",
			Method:   GET,
			Path:     "{H}/instance/",
			Status:   200,
			Response: jsonOf[model.Machine](),
			Query:    secretParams(),
			Func:     "GetMachine",
			Doc:      "returns the machine of a host.",
		},
		{
			Name:   "host.instance.delete",
			Method: DELETE,
			Path:   "{H}/instance/",
			Status: 204,
			Func:   "DestroyMachine",
			Doc:    "destroys the machine of a host.",
		},
		{
			Name:     "host.instance.vnc.show",
			Method:   GET,
			Path:     "{H}/instance/vnc",
			Status:   200,
			Response: jsonOf[VNCAddress](),
			Func:     "GetVNCAddress",
			Doc:      "returns the address of a machine's VNC console.",
		},
		{
			Name:     "host.instance.files.show",
			Method:   GET,
			Path:     "{H}/instance/files",
			Status:   200,
			Response: raw(MediaBytes),
			Query:    []Param{required("path", "Absolute path of the file.")},
			Func:     "ReadMachineFile",
			Doc:      "reads a file of a machine through its agent.",
		},
		{
			Name:     "host.instance.status.show",
			Method:   GET,
			Path:     "{H}/instance/status/{coll}/{sensor}",
			Status:   200,
			Response: jsonOf[SensorStatus](),
			Query: []Param{
				param[bool]("diff", "For a playbook, add the diffs of its drifted files. This is recorded in the audit log."),
			},
			Func: "ReadSensor",
			Doc:  "reads a sensor, or the state of a resource, through the agent.",
		},
		{
			Name:   "host.instance.start",
			Method: PUT,
			Path:   "{H}/instance/_start",
			Status: 202,
			Func:   "StartMachine",
			Doc:    "starts a machine.",
		},
		{
			Name:   "host.instance.pause",
			Method: PUT,
			Path:   "{H}/instance/_pause",
			Status: 202,
			Func:   "PauseMachine",
			Doc:    "suspends a machine.",
		},
		{
			Name:   "host.instance.resume",
			Method: PUT,
			Path:   "{H}/instance/_resume",
			Status: 202,
			Func:   "ResumeMachine",
			Doc:    "resumes a suspended machine.",
		},
		{
			Name:   "host.instance.stop",
			Method: PUT,
			Path:   "{H}/instance/_stop",
			Status: 202,
			Func:   "StopMachine",
			Doc:    "shuts a machine down.",
		},
		{
			Name:   "host.instance.off",
			Method: PUT,
			Path:   "{H}/instance/_off",
			Status: 202,
			Func:   "PowerOffMachine",
			Doc:    "turns a machine off without a shutdown.",
		},
		{
			Name:   "host.instance.forget",
			Method: PUT,
			Path:   "{H}/instance/_forget",
			Status: 202,
			Func:   "ForgetMachine",
			Doc:    "detaches the machine from its host, and leaves it running.",
		},
		{
			Name:   "host.instance.lock",
			Method: POST,
			Path:   "{H}/instance/lock",
			Status: 200,
			Func:   "LockMachine",
			Doc:    "protects a machine from being destroyed.",
		},
		{
			Name:   "host.instance.unlock",
			Method: POST,
			Path:   "{H}/instance/unlock",
			Status: 200,
			Func:   "UnlockMachine",
			Doc:    "removes a machine's protection from being destroyed.",
		},
		{
			Name:   "host.instance.create_image",
			Method: PUT,
			Path:   "{H}/instance/_create_image",
			Status: 202,
			Body:   jsonOf[model.Image](),
			Func:   "CreateImage",
			Doc:    "creates an image from the disk of a machine.",
		},
		{
			Name:     "host.instance.alerts.list",
			Method:   GET,
			Path:     "{H}/instance/alerts/",
			Status:   200,
			Response: listOf[model.MonitoringAlert](),
			Func:     "ListAlerts",
			Doc:      "returns the monitoring alerts of a machine. The list is empty, because nothing raises alerts yet.",
		},
		{
			Name:   "host.instance.alerts.clear",
			Method: DELETE,
			Path:   "{H}/instance/alerts/",
			Status: 204,
			Func:   "DeleteAlerts",
			Doc:    "deletes the monitoring alerts of a machine.",
		},
	}
}

// coreChanges returns the routes for a host's queued changes and its drift reports.
func coreChanges() []Row {
	return []Row{
		{
			Name:     "host.changes.list",
			Method:   GET,
			Path:     "{H}/changes/",
			Status:   200,
			Response: jsonOf[ChangeList](),
			Query: []Param{
				param[bool]("show_processed", "Include the changes that are done."),
				param[int]("from", "Only changes with this number or a higher one."),
				param[int]("last", "Only this many of the newest changes."),
			},
			Func: "ListChanges",
			Doc:  "returns the changes of a host, oldest first.",
		},
		{
			Name:     "host.changes.show",
			Method:   GET,
			Path:     "{H}/changes/{num}",
			Status:   200,
			Response: jsonOf[model.ChangeView](),
			Query:    secretParams(param[bool]("diff", "Include diffs of the files that it changed.")),
			Func:     "GetChange",
			Doc:      "returns a change of a host.",
		},
		{
			Name:   "host.changes.delete",
			Method: DELETE,
			Path:   "{H}/changes/{num}",
			Status: 204,
			Func:   "DeleteChange",
			Doc:    "deletes a change of a host.",
		},
		{
			Name:   "host.changes.clear",
			Method: DELETE,
			Path:   "{H}/changes/",
			Status: 204,
			Query:  []Param{param[bool]("processed_only", "With false, delete open changes too.")},
			Func:   "DeleteChanges",
			Doc:    "deletes a host's processed changes.",
		},
		{
			Name:     "host.compliance.list",
			Method:   GET,
			Path:     "{H}/compliance/",
			Status:   200,
			Response: listOf[model.Drift](),
			Func:     "ListDrift",
			Doc:      "returns the resources of a host that have drifted.",
		},
		{
			Name:     "host.compliance.services.show",
			Method:   GET,
			Path:     "{H}/compliance/applications/{app}/services/{svc...}",
			Status:   200,
			Response: jsonOf[model.Drift](),
			Query:    secretParams(),
			Doc:      "returns the drift of a service.",
		},
		{
			Name:     "host.compliance.files.show",
			Method:   GET,
			Path:     "{H}/compliance/applications/{app}/files/{file...}",
			Status:   200,
			Response: jsonOf[model.Drift](),
			Query:    secretParams(),
			Doc:      "returns the drift of a file.",
		},
		{
			Name:     "host.compliance.packages.show",
			Method:   GET,
			Path:     "{H}/compliance/applications/{app}/packages/{pkg...}",
			Status:   200,
			Response: jsonOf[model.Drift](),
			Query:    secretParams(),
			Doc:      "returns the drift of a package.",
		},
		{
			Name:     "host.compliance.show",
			Method:   GET,
			Path:     "{H}/compliance/applications/{app}/{type}/{id...}",
			Status:   200,
			Response: jsonOf[model.Drift](),
			Query:    secretParams(),
			Func:     "GetDrift",
			Doc:      "returns the drift of a resource.",
		},
		{
			Name:   "host.compliance.delete",
			Method: DELETE,
			Path:   "{H}/compliance/applications/{app}/{type}/{id...}",
			Status: 204,
			Func:   "DeleteDrift",
			Doc:    "deletes a resource's drift report, without changing the host.",
		},
		{
			Name:   "host.compliance.clear",
			Method: DELETE,
			Path:   "{H}/compliance/",
			Status: 204,
			Func:   "DeleteAllDrift",
			Doc:    "deletes all drift reports of a host, without changing the host.",
		},
		{
			Name:     "host.compliance.rebuild",
			Method:   PUT,
			Path:     "{H}/compliance/_rebuild",
			Status:   200,
			Response: jsonOrDone[model.ChangeView](),
			Func:     "RebuildHost",
			Doc:      "queues a change that applies all applications of a host again.",
		},
	}
}

// coreLogs returns the routes for the logs of organizations, environments and hosts.
func coreLogs() []Row {
	return []Row{
		{
			Name:     "audit.list",
			Method:   GET,
			Path:     "{O}/audit/",
			Status:   200,
			Response: jsonOf[AuditList](),
			Query:    auditParams(),
			Func:     "ListOrganizationAudit",
			Doc:      "returns the audit log of an organization.",
		},
		{
			Name:     "notification.list",
			Method:   GET,
			Path:     "{O}/notification/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListOrganizationNotices",
			Doc:      "returns the notification log of an organization.",
		},
		{
			Name:     "agent.list",
			Method:   GET,
			Path:     "{O}/agent/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListOrganizationAgentLog",
			Doc:      "returns the log of an organization's agents.",
		},
		{
			Name:     "other.list",
			Method:   GET,
			Path:     "{O}/other/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListOrganizationOtherLog",
			Doc:      "returns an organization's log entries that belong to none of its other logs.",
		},
		{
			Name:     "environment.audit.list",
			Method:   GET,
			Path:     "{E}/audit/",
			Status:   200,
			Response: jsonOf[AuditList](),
			Query:    auditParams(),
			Func:     "ListEnvironmentAudit",
			Doc:      "returns the audit log of an environment.",
		},
		{
			Name:     "environment.notification.list",
			Method:   GET,
			Path:     "{E}/notification/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListEnvironmentNotices",
			Doc:      "returns the notification log of an environment.",
		},
		{
			Name:     "environment.agent.list",
			Method:   GET,
			Path:     "{E}/agent/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListEnvironmentAgentLog",
			Doc:      "returns the log of an environment's agents.",
		},
		{
			Name:     "environment.other.list",
			Method:   GET,
			Path:     "{E}/other/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListEnvironmentOtherLog",
			Doc:      "returns an environment's log entries that belong to none of its other logs.",
		},
		{
			Name:     "host.audit.list",
			Method:   GET,
			Path:     "{H}/audit/",
			Status:   200,
			Response: jsonOf[AuditList](),
			Query:    auditParams(),
			Func:     "ListHostAudit",
			Doc:      "returns the audit log of a host.",
		},
		{
			Name:     "host.notification.list",
			Method:   GET,
			Path:     "{H}/notification/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListHostNotices",
			Doc:      "returns the notification log of a host.",
		},
		{
			Name:     "host.other.list",
			Method:   GET,
			Path:     "{H}/other/",
			Status:   200,
			Response: jsonOf[LogList](),
			Query:    logParams(),
			Func:     "ListHostOtherLog",
			Doc:      "returns a host's log entries that belong to none of its other logs.",
		},
	}
}

// corePlatforms returns the routes for platforms, on which machines are provisioned.
func corePlatforms() []Row {
	create := []Param{
		param[bool]("default", "Add the default settings, parameters and files of its driver."),
		param[bool]("test", "Create it only if the driver can reach the platform."),
	}

	return slices.Concat(typeRows("platform", objects{renames: true, create: create}), []Row{
		{
			Name:     "platforms.clone",
			Method:   PUT,
			Path:     "{O}/platforms/{plat}/_clone",
			Status:   200,
			Response: jsonOf[model.Platform](),
			Query:    cloneParams(),
			Func:     "ClonePlatform",
			Doc:      "copies a platform.",
		},
		{
			Name:     "platforms.images.show",
			Method:   GET,
			Path:     "{O}/platforms/{plat}/images",
			Status:   200,
			Response: listOf[model.Image](),
			Func:     "ListImages",
			Doc:      "returns the images on a platform.",
		},
		{
			Name:     "platforms.driver.image_parameters.show",
			Method:   GET,
			Path:     "{O}/platforms/{plat}/driver/image_parameters",
			Status:   200,
			Response: listOf[model.Parameter](),
			Func:     "ListImageParameters",
			Doc:      "returns the parameters that the platform's driver has for new images.",
		},
	})
}

// coreDistributions returns the routes for distributions (operating systems to install) and their flavors.
func coreDistributions() []Row {
	create := []Param{
		param[string]("flavor", "Flavor whose parameters it gets."),
		param[bool]("default", "With false, omit the files and settings of the flavor."),
	}

	return slices.Concat(typeRows("distribution", objects{renames: true, create: create}), []Row{
		{
			Name:     "distributions.clone",
			Method:   PUT,
			Path:     "{O}/distributions/{dist}/_clone",
			Status:   200,
			Response: jsonOf[model.Distribution](),
			Query:    cloneParams(),
			Func:     "CloneDistribution",
			Doc:      "copies a distribution.",
		},
		{
			Name:   "distributions.lock",
			Method: POST,
			Path:   "{O}/distributions/{dist}/lock",
			Status: 200,
			Func:   "LockDistribution",
			Doc:    "locks a distribution against changes.",
		},
		{
			Name:   "distributions.unlock",
			Method: POST,
			Path:   "{O}/distributions/{dist}/unlock",
			Status: 200,
			Func:   "UnlockDistribution",
			Doc:    "unlocks a distribution, so that it can be changed.",
		},
		{
			Name:     "flavors.list",
			Method:   GET,
			Path:     "/flavors/",
			Status:   200,
			Response: listOf[model.Flavor](),
			Func:     "ListFlavors",
			Doc:      "returns the flavors from which distributions can be created.",
		},
		{
			Name:     "flavors.show",
			Method:   GET,
			Path:     "/flavors/{flavor}",
			Status:   200,
			Response: jsonOf[model.Flavor](),
			Query:    secretParams(),
			Func:     "GetFlavor",
			Doc:      "returns a flavor.",
		},
	})
}

// coreApplications returns the routes for applications.
func coreApplications() []Row {
	return slices.Concat(typeRows("application", objects{
		renames: true,
		show: []Param{param[bool]("contents",
			"Include the content of text files, up to 512 KiB in total. Not for applications in ComodIT's format.")},
		update: []Param{param[bool]("parts", "Also write files, their contents and parameters, as one change. "+
			"A body with a name then replaces the whole application, unless it is in ComodIT's format.")},
	}), []Row{
		{
			Name:     "applications.clone",
			Method:   PUT,
			Path:     "{O}/applications/{app}/_clone",
			Status:   200,
			Response: jsonOf[model.Application](),
			Query:    cloneParams(),
			Func:     "CloneApplication",
			Doc:      "copies an application.",
		},
		{
			Name:   "applications.lock",
			Method: POST,
			Path:   "{O}/applications/{app}/lock",
			Status: 200,
			Func:   "LockApplication",
			Doc:    "locks an application against changes.",
		},
		{
			Name:   "applications.unlock",
			Method: POST,
			Path:   "{O}/applications/{app}/unlock",
			Status: 200,
			Func:   "UnlockApplication",
			Doc:    "unlocks an application, so that it can be changed.",
		},
	})
}

// coreFiles returns the routes for the files, parameters and pictures of objects.
func coreFiles() []Row {
	files := objects{
		collection: "{T}/files/",
		route:      "files",
		param:      "file",
		noun:       "{Level}File",
		title:      "file of the {level}",
		doc:        reflect.TypeFor[model.File](),
	}

	parameters := objects{
		collection: "{T}/parameters/",
		route:      "parameters",
		param:      "param",
		noun:       "{Level}Parameter",
		title:      "parameter of the {level}",
		doc:        reflect.TypeFor[model.Parameter](),
	}

	return slices.Concat(files.rows(), []Row{
		{
			Name:     "files.content.show",
			Method:   GET,
			Path:     "{T}/files/{file}/content",
			Status:   200,
			Response: raw(MediaBytes),
			Func:     "Download{Level}File",
			Doc:      "returns the template of a file of the {level}.",
		},
		{
			Name:   "files.content.set",
			Method: POST,
			Path:   "{T}/files/{file}/content",
			Status: 200,
			Body:   raw(MediaForm),
			Func:   "Upload{Level}File",
			Doc:    "replaces the template of a file of the {level}.",
		},
	}, parameters.rows(), []Row{
		{
			Name:     "thumb.show",
			Method:   GET,
			Path:     "{P}/thumb",
			Status:   200,
			Response: raw(MediaBytes),
			Query:    []Param{param[bool]("or_empty", "Without a picture, return no bytes instead of 404.")},
			Func:     "Download{Level}Picture",
			Doc:      "returns the picture of the {level}.",
		},
		{
			Name:   "thumb.set",
			Method: POST,
			Path:   "{P}/thumb",
			Status: 200,
			Body:   raw(MediaForm),
			Func:   "Upload{Level}Picture",
			Doc:    "replaces the picture of the {level}.",
		},
	})
}
