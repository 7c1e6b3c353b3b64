package formats

import "github.com/muster-hq/muster/internal/resourcetype"

// formatPackages returns the packages in which every struct with JSON tags is part of a format, unless otherTypes lists
// it. A pattern that ends in /... includes the packages below it.
func formatPackages() []string {
	return []string{
		"agent/...", "cluster", "cluster/gossip", "cluster/storage", "cmd/muster/internal/serve", "core/change/plan",
		"core/change/resolve", "core/change/rollout", "dispatch/wire", "fsm/seal", "fsm/state",
		"internal/resourcetype/...",
	}
}

// sharedPackages returns the packages that define formats, but also many documents of the API or of other programs.
func sharedPackages() []string {
	return []string{
		"core/comodit", "core/host/inventory", "core/record/auditexport", "drivers/libvirt", "drivers/program",
		"drivers/pxe", "fsm/model",
	}
}

// namedFormats returns the Go type of each format other than a row, as DIRECTORY.NAME. The name of a format never
// changes, but you may rename or move its type.
func namedFormats() map[string]string {
	formats := map[string]string{
		// Parts of messages that are encoded separately.
		"wire/answer":         "dispatch/wire.Answer",
		"wire/command":        "dispatch/wire.Command",
		"wire/envelope":       "dispatch/wire.envelope",
		"wire/header":         "dispatch/wire.sealedHeader",
		"wire/libvirt-stream": "dispatch/wire.LibvirtParams",
		"wire/prediction":     "dispatch/wire.Prediction",
		"wire/ssh-stream":     "dispatch/wire.SessionParams",
		"wire/step":           "dispatch/wire.Step",
		"wire/token":          "dispatch/wire.EnrollToken",
		"wire/upgrade":        "dispatch/wire.Upgrade",

		// The contents that rows refer to, and the records of logs.
		"content/inputs":  "core/change/plan.manifest",
		"content/repair":  "core/change/rollout.hostRepair",
		"content/target":  "core/change/plan.TargetEntry",
		"content/task":    "fsm/model.Task",
		"content/value":   "core/change/resolve.separateValue",
		"content/dates":   "core/host/inventory.PackageDates",
		"content/outline": "core/comodit.outline",
		"handle/libvirt":  "drivers/libvirt.handle",
		"handle/program":  "drivers/program.handle",
		"handle/pxe":      "drivers/pxe.handle",
		"log/audit":       "fsm/model.AuditRecord",
		"log/delivery":    "fsm/model.DeliveryRecord",
		"log/event":       "fsm/model.EventNote",
		"log/history":     "fsm/model.HistoryRecord",
		"log/line":        "fsm/model.LogRecord",
		"export/header":   "core/record/auditexport.Header",
		"export/line":     "core/record/auditexport.Line",
		"export/trailer":  "core/record/auditexport.trailer",

		// A node's data directory.
		"node/cluster-keys": "fsm/state.ClusterKeys",
		"node/data-keys":    "fsm/state.DataKeys",
		"node/marks":        "cluster.marks",
		"node/node.json":    "cluster.record",
		"node/snapshot":     "cluster/storage.snapshotMeta",

		// Messages between nodes.
		"peer/agent-question":     "cmd/muster/internal/serve.agentQuestion",
		"peer/boot-question":      "cmd/muster/internal/serve.bootQuestion",
		"peer/comparison":         "cluster.comparison",
		"peer/comparison-request": "cluster.comparisonRequest",
		"peer/console-question":   "cmd/muster/internal/serve.consoleQuestion",
		"peer/error":              "cluster.wireError",
		"peer/gossip":             "cluster/gossip.Meta",
		"peer/heartbeat":          "dispatch/wire.Repeat",
		"peer/info":               "cluster.info",
		"peer/join-request":       "cluster.joinRequest",
		"peer/join-response":      "cluster.joinResponse",
		"peer/join-token":         "cluster.token",
		"peer/member-query":       "cmd/muster/internal/serve.memberQuery",
		"peer/discovery-page":     "cmd/muster/internal/serve.pendingPage",
		"peer/discovery-question": "cmd/muster/internal/serve.pendingQuestion",

		// The arguments and results of steps, and the inventory's documents.
		"step/diff":          "agent/resource.Diff",
		"step/output":        "agent/resource.Output",
		"step/patch":         "internal/resourcetype/patch.Upgrade",
		"step/reboot":        "internal/resourcetype/patch.Reboot",
		"step/restart":       "internal/resourcetype/patch.Restart",
		"step/secrets":       "internal/resourcetype.Secrets",
		"step/tree":          "internal/resourcetype.TreeEntry",
		"step/verify":        "internal/resourcetype/patch.Verify",
		"inventory/commands": "agent/inventory.Commands",
		"inventory/sources":  "internal/resourcetype/patch.Sources",
		"inventory/updates":  "internal/resourcetype/patch.Updates",

		// The input and output of users' plugins.
		"plugin/description": "agent/plugin.Description",
		"plugin/request":     "agent/plugin.request",

		// An agent's state directory.
		"agent/accounts":      "agent/resource/accounts.Registry",
		"agent/archive":       "agent/resource/archives.member",
		"agent/container":     "agent/resource/containers.record",
		"agent/corrections":   "agent.corrections",
		"agent/created-lines": "agent/resource/textfile.created",
		"agent/expected":      "agent.storedBody",
		"agent/expected-file": "agent.stored",
		"agent/health":        "agent/health.record",
		"agent/identity":      "agent.Identity",
		"agent/journal":       "agent/journal.record",
		"agent/keys":          "agent.keys",
		"agent/launch-report": "agent/session.launchReport",
		"agent/originals":     "agent/ownership.record",
		"agent/owner":         "agent/sys.ownerNote",
		"agent/package-times": "agent/updates.period",
		"agent/pause":         "agent.localPause",
		"agent/playbook":      "agent/resource/playbooks.record",
		"agent/reboot-note":   "agent.rebootNote",
		"agent/refresh":       "agent/updates.index",
		"agent/risky-step":    "agent/risky.entry",
		"agent/risky-trial":   "agent/risky.Record",
		"agent/sealing-keys":  "agent.sealingKeys",
		"agent/standalone":    "agent/standalone.history",
		"agent/step-note":     "agent.stepNote",
		"agent/virtualenv":    "agent/resource/virtualenvs.record",

		// The originals that an agent restores when it releases a resource.
		"original/archives":    "agent/resource/archives.original",
		"original/files":       "agent/resource/files.version",
		"original/git":         "agent/resource/git.original",
		"original/groups":      "agent/sys.Group",
		"original/lines":       "agent/resource/textfile.record",
		"original/links":       "agent/resource/links.original",
		"original/module":      "agent/resource/packages.moduleSetting",
		"original/packages":    "agent/resource/packages.original",
		"original/permissions": "agent/resource/permissions.original",
		"original/plugins":     "agent/plugin.original",
		"original/selinux":     "agent/resource/selinux.setting",
		"original/services":    "agent/resource/services.original",
		"original/text":        "agent/resource/textfile.savedPart",
		"original/text-file":   "agent/resource/textfile.File",
		"original/users":       "agent/resource/users.account",
		"original/virtualenvs": "agent/resource/virtualenvs.original",
	}

	for kind, description := range messageKinds() {
		formats["message/"+string(kind)] = typeName(description.body)
	}

	resourceTypes := []string{"directories", "executables", "files", "groups", "packages", "repos", "services", "users"}
	for _, definition := range resourcetype.List() {
		resourceTypes = append(resourceTypes, definition.Name)
	}

	for _, name := range resourceTypes {
		formats["resource/"+name] = typeName(resourcetype.NewWant(name))
	}

	return formats
}

// otherTypes returns the structs in formatPackages that no other version of Muster ever reads.
func otherTypes() []string {
	return []string{
		// The output of other programs.
		"agent/cause.entry", "agent/resource/services.journalEntry",

		// The input of a child process.
		"agent/resource/playbooks.launch", "agent/stream.Call",

		// The output of commands and routes, which have their own tests.
		"agent/journal.Counts", "agent/resource.Provider", "cluster.CAStatus", "cluster.CommitLine", "cluster.KeyStatus",
		"cluster.LogLine", "cluster.MemberStatus", "cluster.Recovered", "cluster.Status", "cluster.WriteLine",
		"cmd/muster/internal/serve.devAdmin", "cmd/muster/internal/serve.devInfo", "cmd/muster/internal/serve.devNode",
		"fsm/state.TableSize",
	}
}
