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

	mu     sync.Mutex
	writes []trackedWrite

	succeeded sync.Map // the final model.RolloutProgress of each write, which is not asked for again
}

// trackedWrite identifies the changes that one write caused.
type trackedWrite struct {
	org, id string
	inWaves bool
}

// TrackRollout returns a client like c, and the rollout of all its writes.
func (c *Client) TrackRollout() (*Client, *Rollout) {
	out := *c
	rollout := &Rollout{c: c}
	out.rollout = rollout
	return &out, rollout
}

// Add tracks the rollout with an id, too.
func (f *Rollout) Add(org, id string) { f.note(org, id, false) }

// HasChanges reports whether a write has caused changes of hosts.
func (f *Rollout) HasChanges() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.writes) > 0
}

// InWaves returns the ids of the writes that reach their hosts in waves.
func (f *Rollout) InWaves() (ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.writes {
		if p.inWaves {
			ids = append(ids, p.id)
		}
	}

	return ids
}

// note adds the changes that the response to a write names.
func (f *Rollout) note(org, id string, inWaves bool) {
	if f == nil || id == "" || org == "" {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if p := (trackedWrite{org, id, inWaves}); !slices.Contains(f.writes, p) {
		f.writes = append(f.writes, p)
	}
}

// Progress counts the hosts that the caller may read by state. Of several writes it describes one that has stopped, or
// else the first that has not succeeded. It returns the errors of Call.
func (f *Rollout) Progress(ctx context.Context) (model.RolloutProgress, error) {
	f.mu.Lock()
	writes := slices.Clone(f.writes)
	f.mu.Unlock()
	all := model.RolloutProgress{Failures: []model.RolloutFailure{}}
	for _, p := range writes {
		one, err := f.progressOf(ctx, p)
		if model.CodeOf(err) == model.NotFound {
			// Else it was renamed, and the outcome is unknown.
			if _, err = f.c.GetOrganization(ctx, p.org, WithObfuscate(true)); err == nil {
				continue // the changes were deleted, or concern hosts that the caller may not read
			}
		}

		if err != nil {
			return all, err
		}

		if slices.ContainsFunc(writes, func(later trackedWrite) bool {
			return later.id == one.ReplacedBy
		}) && one.Pending == 0 {
			continue // the later write has its hosts
		}

		if all.State == "" || all.State == model.RolloutSucceeded || one.State == model.RolloutStopped {
			all.Rollout = one.Rollout
		}

		all.Processed = all.Processed + one.Processed
		all.Failed = all.Failed + one.Failed
		all.Pending = all.Pending + one.Pending
		all.Failures = append(all.Failures, one.Failures...)
		all.Waiting = append(all.Waiting, one.Waiting...)
	}

	return all, nil
}

func (f *Rollout) progressOf(ctx context.Context, p trackedWrite) (progress model.RolloutProgress, err error) {
	if known, ok := f.succeeded.Load(p); ok {
		return known.(model.RolloutProgress), nil
	}

	err = f.c.Call(ctx, Op{Name: "rollouts.show", Params: map[string]string{"org": p.org, "rollout": p.id}}, &progress)
	if err == nil && progress.State == model.RolloutSucceeded {
		f.succeeded.Store(p, progress)
	}

	return progress, err
}

// Wait asks for the progress each interval until no host is pending or a rollout stops, and returns the last progress.
// report, unless nil, is called with each progress. While no node responds or leads, Wait tries again. If ctx ends, the
// error is its cause.
func (f *Rollout) Wait(
	ctx context.Context, interval time.Duration, report func(model.RolloutProgress),
) (last model.RolloutProgress, err error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		now, err := f.Progress(ctx)
		switch {
		case err == nil:
			last = now
			if report != nil {
				report(now)
			}

			if now.Pending == 0 || now.State == model.RolloutStopped {
				return now, nil
			}
		case ctx.Err() == nil && !IsUnreachable(err) && model.CodeOf(err) != model.Unavailable &&
			model.CodeOf(err) != model.Unknown:
			return last, err
		}

		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-tick.C:
		}
	}
}
