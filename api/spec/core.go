package spec

import "slices"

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
		{Core, "Jobs", coreJobs()},
	}
}

func coreAccount() []Row {
	return []Row{
		{GET, "/account/_verify", "account.verify", 200, "", "", `{"jwtToken": "<text>"}`},
	}
}

func coreOrganizations() []Row {
	return slices.Concat(renamed(typeRows("organization", "populate=true or false")), []Row{
		{POST, "{O}/access", "access.set", 200, "", "empty", "non-empty JSON"},
	}, groupRows("{O}", ""), groupRows("{E}", "environment."), groupRows("{H}", "host."),
		slices.Insert(typeRows("applicationkey", ""), 4, Row{PUT, "{O}/applicationkeys/{key}/_reset", "applicationkeys.reset", 200, "", "empty", "ApplicationKey"}))
}

// groupRows returns the routes for the groups of an organization, an environment or a host.
func groupRows(owner, level string) []Row {
	return []Row{
		{GET, owner + "/groups/", level + "groups.list", 200, "", "", "list of Group"},
		{GET, owner + "/groups/{group}", level + "groups.show", 200, "secret_only, no_secret, obfuscate", "", "Group"},
		{PUT, owner + "/groups/{group}", level + "groups.update", 200, "force", "Group", "Group"},
		{GET, owner + "/groups/tree", level + "groups.tree.show", 200, "", "", "GroupTree"},
	}
}

func coreSettings() []Row {
	return []Row{
		{GET, "{S}/settings/", "settings.list", 200, "secret_only, no_secret, obfuscate, key", "", "list of Setting"},
		{POST, "{S}/settings/", "settings.create", 201, "trigger_orchestration_handler, trigger_application_handler (true/false text); populate, default, test, flavor if given", "Setting", "Setting"},
		{GET, "{S}/settings/{key}", "settings.show", 200, "secret_only, no_secret, obfuscate", "", "Setting"},
		{PUT, "{S}/settings/{key}", "settings.update", 200, "force, trigger_orchestration_handler, trigger_application_handler", "Setting", "Setting"},
		{DELETE, "{S}/settings/{key}", "settings.delete", 204, "trigger_orchestration_handler, trigger_application_handler", "", "ignored"},
		{PUT, "{S}/settings/", "settings.bulk", 200, "no_delete=true or false", `{"newOrUpdatedSettings": [Setting, ...]}`, "non-empty JSON"},
		{GET, "{L}/settings/{key}/impact", "settings.impact.show", 200, "", "", "SettingImpact"},
		{GET, "{O}/tree/settings/", "tree.settings.list", 200, "secret_only, no_secret, key", "", "SettingTree"},
		{GET, "{H}/applications/{app}/origin-settings/{key}", "host.applications.origin-settings.show", 200, "", "", "OriginSetting"},
		{GET, "{L}/application_properties/", "application_properties.list", 200, "secret_only, no_secret, obfuscate, key", "", "list of ResourceProperty"},
	}
}

func coreEnvironments() []Row {
	return slices.Concat(renamed(typeRows("environment", "")), []Row{
		{PUT, "{E}/_clone", "environments.clone", 200, "name", "empty", "Environment"},
	})
}

func coreHosts() []Row {
	return slices.Concat(renamed(typeRows("host", "")), []Row{
		{PUT, "{H}/_clone", "hosts.clone", 200, "", "empty", "Host"},
	})
}

func coreContexts() []Row {
	contexts := typeRows("context", "")
	contexts[4].Query = "trigger_* flags, purge" // for the deletion
	return slices.Concat(contexts, []Row{
		{GET, "{H}/platform/", "host.platform.show", 200, "secret_only, no_secret, obfuscate", "", "PlatformContext"},
		{POST, "{H}/platform/", "host.platform.set", 201, "", "PlatformContext", "PlatformContext"},
		{DELETE, "{H}/platform/", "host.platform.delete", 204, "", "", "ignored"},
		{GET, "{H}/distribution/", "host.distribution.show", 200, "secret_only, no_secret, obfuscate", "", "DistributionContext"},
		{POST, "{H}/distribution/", "host.distribution.set", 201, "", "DistributionContext", "DistributionContext"},
		{DELETE, "{H}/distribution/", "host.distribution.delete", 204, "", "", "ignored"},
		{GET, "{H}/applications/{app}/files/{file}", "host.applications.files.show", 200, "", "", "raw text"},
		{GET, "{H}/platform/files/{file}", "host.platform.files.show", 200, "", "", "raw text"},
		{GET, "{H}/distribution/files/{file}", "host.distribution.files.show", 200, "", "", "raw text"},
		{GET, "{H}/applications/{app}/files/{file}/link", "host.applications.files.link.show", 200, "short=True or False", "", `{"url": "..."}`},
		{GET, "{H}/platform/files/{file}/link", "host.platform.files.link.show", 200, "short", "", `{"url": "..."}`},
		{GET, "{H}/distribution/files/{file}/link", "host.distribution.files.link.show", 200, "short", "", `{"url": "..."}`},
	})
}

