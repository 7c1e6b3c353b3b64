package jobs

import (
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// runProcedure starts the orchestration (a sequence of operations on hosts) or pipeline (a sequence of orchestrations
// and webhooks) that the job's input names. For an orchestration it returns the rollout, or nil if no host matches. For
// a pipeline it returns no rollout, and stores the ID of the pipeline's run in j. waves limits how many hosts change
// together, and must be zero for a pipeline.
//
// It returns a Conflict error while the job's previous run is still open, so that a new run cannot bypass whatever
// stopped that one.
func (w World) runProcedure(
	tx *state.Tx, j *model.JobRow, actor model.Actor, waves model.Waves,
) (*model.RolloutRow, model.Plan, error) {
	if err := checkEnded(tx.Before(), j); err != nil {
		return nil, model.Plan{}, err
	}

	orchestration, pipeline, err := procedureOf(tx, j)
	switch {
	case err != nil:
		return nil, model.Plan{}, err
	case orchestration != nil:
		// It is normal for a selector such as state:drifted to match nothing.
		hosts, err := w.Actions.HostsOf(tx.Untracked(), orchestration, actor)
		if err != nil || (len(hosts) == 0 && orchestration.Selector != "") {
			return nil, model.Plan{}, err
		}

		req := rollout.RunRequest{Orchestration: orchestration, Author: actor, Waves: waves, Scheduled: true}
		return w.Actions.StartRun(tx, req)
	case waves != model.Waves{}:
		return nil, model.Plan{}, rollout.ErrStagedWaves()
	}

	req := rollout.StagedRequest{Pipeline: pipeline, Author: actor, Scheduled: true}
	run, planned, err := w.Actions.StartStages(tx, req)
	if err == nil {
		j.StagedRun = run.ID
	}

	return nil, planned, err
}

// procedureOf returns either the orchestration or the pipeline that a job's input names. It can return a Conflict error
// or a NotFound error.
func procedureOf(r state.Reader, j *model.JobRow) (o *model.OrchestrationRow, p *model.PipelineRow, err error) {
	t, err := model.ParseJobInput(j.Document.Input)
	switch own := lookup.OrganizationName(r, j.OrgID); {
	case err != nil:
	case t.Organization != own:
		err = model.Errorf(model.Conflict, "input names organization %q: a job acts within its own, %q", t.Organization, own)
	case t.Orchestration != "":
		o, err = lookup.ByName[model.OrchestrationRow](r, j.OrgID, t.Orchestration)
	default:
		p, err = lookup.ByName[model.PipelineRow](r, j.OrgID, t.Pipeline)
	}

	return o, p, err
}

// checkProcedure returns an Invalid error if the orchestration or pipeline of a job does not exist, and a Forbidden
// error if its actor may not run it. Matching hosts may not exist yet, so other errors are left to each run.
func (w World) checkProcedure(tx *state.Tx, j *model.JobRow) error {
	o, p, err := procedureOf(tx, j)
	if err != nil {
		return model.Errorf(model.Invalid, "input: %s", err.Error())
	}

	if err := w.Actions.MayRun(tx.Untracked(), o, p, j.Actor); model.CodeOf(err) == model.Forbidden {
		return err
	}

	return nil
}

// checkEnded returns a Conflict error if the job's last run is still open.
func checkEnded(r state.Reader, j *model.JobRow) error {
	id := j.Rollout
	current := rollout.StateOf(r, j.OrgID, id)
	if runState, open := rollout.StagedStateOf(r, j.OrgID, j.StagedRun); open {
		id = j.StagedRun
		current = runState
	}

	if !current.Open() {
		return nil
	}

	return model.Errorf(model.Conflict,
		"its last run is still %s: let it end, or retry or cancel it with muster rollout, using the ID %s", current, id)
}
