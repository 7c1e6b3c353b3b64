package spec

// own returns the routes that are not in the contract, for organizations and users.
func own() []Section {
	return []Section{
		{Own, "Users", []Row{
			{GET, "/users/", "users.list", 200, "", "", "list of User"},
			{POST, "/users/", "users.create", 201, "", "UserAccount", "User"},
			{GET, "/users/{name}", "users.show", 200, "", "", "User"},
			{PUT, "/users/{name}", "users.update", 200, "", "User", "User"},
			{PUT, "/users/{name}/password", "users.password", 200, "", "Password", "non-empty JSON"},
			{DELETE, "/users/{name}", "users.delete", 204, "", "", "ignored"},
			{DELETE, "/users/{name}/totp", "users.totp.delete", 204, "", "", "ignored"},
			{GET, "/users/{name}/sessions/", "users.sessions.list", 200, "", "", "list of Session"},
			{DELETE, "/users/{name}/sessions/", "users.sessions.delete", 204, "", "", "ignored"},
		}},
		{Own, "Agents", []Row{
			{GET, "{E}/enroltokens/", "enroltokens.list", 200, "", "", "list of EnrolToken"},
			{POST, "{E}/enroltokens/", "enroltokens.create", 201, "", "EnrolTokenRequest", "EnrolToken with its token, only in this answer"},
			{DELETE, "{E}/enroltokens/{id}", "enroltokens.delete", 204, "", "", "ignored"},
		}},
		{Own, "Machines", []Row{
			{PUT, "{H}/machine/_upgrade_agent", "host.machine.upgrade_agent", 200, "trial", "empty", "Change"},
			{PUT, "{H}/machine/_reenrol", "host.machine.reenrol", 200, "", "empty", "EnrolToken with its token, this once"},
			{PUT, "{H}/machine/_separate", "host.machine.separate", 200, "", "empty", "EnrolToken with its token, this once"},
			{GET, "{H}/sync", "host.sync.show", 200, "", "", "SyncStatus"},
			{GET, "{H}/applications/{app}/files/{file}/diff", "host.applications.files.diff.show", 200, "", "", "FileDiff"},
			{POST, "{H}/machine/token", "host.machine.token", 200, "", "empty", "EnrolToken with its token, until it is used"},
			{PUT, "{H}/machine/_reboot", "host.machine.reboot", 202, "", "empty", "ignored"},
			{PUT, "{H}/machine/_adopt", "host.machine.adopt", 200, "machine=ID", "empty", "Instance"},
			{GET, "{H}/machine/timeline", "host.machine.timeline.show", 200, "", "", "list of MachineEntry, the oldest first"},
			{GET, "{O}/platforms/{plat}/machines/", "platforms.machines.list", 200, "", "", "list of PlatformObject"},
			{DELETE, "{O}/platforms/{plat}/machines/{id}", "platforms.machines.delete", 204, "", "", "ignored; deletes only orphans"},
			{GET, "{O}/machines/", "machines.list", 200, "", "", "list of Machine: pending work of drivers"},
			{PUT, "{O}/machines/{id}/_retry", "machines.retry", 200, "", "empty", "Machine"},
			{DELETE, "{O}/machines/{id}", "machines.delete", 204, "", "", "ignored; leaves the machine alone"},
		}},
		{Own, "One-time links to rendered files", []Row{
			{GET, "/links/{token...}", "links.show", 200, "", "", "raw text; needs no credentials, works once"},
		}},
		{Own, "Installers and consoles", []Row{
			{GET, "/boot/{link}/files/{file}", "boot.files.show", 200, "", "", "raw text; needs no credentials, works until the machine's agent enrols"},
			{GET, "/boot/{link}/token", "boot.token.show", 200, "", "", "raw text; needs no credentials, works until the machine's agent enrols"},
			{POST, "/boot/{link}/report/{status}", "boot.report", 200, "", "the installer's log, as bytes", "raw text; needs no credentials; status is started, done or failed"},
			{GET, "{H}/machine/console", "host.machine.console.show", 200, "after, wait", "", "ConsoleOutput"},
			{GET, "{H}/machine/screen", "host.machine.screen.show", 200, "", "", "a PNG picture"},
			{GET, "{H}/machine/vnc/ws", "host.machine.vnc.ws.show", 200, "", "", "101 and a WebSocket that carries VNC"},
		}},
		{Own, "Organizations as files", []Row{
			{POST, "{O}/_export", "organizations.export", 200, "", "ExportRequest", "an organization's file, as bytes"},
			{POST, "/organizations/_import", "organizations.import", 200, "name=NAME", "an organization's file, as bytes", "ImportResult"},
		}},
		{Own, "Trees of applications", []Row{
			{GET, "{O}/applications/{app}/trees/{tree}/content", "trees.content.show", 200, "", "", "raw bytes of a tar.gz archive"},
			{POST, "{O}/applications/{app}/trees/{tree}/content", "trees.content.set", 200, "", "multipart form, field file: a tar, tar.gz or zip archive", "ignored"},
		}},
		{Own, "Templates", []Row{
			{POST, "{H}/_preview", "host.preview", 200, "", "Preview", "raw text; secrets masked unless the caller may see them"},
		}},
		{Own, "Settings", []Row{
			{GET, "{S}/explanations/", "settings.explain.list", 200, "obfuscate", "", "list of Explanation: one for each key that applies there"},
			{GET, "{S}/settings/{key}/explain", "settings.explain.show", 200, "obfuscate, check_use=true or false", "", "Explanation: why the setting has its value there"},
		}},
		{Own, "Changes", []Row{
			{GET, "{O}/rollouts/pending/", "rollouts.pending.list", 200, "", "", "list of PendingRollout: writes whose changes are being planned"},
			{GET, "{O}/rollouts/{rollout}", "rollouts.show", 200, "", "", "RolloutProgress: progress of the changes that a write caused"},
			{PUT, "{H}/changes/{num}/_cancel", "host.changes.cancel", 200, "", "empty", "Change"},
			{PUT, "{H}/changes/{num}/_retry", "host.changes.retry", 200, "skip_interrupted=true or false", "empty", "Change"},
		}},
		{Own, "Events", []Row{
			{GET, "/events", "events.list", 200, "after, wait, limit", "", "EventList, or a stream of Event"},
			{GET, "{O}/events", "organizations.events.list", 200, "after, wait, limit", "", "EventList, or a stream of Event"},
		}},
		{Own, "Deliveries of webhooks and notification channels", []Row{
			{GET, "{O}/webhooks/{hook}/deliveries/", "webhooks.deliveries.list", 200, "since, until, text, order, limit, cursor", "", "list of Delivery, with the state of the webhook"},
			{GET, "{O}/notifications/{chan}/deliveries/", "notifications.deliveries.list", 200, "since, until, text, order, limit, cursor", "", "list of Delivery, with the state of the channel"},
		}},
		{Own, "Audit", []Row{
			{GET, "/audit/", "site.audit.list", 200, "since, until, actor, kind, action, object, text, read, order, limit, cursor", "", "list of AuditLog"},
			{GET, "/audit/_export", "site.audit.export", 200, "as for the list, except limit and order", "", "JSON lines of AuditLog"},
			{GET, "{O}/audit/_export", "audit.export", 200, "as for the list, except limit and order", "", "JSON lines of AuditLog"},
		}},
		{Own, "Keys at rest", []Row{
			{GET, "{O}/key", "organizations.key.show", 200, "", "", "SealKey"},
			{POST, "{O}/key", "organizations.key.rotate", 200, "", "empty", "SealKey"},
		}},
	}
}

