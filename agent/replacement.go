package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// awaitsSuccessor reports whether a step releases a resource to make room for a replacement, its successor. If the
// successor fails, the resource is applied again. So until the order ends, its expectation is kept and the step's
// outcome is not reported.
func (s step) awaitsSuccessor() bool { return s.Verb == wire.VerbRelease && s.Successor != "" }

// finalSteps returns how many of the first steps have an outcome that cannot change any more. The last step is never
// among them, because the orchestrator would take the order for finished.
func (ex *execution) finalSteps() int {
	if ex.trial != nil {
		return 0
	}

	final := ex.order.Steps() - 1
	if ex.a.health != nil {
		final = ex.defaultCulprit()
	}

	mayChange := func(s step) bool { return s.awaitsSuccessor() || ex.a.declarerOf(s.Type) != nil }
	if first := slices.IndexFunc(ex.steps, mayChange); first >= 0 {
		return min(first, final)
	}

	return final
}

// markFailedReplacements runs after the last step of an order. It finds the steps that released (removed) a resource to
// make room for a successor which then did not succeed, and changes their results to StatusUndone. It returns the ones
// that changed the machine, last step first, for restoreReplaced to revert.
func (ex *execution) markFailedReplacements() (changed []step) {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	// Going backward visits a successor before the release that made room for it.
	unfinished := map[string]bool{}
	cause := "the change was canceled"
	for i, s := range slices.Backward(ex.steps) {
		r := &ex.results[i]
		if s.Verb == wire.VerbApply && r.Status != wire.StatusOK {
			unfinished[s.Type+"/"+s.Resource] = true
			if r.Status != wire.StatusSkipped {
				cause = s.Description + ": " + r.Error
			}
		}

		// A release can be reverted only if the resource's previous desired state is still stored.
		if !s.awaitsSuccessor() || r.Status != wire.StatusOK || !unfinished[s.Successor] ||
			ex.a.store.want(s.Type, s.Resource) == nil {
			continue
		}

		if r.Changed {
			changed = append(changed, s)
		}

		*r = wire.StepResult{Step: i, Status: wire.StatusUndone, Error: "put back, since what replaces it failed: " + cause}
	}

	return changed
}

// restoreReplaced reverts releases whose successor failed, by applying each resource's previous desired state. releases
// is the result of markFailedReplacements, so the last step comes first. Failures are recorded in the steps' results.
// restoreReplaced may be repeated after a crash.
func (ex *execution) restoreReplaced(ctx context.Context, releases []step) {
	if len(releases) == 0 {
		return
	}

	failures := map[int]error{}
	for _, s := range releases {
		if err := ex.revertRelease(ctx, s); err != nil {
			failures[s.num] = fmt.Errorf("it was removed, what replaces it failed, and it could not be put back: %w", err)
		}
	}

	// Restoring those resources may have displaced others that this order applied successfully.
	earliest := releases[len(releases)-1].num
	for _, s := range ex.steps[earliest:] {
		if s.Verb == wire.VerbApply && ex.results[s.num].Status == wire.StatusOK && ex.hasDrifted(ctx, s) {
			failures[s.num] = fmt.Errorf("it was applied, but what it replaces was put back: %s",
				ex.results[releases[0].num].Error)
		}
	}

	ex.mu.Lock()
	defer ex.mu.Unlock()
	for num, err := range failures {
		fail(&ex.results[num], err)
	}
}

// revertRelease applies the previous desired state of a released resource.
func (ex *execution) revertRelease(ctx context.Context, s step) error {
	want := ex.a.store.want(s.Type, s.Resource)
	return ex.callLocked(ctx, s, func(call caller) error {
		if _, err := call.apply(ctx, s.Resource, want); err != nil {
			return err
		}

		// If the release stopped the service, the desired state may not say that it has to run.
		if s.Action != wire.ActionStop || !wantsRunning(want) {
			return nil
		}

		_, err := call.apply(ctx, s.Resource, json.RawMessage(`{"running":true}`))
		return err
	})
}

// hasDrifted reports whether a step's resource definitely differs from what the step applied. It is false for a
// transitional state and for a check that fails, which the resource's watch reports later.
func (ex *execution) hasDrifted(ctx context.Context, s step) bool {
	var diff resource.Diff
	err := ex.callLocked(ctx, s, func(call caller) (err error) {
		diff, err = call.check(ctx, s.Resource, s.Want)
		return err
	})

	return err == nil && !diff.Empty() && diff.Settle == 0
}

// repairSuccessors runs after a release, a step that removes a resource which is no longer declared. It checks the
// resources of the same type that earlier steps of the order applied, and applies them again if the release changed
// them. This happens when two names refer to the same thing on the machine, as after a plugin's resource is renamed:
// removing the old name also removes the new one.
func (ex *execution) repairSuccessors(ctx context.Context, call caller, release step) error {
	// A rename is an edit that drops the old name (Dropped). Only the resource types of plugins and of the Go package
	// resourcetype are examined, and only if the id is a name and not a path.
	if !release.Dropped || !resourcetype.Has(release.Type) || path.IsAbs(release.Resource) {
		return nil
	}

	for _, s := range ex.steps[:release.num] {
		if s.Type != release.Type || s.Verb != wire.VerbApply {
			continue
		}

		if d, err := call.check(ctx, s.Resource, s.Want); err != nil || d.Empty() { // the watch reports a check that fails
			continue
		}

		if err := ex.applyAgain(ctx, call, s); err != nil {
			return fmt.Errorf("%s went with it, and could not be applied again: %w", s.Resource, err)
		}
	}

	return nil
}

// applyAgain repeats a step whose resource was removed under its old name.
func (ex *execution) applyAgain(ctx context.Context, call caller, s step) error {
	// The state recorded as this resource's original really belonged to the old name. Record it again, so that an
	// uninstall restores the right state.
	ex.guard(ctx, func(ctx context.Context) { ex.owned.RecordAgain(ctx, s.num) })
	if err := ex.a.ledger.Sync(); err != nil {
		return err
	}

	_, err := call.apply(ctx, s.Resource, s.Want)
	return err
}

// callLocked calls f with the resource type of a step, while no check reads its resource.
func (ex *execution) callLocked(ctx context.Context, s step, f func(call caller) error) error {
	c, err := ex.a.resourceType(s.Type)
	if err != nil {
		return err
	}

	unlock, err := ex.a.locks.Acquire(context.WithoutCancel(ctx), journal.Key(s.Type, s.Resource))
	if err != nil {
		return err
	}
	defer unlock()
	return f(caller{log: ex.a.log, c: c, limit: ex.a.stepTimeout})
}

// endReleases stops watching the released resources that were waiting for a successor and did not have to be restored.
func (ex *execution) endReleases(ctx context.Context) error {
	for i, s := range ex.steps {
		if s.awaitsSuccessor() && ex.results[i].Status == wire.StatusOK {
			if err := ex.updateWatch(ctx, s, wire.StatusOK); err != nil {
				return err
			}
		}
	}

	return nil
}
