package api

import (
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxDryRunReads is how many files of machines a dry run reads for their differences.
const maxDryRunReads = 50

func driftEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.sync.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return document.Sync(r, at.host, c.sees(r, at)), nil
		}),
		"host.applications.files.diff.show": {
			need:    model.PermShell,
			secrets: marksSecrets,
			run: func(c *call, view *state.View, at scope) (any, error) {
				diff, err := driftDiff(c, view, at)
				if err != nil {
					return nil, err
				}

				return diff, checkStillAllowed(c, at)
			},
		},
	}
}

// driftDiff returns the diff that shows how the file in the request's path has drifted.
func driftDiff(c *call, r state.Reader, at scope) (spec.FileDiff, error) {
	if c.srv.cfg.Agents == nil {
		return spec.FileDiff{}, notImplemented(c.route)
	}

	// Limit how many large files the organization holds in memory at the same time.
	if err := c.reserveTransfer(); err != nil {
		return spec.FileDiff{}, err
	}

	versions, err := plan.VersionsOf(r, at.org.ID, at.host.ID, c.params["app"], c.params["file"], c.sees(r, at))
	if err != nil {
		return spec.FileDiff{}, err
	}

	if c.flag("reveal", false) {
		// The file on the machine may contain any secret that the host has received.
		if !c.revealsSecrets(at) || !c.sees(r, at).Secrets(resolve.HostSecrets(r, at.host.ID)) {
			return spec.FileDiff{}, model.Errorf(model.Forbidden,
				"you don't have permission to see all secrets of host %s, so its diffs can only be shown masked", at.host.Name)
		}

		versions.Reveal()
	}

	return fileDiff(c, r, at, versions, false)
}

// plannedDiff returns the diff from a machine's file to what a task of the dry run tried would write.
func plannedDiff(c *call, r state.Reader, tried *state.Tx, at scope, task *model.PlanTask) (spec.FileDiff, error) {
	if err := c.reserveTransfer(); err != nil {
		return spec.FileDiff{}, err
	}

	var versions *plan.FileVersions
	err := tried.Try(func(tx *state.Tx) (err error) {
		versions, err = plan.VersionsOf(tx, at.org.ID, at.host.ID, task.Application, task.File, c.sees(tx, at))
		return err
	})
	if err != nil {
		return spec.FileDiff{}, err
	}

	// Plans end up in the logs of CI jobs and in pull requests.
	versions.MaskLikelySecrets()
	return fileDiff(c, r, at, versions, true)
}

// fileDiff reads a file from the host's machine and compares it with its versions, using plan.FileVersions.Diff. A file
// that is missing on the machine is not an error. Any file may contain secrets, so the caller must have the shell
// permission, and the read is audited before the diff is returned.
func fileDiff(c *call, r state.Reader, at scope, versions *plan.FileVersions, repair bool) (spec.FileDiff, error) {
	out := spec.FileDiff{Path: versions.Path}
	actual, err := readMachineFile(c, at, out.Path)
	missing := model.CodeOf(err) == model.NotFound
	if err != nil && !missing {
		return out, err
	}

	if err := auditFileRead(c, at, out.Path); err != nil {
		return out, err
	}

	// Computing a diff is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	out.Diff, out.Lines, out.Note = versions.Diff(actual, missing, repair)
	out.ShowsDrift = versions.ShowsDrift(actual, missing, repair)
	return out, nil
}

// auditFileRead records that the caller has read a file of a machine.
func auditFileRead(c *call, at scope, path string) error {
	c.at = at
	c.showsSecret = true
	object := strings.Join([]string{"organizations", at.org.Name, "environments", at.env.Name,
		"hosts", at.host.Name, "instance", "files"}, "/")
	return c.auditSecretRead(object + path)
}

const noHostFilesReason = "this plan reads no files on hosts, because they may hold secrets"

