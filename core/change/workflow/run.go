package workflow

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Run runs a workflow now as its schedule would, but with the permissions of actor. It records the run in w, which it
// stores. Fields that are set in waves override the workflow's. It returns the rollout, or nil if there is none, and in
// a dry run the plan. It can return a Forbidden, Conflict or Invalid error.
func Run(
	tx *state.Tx, w *model.WorkflowRow, actor model.Actor, waves model.Waves, world rollout.World,
) (*model.RolloutRow, model.Plan, error) {
	ro, planned, err := start(tx, w, actor, waves, world)

	// Something that the workflow refers to is missing. A client would read NotFound as a missing workflow.
	if model.CodeOf(err) == model.NotFound {
		err = model.Errorf(model.Conflict, "workflow %q: %s", w.Name, err)
	}

	if err != nil {
		return nil, planned, err
	}

	// This run counts as a single run that is already due, or the scheduler would repeat it.
	if w.Schedule.Cron == "" && w.Schedule.IsDue(tx.Now()) {
		w.Schedule.Next = time.Time{}
	}

	result, reason := resultOf(w)
	if err := record(tx, w, result, reason); err != nil {
		return ro, planned, err
	}

	return ro, planned, state.Put(tx, w)
}

// start starts a run for a workflow's schedule, and records the run's ID in w, which the caller stores.
func start(
	tx *state.Tx, w *model.WorkflowRow, actor model.Actor, waves model.Waves, world rollout.World,
) (ro *model.RolloutRow, planned model.Plan, err error) {
	// An approval must cover only this work, and must not come from whoever last edited the schedule.
	gate.Declare(tx, nil, []any{w.Action, w.TargetID})
	gate.WrittenBy(tx, w.Schedule.Editors...)
	if err := checkEnded(tx.Before(), w); err != nil {
		return nil, planned, err
	}

	var staged *model.StagedRunRow
	switch target := Target(tx, w); {
	case target.Kind == model.WithAction:
		ro, err = runAction(tx, w, actor, waves, world)
	case target.Kind == model.WithSteps:
		ro, planned, err = runSteps(tx, rollout.RunRequest{Workflow: target, Author: actor, Waves: waves}, world)
	case waves != model.Waves{}:
		err = rollout.ErrStagedWaves()
	default:
		staged, planned, err = world.StartStages(tx, rollout.StagedRequest{Workflow: target, Author: actor, Scheduled: true})
	}

	w.Schedule.Rollout = cmp.Or(ro, &model.RolloutRow{}).ID
	w.Schedule.StagedRun = cmp.Or(staged, &model.StagedRunRow{}).ID
	return ro, planned, err
}

// Target returns the workflow that the action of w runs, or else w itself.
func Target(r state.Reader, w *model.WorkflowRow) *model.WorkflowRow {
	if target, ok := state.Get[model.WorkflowRow](r, w.TargetID); ok {
		return target
	}

	return w
}

// checkEnded returns a Conflict error if a schedule's last run of steps or stages is still open, so that a new run
// cannot bypass whatever stopped that one.
func checkEnded(r state.Reader, w *model.WorkflowRow) error {
	current := rollout.StateOf(r, w.OrgID, w.Schedule.Rollout)
	if runState, open := rollout.StagedStateOf(r, w.OrgID, w.Schedule.StagedRun); open {
		current = runState
	}

	if w.ActsOnOneHost() || !current.Open() {
		return nil
	}

	return model.Errorf(model.Conflict,
		"its last run is still %s: let it end, or retry or cancel it with muster rollout, using the ID %s",
		current, w.Schedule.LastRunID())
}

// runSteps starts a scheduled run of steps. It returns no rollout if the selector matches no host, which is normal for
// a selector such as state:drifted.
func runSteps(tx *state.Tx, req rollout.RunRequest, world rollout.World) (*model.RolloutRow, model.Plan, error) {
	hosts, err := world.HostsOf(tx.Untracked(), req.Workflow, req.Author)
	if err != nil || (len(hosts) == 0 && req.Workflow.Selector != "") {
		return nil, model.Plan{}, err
	}

	req.Scheduled = true
	return world.StartRun(tx, req)
}
