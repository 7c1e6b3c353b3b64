package api

import (
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxDryRunReads is how many files of machines a dry run reads for their differences.
const maxDryRunReads = 20

func driftEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.sync.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return document.Sync(r, at.host, c.sees(r, at)), nil
		}),
		"host.applications.files.diff.show": {
			need:    model.PermShell,
			secrets: marksSecrets,
			run: func(c *call, view *state.View, at scope) (any, error) {
				diff, err := fileDiff(c, view, at, c.params["app"], c.params["file"], false)
				if err == nil {
					err = checkStillAllowed(c, at)
				}

				return diff, err
			},
		},
	}
}

// fileDiff reads an application's file from the host's machine and compares it with the desired content, using
// plan.FileVersions.Diff. A file that is missing on the machine is not an error. Any file may contain secrets, so the
// caller must be allowed to see the machine's secrets, and the read is audited before the diff is returned.
//
// Dry runs set repair, to show what restoring the desired content would do to the machine's file.
func fileDiff(c *call, r state.Reader, at scope, app, file string, repair bool) (spec.FileDiff, error) {
	var out spec.FileDiff
	if c.srv.cfg.Agents == nil {
		return out, notImplemented(c.route)
	}

	// Limit how many large files the organization holds in memory at the same time.
	if err := c.reserveTransfer(); err != nil {
		return out, err
	}

	versions, err := plan.VersionsOf(r, at.org.ID, at.host.ID, app, file, c.sees(r, at))
	if err != nil {
		return out, err
	}

	if !repair && c.flag("reveal", false) {
		// The file on the machine may contain any secret that the host has received.
		if !c.revealsSecrets(at) || !c.sees(r, at).Secrets(plan.HostSecrets(r, at.host.ID)) {
			return out, model.Errorf(model.Forbidden,
				"you don't have permission to see all secrets of host %s, so its diffs can only be shown masked", at.host.Name)
		}

		versions.Reveal()
	}

	out.Path = versions.Path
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

// addDrift adds file diffs to the plan of a dry run, for tasks that only repair a file. The desired content of such a
// file does not change, so the plan has no diff for it, but the machine's copy has drifted or was never written.
// addDrift reads those files from the machines. It skips hosts whose files the caller may not read.
func addDrift(c *call, r state.Reader, at scope, p *model.Plan) {
	readsLeft := maxDryRunReads
	for _, h := range p.Hosts {
		hostScope, ok := diffScope(c, r, at, h)
		if !ok {
			continue
		}

		for _, task := range repairTasks(h, document.Sync(r, hostScope.host, c.sees(r, hostScope))) {
			if readsLeft == 0 {
				break
			}

			readsLeft--
			diff, err := fileDiff(c, r, hostScope, task.Application, task.File, true)
			if err != nil {
				task.Note = "the file of the machine cannot be compared: " + err.Error()
				readsLeft = 0 // so that unresponsive machines delay the dry run only once
				break
			}

			task.Diff = diff.Diff
			task.Note = diff.Note
		}
	}
}

// repairTasks returns a host's planned tasks that have no diff although their file differs on the machine.
func repairTasks(h model.PlanHost, status model.SyncStatus) []*model.PlanTask {
	unapplied := notApplied(status)

	var tasks []*model.PlanTask
	for i := range h.Changes {
		for j := range h.Changes[i].Tasks {
			task := &h.Changes[i].Tasks[j]
			file := model.Origin{Application: task.Application, Type: model.TypeFiles, Name: task.File}
			differs := unapplied[file.ID()] || strings.Contains(task.Drift, plan.ContentDiffers)
			if task.File != "" && task.Diff == "" && differs {
				tasks = append(tasks, task)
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

	return at, c.srv.cfg.Agents != nil && at.grants.At(at.env.ID, at.host.ID).Has(model.PermShell)
}