// addMachineDiffs makes the diffs of a plan start from the files on the machines, where those are not what Muster last
// wrote. tried is the transaction of the dry run. If a file is not read, its task says why.
func addMachineDiffs(c *call, r state.Reader, tried *state.Tx, at scope, p *model.Plan) {
	refusal := "reading it requires the shell permission"
	if c.flag(spec.ParamNoHostFiles, false) {
		refusal = noHostFilesReason
	}

	readsLeft := maxDryRunReads
	for _, h := range p.Hosts {
		hostScope, mayRead := diffScope(c, r, at, h)
		if !mayRead {
			for _, task := range tasksOf(h, func(task *model.PlanTask) bool { return task.DiffersOnMachine }) {
				noteUnread(task, refusal)
			}

			continue
		}

		auditQuotes(c, hostScope, h)
		for _, task := range tasksToDiff(h, document.Sync(r, hostScope.host, c.sees(r, hostScope))) {
			if readsLeft == 0 {
				noteUnread(task, "this plan reads no more files, so select fewer hosts to see it")
				continue
			}

			readsLeft--
			diff, err := plannedDiff(c, r, tried, hostScope, task)
			if err == nil {
				task.Diff = diff.Diff
				replaceNote(task, diff.Note)
				continue
			}

			// Unresponsive machines must delay the dry run only once.
			noteUnread(task, err.Error())
			if code := model.CodeOf(err); code != model.Forbidden && code != model.TooLarge {
				readsLeft = 0
			}
		}
	}
}

// replaceNote replaces the note about a task's diff, and keeps the agent's warnings, which start the old note.
func replaceNote(task *model.PlanTask, note string) {
	task.Note = note
	if task.Warning != "" {
		task.Note = strings.TrimSuffix(task.Warning+"; "+note, "; ")
	}
}

// noteUnread says why a task's diff doesn't start from the machine's file.
func noteUnread(task *model.PlanTask, reason string) {
	replaceNote(task, "the file of the machine cannot be compared: "+reason)

	// The file must not look new.
	if rest, ok := strings.CutPrefix(task.Diff, "--- /dev/null\n"); ok {
		task.Diff = "--- " + task.Resource + " (on the machine, not shown)\n" + rest
	}
}

// auditQuotes records a read of the machine's files if a plan quotes entries, such as lines, that somebody else has
// written there. If that cannot be recorded, it removes the quotes.
func auditQuotes(c *call, at scope, h model.PlanHost) {
	quoting := tasksOf(h, func(task *model.PlanTask) bool {
		isUnmanaged := task.Foreign || task.Effect == model.EffectDiffers
		return isUnmanaged && task.Detail != "" && model.IsEntryType(task.Type)
	})
	if len(quoting) == 0 || auditFileRead(c, at, "") == nil {
		return
	}

	for _, task := range quoting {
		task.Detail = ""
	}
}

// tasksToDiff returns a host's planned tasks whose file on the machine is not the version that their diff starts from.
// That includes tasks without a diff that repair a file.
func tasksToDiff(h model.PlanHost, status model.SyncStatus) []*model.PlanTask {
	unapplied := notApplied(status)
	return tasksOf(h, func(task *model.PlanTask) bool {
		file := model.Origin{Application: task.Application, Type: model.TypeFiles, Name: task.File}
		differs := unapplied[file.ID()] || task.ContentDrifted
		isRepair := task.Diff == "" && differs && task.Effect != model.EffectUnchanged
		return task.File != "" && (task.DiffersOnMachine || isRepair)
	})
}

// tasksOf returns the tasks in the plan of a host for which isWanted returns true.
func tasksOf(h model.PlanHost, isWanted func(*model.PlanTask) bool) (tasks []*model.PlanTask) {
	for _, change := range h.Changes {
		for i := range change.Tasks {
			if isWanted(&change.Tasks[i]) {
				tasks = append(tasks, &change.Tasks[i])
			}
		}
	}

	return tasks
}

// notApplied returns the ids of the resources that are not applied.
func notApplied(status model.SyncStatus) map[string]bool {
	ids := map[string]bool{}
	for _, res := range status.Resources {
		if res.Sync == model.SyncNotApplied {
			ids[res.ID] = true
		}
	}

	return ids
}

// diffScope returns the scope of a host in a plan, and reports whether the caller may read files from its machine.
func diffScope(c *call, r state.Reader, at scope, h model.PlanHost) (scope, bool) {
	var err error
	if at.env, err = lookup.ByName[model.EnvironmentRow](r, at.org.ID, h.Environment); err != nil {
		return at, false
	}

	if at.host, err = lookup.HostByName(r, at.org.ID, at.env.ID, h.Host); err != nil {
		return at, false
	}

	mayRead := at.grants.At(at.env.ID, at.host.ID).Has(model.PermShell) && !c.flag(spec.ParamNoHostFiles, false)
	return at, c.srv.cfg.Agents != nil && mayRead
}
