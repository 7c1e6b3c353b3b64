package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// enforce is what the executor does between orders. It corrects the drift of one application, or else waits until there
// may be an order or something to correct. It returns false if ctx has ended.
func (a *Agent) enforce(ctx context.Context) bool {
	groups, wait := a.enforcer.next()
	if groups != nil {
		a.correctApplication(ctx, groups)
		return ctx.Err() == nil
	}

	var timeout <-chan time.Time
	if wait > 0 {
		timeout = time.After(wait)
	}

	select {
	case <-ctx.Done():
	case <-a.wake:
	case <-timeout:
	}

	return ctx.Err() == nil
}

// correctApplication brings the drifted resources of one application back to their desired state, without an order from
// the orchestrator. groups are the application's enforcement rules. It makes the repairs in sequence, and stops early
// if an order arrives or a resource turns out to be still changing.
//
// If any repair is risky, meaning that it could cut the machine off, correctRisky makes all of them and keeps or
// reverts them together.
func (a *Agent) correctApplication(ctx context.Context, groups []wire.RuleGroup) {
	// The findings may be out of date, so check again before deciding.
	for _, r := range a.enforcer.listRepairs(groups) {
		a.checkNow(ctx, r.subject().resourceType, r.id)
	}

	// The drift may be the first sign of a package that is being upgraded or removed.
	for _, g := range groups {
		if g.Type == packagesType {
			for _, id := range g.Resources {
				a.checkNow(ctx, g.Type, id)
			}
		}
	}

	repairs := a.enforcer.listRepairs(groups)
	steps := make([]step, len(repairs))
	for i, r := range repairs {
		steps[i].Type = r.resourceType
		steps[i].Resource = r.id
	}

	// Keep the agent's own work from being named as the cause of drift.
	defer a.causes.Working()()

	// Suspend the drift checks during the repairs. On return, resume all that remain (-1) and run them immediately.
	resumeChecks := a.holdChecks(steps)
	defer resumeChecks(-1, true)
	if slices.ContainsFunc(repairs, func(r repair) bool { return r.risky != nil }) {
		a.correctRisky(ctx, repairs)
		return
	}

	for i, r := range repairs {
		if _, hasOrder := a.journal.Next(); hasOrder || ctx.Err() != nil {
			return
		}

		settled := a.correct(ctx, r)
		a.checkNow(ctx, r.subject().resourceType, r.id)
		resumeChecks(i, false) // it has just been checked
		if !settled {
			return
		}
	}
}

// checkNow checks a resource and reports a change immediately. It bypasses the rate limit for alerts, because the
// number of correction attempts is limited already.
func (a *Agent) checkNow(ctx context.Context, resourceType, id string) {
	w := a.watches.get(resourceType)
	if w == nil || ctx.Err() != nil {
		return
	}

	w.mu.Lock()
	delete(w.alerts, id)
	w.mu.Unlock()
	w.check(ctx, id)
}

// correct makes one repair of drift: it runs an application's handler (such as a reload), or restarts a service and
// applies the resource as needed. An obstacle such as a missing mount postpones the repair. Failures are recorded in
// the enforcer and reported by the next drift check.
//
// It returns false, without doing anything, if the resource is still changing (like a package in the middle of an
// upgrade) or ctx ends while correct waits for its lock. The caller must then skip the remaining repairs.
func (a *Agent) correct(ctx context.Context, r repair) (settled bool) {
	unlock, err := a.locks.Acquire(ctx, r.key())
	if err != nil {
		return false
	}
	defer unlock()

	if r.action != "" {
		a.runHandlerIfDue(ctx, r)
		return true
	}

	w := a.watches.get(r.resourceType)
	expected, watched := a.store.get(r.resourceType, r.id)
	if !watched || w == nil {
		// The resource is no longer managed, so drop its pending restart.
		if a.enforcer.isRestartDue(r) {
			a.enforcer.recordRestart(r.id, false)
		}

		return true
	}

	call := caller{log: a.log, c: w.c, limit: checkTimeout}
	if diff, err := call.check(ctx, r.id, expected.Want); err == nil && w.waitsToSettle(r.id, diff) {
		return false
	}

	if r.apply || a.enforcer.isRestartDue(r) {
		err := a.findObstacle(ctx, expected)
		a.enforcer.postpone(r.key(), err) // nil clears an earlier obstacle
		if err != nil {
			return true
		}
	}

	// Restart first, because a service that the repair starts needs no restart.
	if a.enforcer.isRestartDue(r) {
		a.restartCorrected(ctx, r)
	}

	if r.apply {
		a.reapply(ctx, w.c, r, expected.Want)
	}

	return true
}

