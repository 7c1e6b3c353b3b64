package client

import (
	"encoding/json"
	"fmt"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// PlanError is returned by a successful dry run. Nothing was changed, and Plan describes what the request would do.
type PlanError struct {
	Plan model.Plan
	Raw  json.RawMessage // the plan as JSON
}

// Error says that nothing was done.
func (e *PlanError) Error() string {
	return fmt.Sprintf("nothing was done: it was only tried; %d hosts would get changes", e.Plan.Count)
}

// sendsPlan reports whether the requests for a route have Config.Plan.
func (c *Client) sendsPlan(route spec.Route) bool {
	return c.cfg.Plan != "" && (route.Method != spec.GET || route.Writes)
}

// UsedPlan reports whether a write with Config.Plan has succeeded.
func (c *Client) UsedPlan() bool { return c.planUsed.Load() }

// planError returns the *PlanError for a response with a plan. It returns nil for other responses, since requests that
// change nothing have no plan.
func (c *Client) planError(body []byte) error {
	e := PlanError{Raw: body}
	if !c.cfg.DryRun || json.Unmarshal(body, &e.Plan) != nil || !e.Plan.DryRun {
		return nil //nolint:nilerr // a body that doesn't decode as a plan is an ordinary response
	}

	return &e
}
