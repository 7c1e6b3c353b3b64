package api

import (
	"context"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/jobs"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func jobEndpoints() map[string]endpoint {
	all := objects[model.JobRow, model.Job, *model.JobRow]{
		read:    model.PermView,
		change:  model.PermOperate,
		secrets: noSecrets,
		doc: func(_ *call, r state.Reader, _ scope, row *model.JobRow) model.Job {
			doc := jobs.Doc(r, row)
			doc.OwnerMark = model.OwnerMark{Owner: account.ActorName(r, row.Actor), OwnerProblem: access.JobReason(r, row)}
			return doc
		},
		create: func(c *call, tx *state.Tx, at scope, doc model.Job) (*model.JobRow, error) {
			j, err := jobs.Create(tx, at.org.ID, doc, c.caller.asActor())
			return checkedJob(c, tx, j, err)
		},
		update: func(c *call, tx *state.Tx, at scope, _ string) (*model.JobRow, error) {
			j, err := jobs.Update(tx, at.org.ID, c.params["job"], c.body, c.caller.asActor())
			return checkedJob(c, tx, j, err)
		},
		remove: jobs.Delete,
	}.endpoints()

	all["jobs.run"] = endpoint{need: model.PermOperate, secrets: noSecrets, ownWait: true, newSteps: jobRunSteps}
	all["schedule.show"] = endpoint{need: model.PermView, secrets: noSecrets, run: showSchedule}
	return all
}

// checkedJob returns a job that was just written, or an error if the caller could not run it now.
func checkedJob(c *call, tx *state.Tx, j *model.JobRow, err error) (*model.JobRow, error) {
	if err != nil {
		return nil, err
	}

	return j, jobs.Check(tx, j, jobWorld(c))
}

// showSchedule returns the next five times at which a workflow with the query's schedule would run.
func showSchedule(c *call, view *state.View, _ scope) (any, error) {
	times, err := jobs.NextRuns(c.query.Get("schedule"), c.query.Get("at"), view.Now(), 5)
	if err != nil {
		return nil, err
	}

	runs := []string{}
	for _, t := range times {
		runs = append(runs, model.FormatTime(t))
	}

	return spec.Schedule{Runs: runs}, nil
}

// jobRun is a request that runs a job now. Its transaction records what the job started, so that the response can wait
// for it. That is a rollout on a selection of hosts, a run of a pipeline, or changes on one host.
type jobRun struct {
	job     *model.JobRow // as it is after the run has started
	hostID  string        // the job's single target, if it has one
	skipped bool          // the selector of the job's orchestration matched no host
}

func jobRunSteps() steps {
	run := &jobRun{}
	return steps{write: run.start, after: run.await}
}

// start runs the job in the path with the caller's permissions. A job is a stored task that acts on one host, or by
// starting an orchestration or a pipeline. start only queues that work, and
// records in j what await needs in order to wait for it after the commit.
func (j *jobRun) start(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := jobs.ByName(tx, at.org.ID, c.params["job"])
	if err != nil {
		return nil, err
	}

	// The transaction may be repeated, so discard the host from an earlier run. Only a job for a single host has a target.
	j.hostID = ""
	if h := jobs.Target(tx, row); h != nil {
		j.hostID = h.ID
	}

	if j.job, err = startJob(c, tx, at, row); err != nil {
		return nil, err
	}

	j.skipped = c.rollout == nil && model.JobAction(row.Document.Action) == model.JobRunOrchestration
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

	hasWork := selectionRollout != nil || j.job.StagedRun != "" || j.hostID != ""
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

	if j.job.StagedRun != "" {
		current, _ := rollout.StagedStateOf(view, j.job.OrgID, j.job.StagedRun)
		return spec.JobResult{Done: true, Result: current}, current != model.RolloutRunning
	}

	return spec.JobResult{Done: true}, !jobs.Busy(view, j.hostID)
}
