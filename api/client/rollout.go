package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// Rollout tracks the rollouts that a client's requests have started or continued in one organization. Any node can
// report their outcome, so tracking survives the loss of a node.
type Rollout struct {
	c *Client

	mu  sync.Mutex
	org string
	ids []string
}

// TrackRollout returns a client like c, and the tracker of all its writes.
func (c *Client) TrackRollout() (*Client, *Rollout) {
	out := *c
	out.rollout = &Rollout{c: c}
	return &out, out.rollout
}

// Add starts tracking existing rollouts by their IDs. It does nothing if f is nil.
func (f *Rollout) Add(org string, ids ...string) {
	if f == nil || org == "" {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range ids {
		if !slices.Contains(f.ids, id) {
			f.org = org
			f.ids = append(f.ids, id)
		}
	}
}

// HasChanges reports whether a write has caused changes of hosts.
func (f *Rollout) HasChanges() bool {
	_, ids := f.Current()
	return len(ids) > 0
}

// Current returns the organization and the IDs of the tracked rollouts.
func (f *Rollout) Current() (org string, ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.org, slices.Clone(f.ids)
}

// Wait polls the outcome of the tracked rollouts at an interval until it is no longer running, and returns it. It keeps
// polling while the cluster is unreachable or has no leader. If ctx ends, the error is the context's cause.
func (f *Rollout) Wait(ctx context.Context, interval time.Duration) (model.Outcome, error) {
	org, ids := f.Current()
	if len(ids) == 0 {
		return model.Outcome{State: model.OutcomeSucceeded}, nil
	}

	for {
		outcome, err := f.c.GetOutcome(ctx, org, InScope(model.OutcomeScope{Rollouts: ids}))
		isPermanent := err != nil && ctx.Err() == nil && !isTemporary(err)
		if isPermanent || (err == nil && outcome.State != model.OutcomeRunning) {
			return outcome, err
		}

		if !sleep.For(ctx, interval) {
			return outcome, context.Cause(ctx)
		}
	}
}

// InScope sets all the query parameters of GetOutcome, including the ones that can be repeated.
func InScope(scope model.OutcomeScope) Option {
	return func(r *request) {
		for name, values := range map[string][]string{
			"rollout":     scope.Rollouts,
			"site":        {scope.Site},
			"only":        scope.Only,
			"machine":     scope.Machines,
			"environment": {scope.Environment},
			"of":          {scope.Of},
			"q":           {scope.Selector},
		} {
			if len(values) > 0 && values[0] != "" {
				r.op.Query[name] = values
			}
		}

		if !scope.DriftBefore.IsZero() {
			r.op.Query.Set("drift_before", scope.DriftBefore.UTC().Format(time.RFC3339Nano))
		}
	}
}
