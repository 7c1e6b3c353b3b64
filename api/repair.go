package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// startRepairs makes an apply or a promotion also repair the hosts that don't match the desired state. Call it after
// the request's own rollout has begun.
func startRepairs(c *call, tx *state.Tx, at scope, req rollout.RepairRequest) error {
	// An emergency must not take other work past the gates.
	if c.flag("no_repair", false) || c.query.Has(spec.ParamEmergency) {
		return nil
	}

	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return err
	}

	// A reviewer must see the same plan as the author.
	waves.Author = c.caller.asActor()
	if stored := c.gates.stored; stored != nil {
		waves.Author = stored.Actor
	}

	req.Author = access.GrantsOf(tx.Before(), waves.Author, at.org.ID)
	req.Edits = c.rollout
	req.Canary = waves.Canary
	if c.query.Has(spec.ParamPlan) {
		req.Until = model.PlanTime(c.query.Get(spec.ParamPlan))
	}

	c.repairs = rollout.FindRepairs(c.rolloutViewer(tx.Untracked(), at), req)
	c.addWarnings(c.repairs.Warnings)
	started, err := c.repairs.Start(tx, waves)
	for _, ro := range started {
		c.alsoFollowed = append(c.alsoFollowed, ro.ID)
	}

	return err
}

// checkReturningReviewed returns Conflict if a request brings back some edits of a canceled or reverted revision, and
// is not bound to a plan that has named them.
func checkReturningReviewed(c *call, tx *state.Tx) error {
	returning := state.Notes[revision.Returning](tx)
	if len(returning) == 0 || tx.IsDryRun() || c.query.Has(spec.ParamPlan) {
		return nil
	}

	return model.Errorf(model.Conflict, "%s. Check that the bad edit is not among these, and then confirm the plan at "+
		"the terminal, pass its ID to --plan, or add --override %d", returning[0].Text, returning[0].Number,
	).Overridable(returning[0].Number)
}

// addReturning warns in the plan of a dry run of the undone edits that return.
func addReturning(tx *state.Tx, plan *model.Plan) {
	for _, returning := range state.Notes[revision.Returning](tx) {
		plan.Returning = append(plan.Returning, returning.Text)
	}
}