// ownSiteRoutes returns the routes that are not in the contract, for the site.
func ownSiteRoutes() []Section {
	return []Section{
		{Own, "Schedules of jobs", []Row{
			{GET, "{O}/_schedule", "schedule.show", 200, "cron, date", "", "Schedule"},
		}},
		{Own, "Quotas", []Row{
			{GET, "{O}/quota", "quota.show", 200, "", "", "QuotaUse"},
			{GET, "/quotas/", "quotas.list", 200, "", "", "list of QuotaUse"},
			{GET, "/quotas/{name}", "quotas.show", 200, "", "", "QuotaUse"},
			{PUT, "/quotas/{name}", "quotas.update", 200, "", "Quota", "QuotaUse"},
			{DELETE, "/quotas/{name}", "quotas.delete", 204, "", "", "ignored; restores the default"},
		}},
		{Own, "Documentation", []Row{
			{GET, "/openapi.json", "openapi.show", 200, "", "", "the route table as OpenAPI 3.1; needs no credentials"},
			{GET, "/collections/", "collections.list", 200, "", "", "list of Collection; needs no credentials"},
			{GET, "/collections/{name}", "collections.show", 200, "", "", "Collection; needs no credentials"},
		}},
		{Own, "Cluster", []Row{
			{GET, "/cluster", "cluster.show", 200, "", "", "ClusterStatus"},
			{POST, "/cluster/tokens", "cluster.token", 200, "", "JoinTokenRequest", "JoinToken with its token, only in this answer"},
			{GET, "/cluster/tokens", "cluster.tokens.list", 200, "", "", "list of JoinToken"},
			{DELETE, "/cluster/tokens/{id}", "cluster.tokens.delete", 204, "", "", "non-empty JSON"},
			{POST, "/cluster/leader", "cluster.transfer", 200, "", "LeaderRequest", "non-empty JSON"},
			{POST, "/cluster/key", "cluster.key.rotate", 200, "", "empty", "non-empty JSON"},
			{POST, "/cluster/gossipkey", "cluster.rotate", 200, "", "empty", "non-empty JSON"},
			{POST, "/cluster/leave", "cluster.leave", 200, "force", "empty", "non-empty JSON"},
			{DELETE, "/cluster/members/{name}", "cluster.remove", 204, "force", "", "non-empty JSON"},
			{POST, "/cluster/join", "cluster.join", 200, "", "JoinRequest", "non-empty JSON"},
			{GET, "/cluster/snapshot", "cluster.snapshot.save", 200, "", "", "a snapshot, as bytes"},
			{PUT, "/cluster/snapshot", "cluster.snapshot.restore", 200, "cluster=ID, keys=BYTES", "a file of cluster keys of so many bytes, if any, and a snapshot, as bytes", "non-empty JSON"},
		}},
	}
}
