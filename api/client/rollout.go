package client

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// Rollout tracks the host changes that a client's requests caused. Any node can report their progress, so tracking
// survives the loss of a node.
type Rollout struct {
	c *Client

	mu     sync.Mutex
	writes []trackedWrite
	// successors maps the ID of each replaced rollout that Progress has followed to the ID of the one that replaced it.
	successors map[string]string

	succeeded sync.Map // the final model.RolloutProgress of each write, which is not asked for again
}

// trackedWrite identifies the changes that one write caused.
type trackedWrite struct {
	org, id string
}

// TrackRollout returns a client like c, and the rollout of all its writes.
func (c *Client) TrackRollout() (*Client, *Rollout) {
	out := *c
	rollout := &Rollout{c: c, successors: map[string]string{}}
	out.rollout = rollout
	return &out, rollout
}

// Add starts tracking an existing rollout by its ID.
func (f *Rollout) Add(org, id string) { f.track(org, id) }

// HasChanges reports whether a write has caused changes of hosts.
func (f *Rollout) HasChanges() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.writes) > 0
}

// Last returns the ID of the rollout that was tracked last, or "".
func (f *Rollout) Last() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.writes) == 0 {
		return ""
	}

	return f.writes[len(f.writes)-1].id
}

// Current returns the organization and the IDs of the rollouts that deliver the tracked writes. A rollout that Progress
// has found to be replaced is represented by its successor.
func (f *Rollout) Current() (org string, ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, write := range f.writes {
		id := write.id
		for f.successors[id] != "" {
			id = f.successors[id]
		}

		org = write.org
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}

	return org, ids
}

// Successors returns the replaced rollouts that Progress has followed so far. It maps the ID of each to the ID of the
// rollout that replaced it.
func (f *Rollout) Successors() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.successors)
}

// track adds the rollout that a response named. It does nothing if f is nil or the response named none.
func (f *Rollout) track(org, id string) {
	if f == nil || id == "" || org == "" {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if p := (trackedWrite{org, id}); !slices.Contains(f.writes, p) {
		f.writes = append(f.writes, p)
	}
}

// Progress adds up the progress of all tracked rollouts, where open hidden hosts count as one. The result's
// Rollout field describes a rollout that has stopped, if there is one, and otherwise the first that has not succeeded.
// A rollout that a later write has joined counts as the rollout that replaced it. If that one succeeds
// but has overwritten values of the write, the state is "replaced", and the reason names the later revision. Blocked is
// set if all unfinished rollouts are blocked. Progress returns the same errors as Client.Call.
func (f *Rollout) Progress(ctx context.Context) (model.RolloutProgress, error) {
	f.mu.Lock()
	writes := slices.Clone(f.writes)
	f.mu.Unlock()
	total := model.RolloutProgress{Failures: []model.RolloutFailure{}}
	counted := map[string]bool{}
	overwritten := ""
	for _, write := range writes {
		progress, reason, err := f.followReplacements(ctx, write)
		overwritten = cmp.Or(overwritten, reason)
		if model.CodeOf(err) == model.NotFound {
			// NotFound is only harmless if the organization still exists. If it was renamed, the outcome is unknown.
			if _, err = f.c.GetOrganization(ctx, write.org, WithObfuscate(true)); err == nil {
				continue // the changes were deleted, or concern hosts that the caller may not read
			}
		}

		if err != nil {
			return total, err
		}

		// Several writes may have joined the same rollout.
		if counted[progress.ID] && progress.ID != "" {
			continue
		}

		counted[progress.ID] = true
		addProgress(&total, progress)
	}

	if overwritten != "" && total.State == model.RolloutSucceeded {
		total.State = model.RolloutReplaced
		total.Reason = overwritten
	}

	return total, nil
}

// addProgress adds the progress of one rollout to total.
func addProgress(total *model.RolloutProgress, progress model.RolloutProgress) {
	if progress.Hidden.Open() && progress.Pending == 0 {
		progress.Pending = 1
		progress.Blocked = progress.Hidden == model.RolloutPending
	}

	if total.Hidden != model.RolloutFailed && progress.Hidden != model.RolloutSucceeded {
		total.Hidden = cmp.Or(progress.Hidden, total.Hidden)
	}

	if progress.Pending > 0 {
		total.Blocked = progress.Blocked && (total.Blocked || total.Pending == 0)
	}

	if total.State == "" || total.State == model.RolloutSucceeded || progress.State == model.RolloutStopped {
		total.Rollout = progress.Rollout
	}

	total.Processed += progress.Processed
	total.Failed += progress.Failed
	total.Pending += progress.Pending
	total.Failures = append(total.Failures, progress.Failures...)
	total.Waiting = append(total.Waiting, progress.Waiting...)
	total.Conflicts = append(total.Conflicts, progress.Conflicts...)
	total.Missed = append(total.Missed, progress.Missed...)
}

// followReplacements returns the progress of the rollout that now delivers a write. If a later write has joined the
// write's own rollout, that is the rollout that replaced it. overwritten says which later revision has overwritten
// values of the write, and is empty if none has.
func (f *Rollout) followReplacements(
	ctx context.Context, write trackedWrite,
) (progress model.RolloutProgress, overwritten string, err error) {
	progress, err = f.progressOf(ctx, write)
	if progress.State == model.RolloutReplaced {
		overwritten = progress.Reason
	}

	for err == nil && progress.State == model.RolloutReplaced && progress.ReplacedBy != "" {
		f.mu.Lock()
		f.successors[write.id] = progress.ReplacedBy
		f.mu.Unlock()

		write.id = progress.ReplacedBy
		next, err := f.progressOf(ctx, write)
		if model.CodeOf(err) == model.NotFound {
			break // the caller may not see the new rollout, so the outcome is unknown
		}

		if err != nil {
			return next, "", err
		}

		progress = next
	}

	return progress, overwritten, err
}

func (f *Rollout) progressOf(ctx context.Context, p trackedWrite) (progress model.RolloutProgress, err error) {
	if known, ok := f.succeeded.Load(p); ok {
		return known.(model.RolloutProgress), nil
	}

	progress, err = f.c.GetRollout(ctx, p.org, p.id)
	if err == nil && progress.State == model.RolloutSucceeded && progress.Hidden == "" {
		f.succeeded.Store(p, progress)
	}

	return progress, err
}

// Wait polls Progress at the given interval until no host is pending or a rollout stops, and returns the last progress.
// If report is not nil, it is called after each successful poll. Wait keeps polling while the cluster is unreachable or
// has no leader. If ctx ends, the error is the context's cause.
func (f *Rollout) Wait(
	ctx context.Context, interval time.Duration, report func(model.RolloutProgress),
) (last model.RolloutProgress, err error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		progress, err := f.Progress(ctx)
		switch {
		case err == nil:
			last = progress
			if report != nil {
				report(progress)
			}

			isFinished := progress.Pending == 0 && progress.State != model.RolloutRunning
			if isFinished || progress.State == model.RolloutStopped {
				return progress, nil
			}
		case ctx.Err() == nil && !isTemporary(err):
			return last, err
		}

		select {
		case <-ctx.Done():
			return last, context.Cause(ctx)
		case <-tick.C:
		}
	}
}