// reapply makes one attempt to bring a drifted resource back to its desired state want, if the enforcer allows one now.
// The enforcer counts the attempt against the policy's limit and records its outcome. The caller holds the resource's
// lock.
func (a *Agent) reapply(ctx context.Context, c resource.Type, r repair, want json.RawMessage) {
	end := a.enforcer.begin(r)
	if end == nil {
		return
	}

	// c is the code for this type of resource. Let it look up the desired states of its other resources through ctx. The
	// "" and nil are the id and steps of an order from the orchestrator, which a correction does not have.
	ctx = a.ledger.Change(a.types, a.store.want, "", nil).WithPeers(ctx, r.resourceType)
	var editNote string
	diff, err := a.applyRepair(ctx, c, r, want, &editNote)
	end(!diff.Empty(), editNote, err)
	a.log.Info("a correction ended", "collection", r.resourceType, "resource", r.id, "error", loggable(err))

	// The package list that the agent reports may have changed.
	if a.inventory != nil && r.resourceType == packagesType {
		a.inventory.Refresh()
	}
}

// applyRepair applies the desired state, and returns what it has changed even if a later step fails. It names the
// copies of manual edits in editNote.
func (a *Agent) applyRepair(
	ctx context.Context, c resource.Type, r repair, want json.RawMessage, editNote *string,
) (diff resource.Diff, err error) {
	// For some types, applying one resource also applies the others. Refuse if that would overwrite drift that must stay.
	if err := a.checkCoupled(ctx, c, r); err != nil {
		return diff, err
	}

	err = a.runRepair(ctx, r, want, func(call caller) (err error) {
		diff, err = a.keepingEdits(call, edits.Step{ID: r.id}, editNote).apply(ctx, r.id, want)
		return err
	})
	if err != nil {
		return diff, err
	}

	// A restart or a handler that failed after an earlier correction also counts as drift, so retry it.
	if _, failed := a.enforcer.failedRestart(r.resourceType, r.id); failed {
		err := a.restartIfRunning(ctx, r)
		a.enforcer.recordRestart(r.id, err != nil)
		if err != nil {
			return diff, err
		}
	}

	if !diff.Empty() {
		return diff, nil
	}

	return diff, a.repeatFailedActions(ctx, r)
}

// checkCoupled returns an error if a repair would also overwrite drift that the agent must leave alone. In a coupled
// resource type (see resource.Coupler), applying one resource also applies the others. So the repair is refused if
// another resource has drifted and is not set to be corrected automatically.
func (a *Agent) checkCoupled(ctx context.Context, c resource.Type, r repair) error {
	if coupler, ok := c.(resource.Coupler); !ok || !coupler.Coupled() {
		return nil
	}

	for _, id := range a.store.list(r.resourceType) {
		other := repair{resourceType: r.resourceType, id: id}
		if id == r.id || a.enforcer.isEnforced(other) {
			continue
		}

		unlock, err := a.locks.Acquire(ctx, other.key())
		if err != nil {
			return err
		}

		d, err := caller{log: a.log, c: c, limit: checkTimeout}.check(ctx, id, a.store.want(r.resourceType, id))
		unlock()
		if err != nil {
			return fmt.Errorf("check %s: %w", id, err)
		}

		if !d.Empty() {
			return fmt.Errorf("it would also correct %s, which is not enforced: answer that drift first, or reapply", id)
		}
	}

	return nil
}

// restartCorrected restarts a service whose files were corrected. If that fails, its next check reports it.
func (a *Agent) restartCorrected(ctx context.Context, r repair) {
	err := a.restartIfRunning(ctx, r)

	// An error after ctx has ended is not a failure: the agent is stopped when it restarts its own service.
	a.enforcer.recordRestart(r.id, err != nil && ctx.Err() == nil)
	if err != nil {
		a.log.Warn("a service did not restart after its files were corrected", "service", r.id, "error", loggable(err))
	}
}

// addFailedRestart adds a difference to d if the service failed to restart after a correction, and so still runs with
// the old files. If the service has been restarted or stopped in the meantime, the failure is forgotten instead.
func (a *Agent) addFailedRestart(ctx context.Context, call caller, id string, d *resource.Diff) {
	at, failed := a.enforcer.failedRestart(call.c.Name(), id)
	if !failed {
		return
	}

	if done, _ := call.done(ctx, id, resource.Action{Verb: "restart"}, at.UnixNano()); done ||
		d.Observed["running"] == false {
		a.enforcer.forgetFailedRestart(id)
		return
	}

	d.Add("restarted", true, false)
}

// restartIfRunning restarts the service of a repair, provided that it is managed, is meant to run, and is running. It
// returns an error instead of restarting a service whose mount is missing. The caller holds the service's lock.
func (a *Agent) restartIfRunning(ctx context.Context, r repair) error {
	service := r.id
	expected, watched := a.store.get(servicesType, service)
	c, err := a.resourceType(servicesType)
	if err != nil || !watched || !wantsRunning(expected.Want) {
		return err
	}

	call := caller{log: a.log, c: c, limit: a.stepTimeout}
	st, err := call.read(ctx, service)
	if err != nil {
		return fmt.Errorf("restart %s: %w", service, err)
	}

	if st["running"] != true {
		return nil // a restart would also start a stopped service
	}

	if err := a.checkMounts(ctx, expected, nil); err != nil {
		return fmt.Errorf("restart %s: %w", service, err)
	}

	err = a.runRepair(ctx, r, nil, func(call caller) error {
		_, err := call.act(ctx, service, resource.Action{Verb: "restart"})
		return err
	})
	if err != nil {
		return fmt.Errorf("restart %s: %w", service, err)
	}

	return nil
}
