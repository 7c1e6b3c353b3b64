package api

import (
	"context"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func jobEndpoints() map[string]endpoint {
	jobs := viewObjects(comodit.Jobs, model.WithAction,
		func(_ *call, r state.Reader, _ scope, w *model.WorkflowRow) spec.Job {
			doc := comodit.Job(r, w)
			doc.OwnerMark = scheduleOwner(r, w)
			return doc
		},
		func(c *call, tx *state.Tx, w *model.WorkflowRow, doc spec.Job) (*model.WorkflowRow, error) {
			return comodit.PutJob(tx, w, doc, workflowCaller(c))
		})
	jobs.remove = comodit.DeleteJob
	jobs.clone = nil

	all := jobs.endpoints()
	all["jobs.run"] = endpoint{need: model.PermOperate, secrets: noSecrets, ownWait: true, newSteps: jobRunSteps}
	return all
}

// jobRun is a request that runs a job now. Its transaction records what the job started, so that the response can wait
// for it. That is a rollout on a selection of hosts, a run of a pipeline, or changes on one host.
type jobRun struct {
	job     *model.WorkflowRow // as it is after the run has started
	hostID  string             // the job's single target, if it has one
	skipped bool               // the selector of the job's orchestration matched no host
}

func jobRunSteps() steps {
	run := &jobRun{}
	return steps{write: run.start, after: run.await}
}

// start runs the job in the path with the caller's permissions. A job is a stored task that acts on one host, or by
// starting an orchestration or a pipeline. start only queues that work, and
// records in j what await needs in order to wait for it after the commit.
func (j *jobRun) start(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := comodit.Jobs.Find(tx, at.org.ID, c.params["job"])
	if err != nil {
		return nil, err
	}

	if err := comodit.CheckAction(row); err != nil {
		return nil, err
	}

	// The transaction may be repeated, so discard the host from an earlier run. Only a job for a single host has a target.
	j.hostID = ""
	if h, err := workflow.HostOf(tx, row); err == nil {
		j.hostID = h.ID
	}

	if j.job, err = startScheduled(c, tx, at, row); err != nil {
		return nil, err
	}

	j.skipped = !row.ActsOnOneHost() && j.job.Schedule.LastRunID() == ""
	return spec.JobResult{Done: true}, nil
}

// await returns the response to a job that was started. With the query parameter wait (contract section 2.1), it first
// waits until the job's work is finished. It returns an Unknown error if the request times out or the server stops
// before that.
func (j *jobRun) await(c *call) (any, error) {
	// No host matched, so there is nothing to wait for.
	if j.skipped {
		return spec.JobResult{Done: true, Result: model.RolloutSkipped}, nil
	}

	// A rollout tracks the changes that a request causes on hosts, and has an Action if it acts on a selection of hosts. A
	// job on a single host can have a rollout too, but then the request waits for the host instead.
	var selectionRollout *model.RolloutRow
	if c.rollout != nil && c.rollout.Action != nil {
		selectionRollout = c.rollout
	}

	hasWork := selectionRollout != nil || j.job.Schedule.StagedRun != "" || j.hostID != ""
	if !c.flag("wait", false) || !hasWork {
		return spec.JobResult{Done: true}, nil
	}

	ctx, cancel := context.WithCancel(c.req.Context())
	defer cancel()

	defer c.srv.whenClientsMustLeave(cancel)()

	// Until this node has applied the commit, the job would look finished.
	if _, err := c.srv.cfg.Store.View(ctx); err != nil {
		return nil, err
	}

	// The watch set records the rows that result reads, and Wait returns when one of them changes.
	for {
		ws := state.NewWatchSet()
		if result, finished := j.result(c.srv.cfg.Store.Local().Watched(ws), selectionRollout); finished {
			return result, nil
		}

		if err := ws.Wait(ctx); err != nil {
			return nil, model.Errorf(model.Unknown,
				"the job was run, but its changes are not finished yet: see muster workflow history")
		}
	}
}

// result reports whether the job's work is finished, and returns the response for that case. selectionRollout is nil
// unless the job acts on a selection of hosts.
func (j *jobRun) result(view *state.View, selectionRollout *model.RolloutRow) (result spec.JobResult, finished bool) {
	if ro := selectionRollout; ro != nil {
		current := rollout.StateOf(view, ro.OrgID, ro.ID)
		return spec.JobResult{Done: true, Rollout: ro.ID, Result: current}, current != model.RolloutRunning
	}

	if j.job.Schedule.StagedRun != "" {
		current, _ := rollout.StagedStateOf(view, j.job.OrgID, j.job.Schedule.StagedRun)
		return spec.JobResult{Done: true, Result: current}, current != model.RolloutRunning
	}

	return spec.JobResult{Done: true}, !isHostBusy(view, j.hostID)
}

// isHostBusy reports whether a host has unfinished changes, or a driver is working on its machine.
func isHostBusy(r state.Reader, hostID string) bool {
	i, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return false
	}

	if w, ok := state.Get[model.MachineWork](r, i.ID); ok && w.Blocks() {
		return true
	}

	return state.Any[model.Change](r, model.OpenChangesOf(hostID))
}