func coreLiveActionsOnAHost() []Row {
	return []Row{
		{PUT, "{H}/applications/{app}/handler/{handler}/_run", "host.applications.handler.run", 200, "", "empty", "plain text: key of the queued change"},
		{PUT, "{H}/applications/{app}/files/{file}/_update", "host.applications.files.update", 200, "", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/services/{svc}/_restart", "host.applications.services.restart", 200, "", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/services/{svc}/_update", "host.applications.services.update", 200, "", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/services/{svc}/_enable", "host.applications.services.enable", 200, "", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/services/{svc}/_disable", "host.applications.services.disable", 200, "", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/packages/{pkg}/_install", "host.applications.packages.install", 200, "release", "empty", "ignored"},
		{PUT, "{H}/applications/{app}/packages/{pkg}/_update", "host.applications.packages.update", 200, "release", "empty", "ignored"},
	}
}

func coreInstance() []Row {
	return []Row{
		{POST, "{H}/instance/", "host.instance.set", 201, "", "{}", "Instance"},
		{POST, "{H}/instance/properties", "host.instance.properties.set", 201, "", "list of {key, value}", "Instance"},
		{GET, "{H}/instance/", "host.instance.show", 200, "secret_only, no_secret, obfuscate", "", "Instance"},
		{DELETE, "{H}/instance/", "host.instance.delete", 204, "", "", "ignored"},
		{GET, "{H}/instance/vnc", "host.instance.vnc.show", 200, "", "", `{"hostname": text, "port": text}`},
		{GET, "{H}/instance/files", "host.instance.files.show", 200, "path", "", "raw bytes"},
		{GET, "{H}/instance/status/{coll}/{sensor}", "host.instance.status.show", 200, "", "", `{"status": {"<sensor>": value}}`},
		{PUT, "{H}/instance/_start", "host.instance.start", 202, "", "empty", "ignored"},
		{PUT, "{H}/instance/_pause", "host.instance.pause", 202, "", "empty", "ignored"},
		{PUT, "{H}/instance/_resume", "host.instance.resume", 202, "", "empty", "ignored"},
		{PUT, "{H}/instance/_stop", "host.instance.stop", 202, "", "empty", "ignored"},
		{PUT, "{H}/instance/_off", "host.instance.off", 202, "", "empty", "ignored"},
		{PUT, "{H}/instance/_forget", "host.instance.forget", 202, "", "empty", "ignored"},
		{POST, "{H}/instance/lock", "host.instance.lock", 200, "", "empty", "ignored"},
		{POST, "{H}/instance/unlock", "host.instance.unlock", 200, "", "empty", "ignored"},
		{PUT, "{H}/instance/_create_image", "host.instance.create_image", 202, "", "Image", "ignored"},
		{GET, "{H}/instance/alerts/", "host.instance.alerts.list", 200, "", "", "list of MonitoringAlert"},
		{DELETE, "{H}/instance/alerts/", "host.instance.alerts.clear", 204, "", "", "ignored"},
	}
}

func coreChanges() []Row {
	return []Row{
		{GET, "{H}/changes/", "host.changes.list", 200, "show_processed=False or True", "", "list of Change"},
		{GET, "{H}/changes/{num}", "host.changes.show", 200, "secret_only, no_secret, obfuscate", "", "Change"},
		{DELETE, "{H}/changes/{num}", "host.changes.delete", 204, "", "", "ignored"},
		{DELETE, "{H}/changes/", "host.changes.clear", 204, "processed_only=False (absent by default)", "", "ignored"},
		{GET, "{H}/compliance/", "host.compliance.list", 200, "", "", "list of ComplianceError"},
		{GET, "{H}/compliance/applications/{app}/services/{svc...}", "host.compliance.services.show", 200, "secret_only, no_secret, obfuscate", "", "ComplianceError"},
		{GET, "{H}/compliance/applications/{app}/files/{file...}", "host.compliance.files.show", 200, "secret_only, no_secret, obfuscate", "", "ComplianceError"},
		{GET, "{H}/compliance/applications/{app}/packages/{pkg...}", "host.compliance.packages.show", 200, "secret_only, no_secret, obfuscate", "", "ComplianceError"},
		{GET, "{H}/compliance/applications/{app}/{type}/{id...}", "host.compliance.show", 200, "secret_only, no_secret, obfuscate", "", "ComplianceError"},
		{DELETE, "{H}/compliance/applications/{app}/{type}/{id...}", "host.compliance.delete", 204, "", "", "ignored"},
		{DELETE, "{H}/compliance/", "host.compliance.clear", 204, "", "", "ignored"},
		{PUT, "{H}/compliance/_rebuild", "host.compliance.rebuild", 200, "", "empty", "ignored"},
	}
}

func coreLogs() []Row {
	return []Row{
		{GET, "{O}/audit/", "audit.list", 200, "since, until, actor, kind, action, object, text, read, order, limit, cursor", "", "list of AuditLog"},
		{GET, "{O}/notification/", "notification.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{O}/agent/", "agent.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{O}/other/", "other.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{E}/audit/", "environment.audit.list", 200, "since, until, actor, kind, action, object, text, read, order, limit, cursor", "", "list of AuditLog"},
		{GET, "{E}/notification/", "environment.notification.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{E}/agent/", "environment.agent.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{E}/other/", "environment.other.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{H}/audit/", "host.audit.list", 200, "since, until, actor, kind, action, object, text, read, order, limit, cursor", "", "list of AuditLog"},
		{GET, "{H}/notification/", "host.notification.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
		{GET, "{H}/other/", "host.other.list", 200, "since, until, text, order, limit, cursor", "", "list of Log"},
	}
}

func corePlatforms() []Row {
	return slices.Concat(renamed(typeRows("platform", "default=true/false, test=true/false")), []Row{
		{PUT, "{O}/platforms/{plat}/_clone", "platforms.clone", 200, "name", "empty", "Platform"},
		{GET, "{O}/platforms/{plat}/images", "platforms.images.show", 200, "", "", `{"items": [Image, ...]}`},
		{GET, "{O}/platforms/{plat}/driver/image_parameters", "platforms.driver.image_parameters.show", 200, "", "", `{"items": [Parameter, ...]}`},
	})
}

func coreDistributions() []Row {
	return slices.Concat(renamed(typeRows("distribution", "flavor, default")), []Row{
		{PUT, "{O}/distributions/{dist}/_clone", "distributions.clone", 200, "name", "empty", "Distribution"},
		{POST, "{O}/distributions/{dist}/lock", "distributions.lock", 200, "", "empty", "ignored"},
		{POST, "{O}/distributions/{dist}/unlock", "distributions.unlock", 200, "", "empty", "ignored"},
		{GET, "/flavors/", "flavors.list", 200, "", "", "list of Flavor"},
		{GET, "/flavors/{flavor}", "flavors.show", 200, "secret_only, no_secret, obfuscate", "", "Flavor"},
	})
}

func coreApplications() []Row {
	return slices.Concat(renamed(typeRows("application", "")), []Row{
		{PUT, "{O}/applications/{app}/_clone", "applications.clone", 200, "name", "empty", "Application"},
		{POST, "{O}/applications/{app}/lock", "applications.lock", 200, "", "empty", "ignored"},
		{POST, "{O}/applications/{app}/unlock", "applications.unlock", 200, "", "empty", "ignored"},
	})
}

func coreFiles() []Row {
	return slices.Concat(crud("{T}/files/", "files", "file", "File"), []Row{
		{GET, "{T}/files/{file}/content", "files.content.show", 200, "", "", "raw bytes"},
		{POST, "{T}/files/{file}/content", "files.content.set", 200, "", "multipart form, field file", "ignored, status never looked at"},
	}, crud("{T}/parameters/", "parameters", "param", "Parameter"), []Row{
		{GET, "{P}/thumb", "thumb.show", 200, "or_empty=true or false", "", "raw bytes"},
		{POST, "{P}/thumb", "thumb.set", 200, "", "multipart form, field file", "ignored"},
	})
}

func coreJobs() []Row {
	return slices.Concat(typeRows("job", ""), []Row{
		{PUT, "{O}/jobs/{job}//_run", "jobs.run", 200, "wait=True or False", "empty", "ignored"},
	})
}
