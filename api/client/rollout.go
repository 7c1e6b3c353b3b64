package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// Rollout tracks the changes of hosts that writes caused. It can ask any node, so it survives the loss of one.
type Rollout struct {
	c *Client

	mu    sync.Mutex
	plans []plan

	succeeded sync.Map // the final model.PlanProgress by plan, which is not asked for again
}

// plan identifies the changes that one write caused.
type plan struct {
	org, token string
	inWaves    bool
}

// TrackRollout returns a client like c, and the rollout of all its writes.
func (c *Client) TrackRollout() (*Client, *Rollout) {
	out, rollout := *c, &Rollout{c: c}
	out.rollout = rollout
	return &out, rollout
}

// Add tracks the rollout with an id, too.
func (f *Rollout) Add(org, id string) { f.note(org, id, false) }

// InWaves returns the ids of the writes that reach their hosts in waves.
func (f *Rollout) InWaves() (ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.plans {
		if p.inWaves {
			ids = append(ids, p.token)
		}
	}
	return ids
}

// note adds the changes that the answer to a write names.
func (f *Rollout) note(org, token string, inWaves bool) {
	if f == nil || token == "" || org == "" {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := (plan{org, token, inWaves}); !slices.Contains(f.plans, p) {
		f.plans = append(f.plans, p)
	}
}

// Progress counts the hosts that the caller may read by state. Of several writes it describes one that has stopped, or else the first that
// has not succeeded. It returns the errors of Call.
func (f *Rollout) Progress(ctx context.Context) (model.PlanProgress, error) {
	f.mu.Lock()
	plans := slices.Clone(f.plans)
	f.mu.Unlock()
	all := model.PlanProgress{Failures: []model.PlanFailure{}}
	for _, p := range plans {
		one, err := f.progressOf(ctx, p)
		if model.CodeOf(err) == model.NotFound {
			continue // the changes were deleted, or concern hosts that the caller may not read
		}
		if err != nil {
			return all, err
		}
		if all.State == "" || all.State == model.RolloutSucceeded || one.State == model.RolloutStopped {
			all.Rollout = one.Rollout
		}
		all.Processed, all.Failed, all.Pending = all.Processed+one.Processed, all.Failed+one.Failed, all.Pending+one.Pending
		all.Failures, all.Waiting = append(all.Failures, one.Failures...), append(all.Waiting, one.Waiting...)
	}
	return all, nil
}

func (f *Rollout) progressOf(ctx context.Context, p plan) (progress model.PlanProgress, err error) {
	if known, ok := f.succeeded.Load(p); ok {
		return known.(model.PlanProgress), nil
	}
	err = f.c.Call(ctx, Op{Name: "plans.show", Params: map[string]string{"org": p.org, "plan": p.token}}, &progress)
	if err == nil && progress.State == model.RolloutSucceeded {
		f.succeeded.Store(p, progress)
	}
	return progress, err
}

// Wait asks for the progress each interval until no host is pending or a rollout stops, and returns the last progress. report, unless nil, is
// called with each progress. While no node answers or leads, Wait tries again. If ctx ends, the error is its cause.
func (f *Rollout) Wait(ctx context.Context, interval time.Duration, report func(model.PlanProgress)) (last model.PlanProgress, err error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		now, err := f.Progress(ctx)
		switch {
		case err == nil:
			if last = now; report != nil {
				report(now)
			}
			if now.Pending == 0 || now.State == model.RolloutStopped {
				return now, nil
			}
		case ctx.Err() == nil && !IsUnreachable(err) && model.CodeOf(err) != model.Unavailable && model.CodeOf(err) != model.Unknown:
			return last, err
		}
		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-tick.C:
		}
	}
}
