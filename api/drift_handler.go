package api

import (
	"strings"

	"github.com/muster-hq/muster/api/auth"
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
		"host.sync.show": reading(auth.Read, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return document.Sync(r, at.host, c.sees(r, at)), nil
		}),
		"host.applications.files.diff.show": {
			need:    auth.ReadSecret,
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

// fileDiff compares a file of a machine with what it should be, as plan.FileVersions.Diff does. The audit log records
// the reading first, since any file may contain secrets.
func fileDiff(c *call, r state.Reader, at scope, app, file string, repair bool) (spec.FileDiff, error) {
	var out spec.FileDiff
	if c.srv.cfg.Agents == nil {
		return out, notImplemented(c.route)
	}

	if err := checkSeesMachine(c, r, at); err != nil {
		return out, err
	}

	if err := c.holdContent(); err != nil {
		return out, err
	}

	versions, err := plan.VersionsOf(r, at.org.ID, at.host.ID, app, file, c.sees(r, at))
	if err != nil {
		return out, err
	}

	out.Path = versions.Path
	found, err := readMachineFile(c, at, out.Path)
	missing := model.CodeOf(err) == model.NotFound
	if err != nil && !missing {
		return out, err
	}

	if err := auditFileRead(c, at, out.Path); err != nil {
		return out, err
	}

	state.Admit(r, at.org.ID)
	out.Diff, out.Lines, out.Note = versions.Diff(found, missing, repair)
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

// addDrift adds the differences of files that a dry run would only repair: their description does not change, but their
// machines have drifted from it or never got it. It leaves out what the caller may not read, and machines that do not
// answer.
func addDrift(c *call, r state.Reader, at scope, p *model.Plan) {
	reads := 0
	for _, h := range p.Hosts {
		env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, h.Environment)
		if err != nil {
			continue
		}

		on := at
		on.env = env
		if !canDiff(c, r, &on, h.Host) {
			continue
		}

		behind := notApplied(document.Sync(r, on.host, c.sees(r, on)))
		for i := range h.Changes {
			for j := range h.Changes[i].Tasks {
				t := &h.Changes[i].Tasks[j]
				file := model.Origin{Application: t.Application, Type: model.TypeFiles, Name: t.File}
				differs := behind[file.ID()] || strings.Contains(t.Drift, plan.ContentDiffers)
				if t.File == "" || t.Diff != "" || !differs || reads == maxDryRunReads {
					continue
				}

				reads++
				diff, err := fileDiff(c, r, on, t.Application, t.File, true)
				if err != nil {
					t.Note = "the file of the machine cannot be compared: " + err.Error()
					reads = maxDryRunReads // so that machines that do not answer delay the dry run only once
					continue
				}

				t.Diff = diff.Diff
				t.Note = diff.Note
			}
		}
	}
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

// canDiff sets the host of a scope, and reports whether the caller may read files of its machine.
func canDiff(c *call, r state.Reader, at *scope, host string) bool {
	h, err := lookup.HostByName(r, at.org.ID, at.env.ID, host)
	at.host = h
	return err == nil && c.srv.cfg.Agents != nil && at.grants.role(at.env.ID, h.ID).May(auth.ReadSecret)
}
