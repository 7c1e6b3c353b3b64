package api

import (
	"errors"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// startScheduled runs a workflow as its schedule would, but with the caller's permissions and the waves in the query.
// It returns the updated row.
func startScheduled(c *call, tx *state.Tx, at scope, w *model.WorkflowRow) (*model.WorkflowRow, error) {
	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	// Steps and stages may plan changes for many hosts, so wait for the organization's share of the CPU.
	if !w.ActsOnOneHost() {
		state.Admit(tx, at.org.ID)
	}

	w = new(*w)
	c.rollout, c.selection, err = workflow.Run(tx, w, c.caller.asActor(), waves, c.rolloutServices())
	return w, err
}

// startSteps completes req with the caller, the host in the path and the waves in the query, and starts the run
// as the request's rollout.
func startSteps(c *call, tx *state.Tx, at scope, req rollout.RunRequest) (err error) {
	req.Author = c.caller.asActor()
	if req.Waves, err = parseWaves(c, tx.Before(), at); err != nil {
		return err
	}

	if at.host != nil {
		req.Hosts = []*model.HostRow{at.host}
	}

	state.Admit(tx, at.org.ID)
	if c.rollout, c.selection, err = c.rolloutServices().StartRun(tx, req); err != nil {
		return err
	}

	c.summarizeRollout(c.rollout.Title)
	return nil
}

// controlRun applies a verb to the run of a workflow, and makes the result the request's rollout.
func controlRun(c *call, tx *state.Tx, at scope, run *model.RolloutRow, verb string) (err error) {
	if !c.rolloutViewer(tx.Before(), at).May(run, verb) {
		return errForbidden()
	}

	if c.rollout, err = rollout.ControlRun(tx, run, verb); err != nil {
		return err
	}

	// A run can be bound to the plan of a reviewed dry run, and halts if a host would now receive something else. The
	// caller can resume it by accepting a new plan. An earlier approval does not cover that plan, so the hosts that differ
	// may need approval again.
	if err := declareNewPlan(c, tx, run); err != nil {
		return err
	}

	// When a dry run resumes a halted run that is bound to a reviewed plan, show what the remaining hosts would receive.
	// The caller can then accept that by the new plan's id.
	if tx.IsDryRun() && run.Plan != "" && run.Halt != "" && c.rollout.Halt == "" {
		c.selection, err = c.rolloutServices().PreviewRest(tx, *run, at.mayRead)
	}

	return err
}

// startStages starts a staged run with the caller's permissions.
func startStages(c *call, tx *state.Tx, at scope, w *model.WorkflowRow) (*model.StagedRunRow, error) {
	if waves, err := parseWaves(c, tx.Before(), at); err != nil || waves != (model.Waves{}) {
		return nil, rollout.ErrStagedWaves()
	}

	state.Admit(tx, at.org.ID)
	req := rollout.StagedRequest{Workflow: w, Author: c.caller.asActor()}
	run, found, err := c.rolloutServices().StartStages(tx, req)
	if err != nil {
		return nil, err
	}

	c.selection = found
	c.summary = "run " + run.ID + " of workflow " + w.Name
	return run, nil
}

// controlStagedRun applies a verb to a staged run, and returns the updated run.
func controlStagedRun(
	c *call, tx *state.Tx, at scope, run *model.StagedRunRow, verb string,
) (*model.StagedRunRow, error) {
	if !c.rolloutViewer(tx.Before(), at).MayControlStages(run, verb) {
		return nil, errForbidden()
	}

	run, err := rollout.ControlStages(tx, run, verb)
	if err != nil {
		return nil, err
	}

	// The run continues. If this request needs an approval, the approver must see the remaining steps.
	if verb != rollout.VerbPause && verb != rollout.VerbCancel {
		c.gates.continued = run
	}

	return run, nil
}

// triggeredRuns holds the workflow runs that a transaction has started by changing settings.
type triggeredRuns struct {
	runs       []*model.RolloutRow
	operations []model.PlanOperations // only in a dry run
}

// triggerRuns starts the workflows that are triggered by the settings which a transaction has changed. If one
// cannot run, the whole request fails. It must be called after beginRollout.
func triggerRuns(c *call, tx *state.Tx, at scope) (err error) {
	if at.org == nil || c.partOfSite || !c.flag(spec.ParamTriggerWorkflows, true) {
		return nil
	}

	runs, err := c.rolloutServices().Trigger(tx, at.org.ID, c.rollout, c.caller.asActor())
	if err != nil {
		refused, ok := errors.AsType[*model.Error](withHostNames(tx, at, err))
		if !ok || len(refused.Messages) == 0 {
			return err
		}

		const why = "the setting triggers a workflow that cannot run, " +
			"so nothing was done (" + spec.ParamTriggerWorkflows + "=false leaves it out): "
		return &model.Error{
			Code:     refused.Code,
			Messages: append([]string{why + refused.Messages[0]}, refused.Messages[1:]...),
		}
	}

	c.triggered = triggeredRuns{runs, rollout.TriggeredOperations(tx)}
	return nil
}

// triggerWarnings names the runs that a write has triggered.
func triggerWarnings(c *call, dryRun bool) (all []string) {
	for _, ro := range c.triggered.runs {
		if dryRun {
			all = append(all, "this would start workflow "+ro.Workflow.Name)
		} else {
			all = append(all, "this starts workflow "+ro.Workflow.Name+": see muster rollout show "+ro.ID)
		}
	}

	return all
}
