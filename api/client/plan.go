package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"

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

// Reviewer decides whether a mutating request may be sent. It can call try to get the request's plan from a dry run.
// That plan is nil if the request changes nothing. If the Reviewer returns the ID of a plan, the request takes effect
// only if the plan still holds. If it returns an error, the request is not sent.
type Reviewer func(op Op, try func() (*model.Plan, error)) (planID string, err error)

// Reviewed returns a copy of c that passes each mutating request to review first. Stream is not reviewed.
func (c *Client) Reviewed(review Reviewer) *Client {
	out := *c
	out.review = review
	return &out
}

// reviewed passes a mutating request to the client's Reviewer, and returns it bound to the plan that was accepted.
func (c *Client) reviewed(ctx context.Context, op Op, body []byte, contentType string) (Op, error) {
	route, ok := routes()[routeKey{op.Name, op.Level}]
	if c.review == nil || !ok || route.Method == spec.GET {
		return op, nil
	}

	planID, err := c.review(op, func() (*model.Plan, error) {
		_, err := c.DryRun().send(ctx, op, body, contentType)
		if tried, ok := errors.AsType[*PlanError](err); ok {
			return &tried.Plan, nil
		}

		return nil, err
	})
	if err != nil || planID == "" {
		return op, err
	}

	query := url.Values{}
	maps.Copy(query, op.Query)
	query.Set(spec.ParamPlan, planID)
	op.Query = query
	return op, nil
}
