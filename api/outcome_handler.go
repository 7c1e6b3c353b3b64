package api

import (
	changeoutcome "github.com/muster-hq/muster/core/change/outcome"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// showOutcome returns whether hosts have a change. Get checks the permissions, which depend on the scope.
func showOutcome(c *call, r state.Reader, at scope) (any, error) {
	driftBefore, err := timeParameter(c, r, "drift_before")
	if err != nil {
		return nil, err
	}

	caller := changeoutcome.Caller{Viewer: c.rolloutViewer(r, at), Fleet: c.srv.cfg.Fleet, Access: c.fleetAccess(r, at)}
	return changeoutcome.Get(caller, model.OutcomeScope{
		Rollouts:    c.query["rollout"],
		Site:        c.query.Get("site"),
		Only:        c.query["only"],
		Machines:    c.query["machine"],
		Environment: c.query.Get("environment"),
		Of:          c.query.Get("of"),
		Selector:    c.query.Get("q"),
		DriftBefore: driftBefore,
	})
}
