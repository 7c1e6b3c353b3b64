package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

// awaitsSuccessor reports whether a step releases a resource that may still be put back. Until the order ends, its
// expectation is kept and its outcome is not reported.
func (s step) awaitsSuccessor() bool { return s.Verb == wire.VerbRelease && s.Successor != "" }

// finalSteps returns how many of the first steps have an outcome that cannot change any more.
func (ex *execution) finalSteps() int {
	if ex.trial != nil {
		return 0
	}

	if first := slices.IndexFunc(ex.steps, step.awaitsSuccessor); first >= 0 {
		return first
	}

	return ex.order.Steps()
}

// markPutBack replaces the results of the releases whose successor has not succeeded. It returns the steps that have
// changed the machine.
func (ex *execution) markPutBack() (changed []step) {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	unfinished := map[string]bool{}
	cause := "the change was canceled"
	for i, s := range slices.Backward(ex.steps) {
		r := &ex.results[i]
		if s.Verb == wire.VerbApply && r.Status != wire.StatusOK {
			unfinished[s.Collection+"/"+s.Resource] = true
			if r.Status != wire.StatusSkipped {
				cause = s.Description + ": " + r.Error
			}
		}

		if !s.awaitsSuccessor() || r.Status != wire.StatusOK || !unfinished[s.Successor] ||
			ex.a.store.want(s.Collection, s.Resource) == nil {
			continue
		}

		if r.Changed {
			changed = append(changed, s)
		}

		*r = wire.StepResult{Step: i, Status: wire.StatusUndone, Error: "put back, since what replaces it failed: " + cause}
	}

	return changed
}

// putBack applies the resources of releases as they were described before, in the given order. It may be repeated after
// a crash.
func (ex *execution) putBack(ctx context.Context, releases []step) {
	if len(releases) == 0 {
		return
	}

	failures := map[int]error{}
	for _, s := range releases {
		want := ex.a.store.want(s.Collection, s.Resource)
		err := ex.callLocked(ctx, s, func(call caller) error {
			_, err := call.apply(ctx, s.Resource, want)
			if err == nil && s.Action == wire.ActionStop && wantsRunning(want) { // the description may not say that it ran
				_, err = call.apply(ctx, s.Resource, json.RawMessage(`{"running":true}`))
			}

			return err
		})
		if err != nil {
			failures[s.num] = fmt.Errorf("it was removed, what replaces it failed, and it could not be put back: %w", err)
		}
	}

	for _, s := range ex.steps[releases[len(releases)-1].num:] {
		if s.Verb != wire.VerbApply || ex.results[s.num].Status != wire.StatusOK {
			continue
		}

		_ = ex.callLocked(ctx, s, func(call caller) error { // the watch reports a check that fails
			if d, err := call.check(ctx, s.Resource, s.Want); err == nil && !d.Empty() && d.Settle == 0 {
				failures[s.num] = fmt.Errorf("it was applied, but what it replaces was put back: %s",
					ex.results[releases[0].num].Error)
			}

			return nil
		})
	}

	ex.mu.Lock()
	defer ex.mu.Unlock()
	for num, err := range failures {
		fail(&ex.results[num], err)
	}
}

// repairSuccessors applies the earlier entries of a release's collection again, if the release has changed them. Two
// names may be one thing on the machine, as when the entry of a plugin is renamed.
func (ex *execution) repairSuccessors(ctx context.Context, call caller, release step) error {
	if !release.Dropped || !collection.Has(release.Collection) || path.IsAbs(release.Resource) {
		return nil
	}

	for _, s := range ex.steps[:release.num] {
		if s.Collection != release.Collection || s.Verb != wire.VerbApply {
			continue
		}

		if d, err := call.check(ctx, s.Resource, s.Want); err != nil || d.Empty() { // the watch reports a check that fails
			continue
		}

		ex.guard(ctx, func(ctx context.Context) { ex.owned.RecordAgain(ctx, s.num) })
		err := ex.a.ledger.Sync()
		if err == nil {
			_, err = call.apply(ctx, s.Resource, s.Want)
		}

		if err != nil {
			return fmt.Errorf("%s went with it, and could not be applied again: %w", s.Resource, err)
		}
	}

	return nil
}

// callLocked calls f with the collection of a step, while no check reads its resource.
func (ex *execution) callLocked(ctx context.Context, s step, f func(call caller) error) error {
	c, err := ex.a.collection(s.Collection)
	if err != nil {
		return err
	}

	unlock, err := ex.a.locks.lock(context.WithoutCancel(ctx), journal.Key(s.Collection, s.Resource))
	if err != nil {
		return err
	}
	defer unlock()
	return f(caller{log: ex.a.log, c: c, limit: ex.a.stepTimeout})
}

// endReleases stops watching the resources that were released for good.
func (ex *execution) endReleases(ctx context.Context) error {
	for i, s := range ex.steps {
		if s.awaitsSuccessor() && ex.results[i].Status == wire.StatusOK {
			if err := ex.a.updateWatch(ctx, s, wire.StatusOK); err != nil {
				return err
			}
		}
	}

	return nil
}
