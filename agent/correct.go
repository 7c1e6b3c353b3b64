package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// enforce corrects the drift of one application, or waits until there may be an order or something to correct. It runs
// between orders. It returns false when ctx has ended.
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

// correctApplication makes the repairs that are due, in order. It stops when an order arrives.
func (a *Agent) correctApplication(ctx context.Context, groups []wire.RuleGroup) {
	for _, r := range a.enforcer.listRepairs(groups) {
		a.checkNow(ctx, r.subject().collection, r.id)
	}

	for _, g := range groups { // the drift may be the first sign of a package that is being upgraded or removed
		if g.Collection == packagesCollection {
			for _, id := range g.Resources {
				a.checkNow(ctx, g.Collection, id)
			}
		}
	}

	repairs := a.enforcer.listRepairs(groups)
	steps := make([]step, len(repairs))
	for i, r := range repairs {
		steps[i].Collection = r.collection
		steps[i].Resource = r.id
	}

	defer a.causes.Working()()

	release := a.holdChecks(steps)
	defer release(-1, true)
	if slices.ContainsFunc(repairs, func(r repair) bool { return r.risky != nil }) {
		a.correctRisky(ctx, repairs)
		return
	}

	for i, r := range repairs {
		if _, ordered := a.journal.Next(); ordered || ctx.Err() != nil {
			return
		}

		settled := a.correct(ctx, r)
		a.checkNow(ctx, r.subject().collection, r.id)
		release(i, false)
		if !settled {
			return
		}
	}
}

// checkNow checks a resource and reports a change without delay. The attempts limit how often that happens.
func (a *Agent) checkNow(ctx context.Context, collection, id string) {
	w := a.watches.get(collection)
	if w == nil || ctx.Err() != nil {
		return
	}

	w.mu.Lock()
	delete(w.alerts, id)
	w.mu.Unlock()
	w.check(ctx, id)
}

// correct makes one repair. It returns false, and does nothing, if the resource has entered a transitional state.
func (a *Agent) correct(ctx context.Context, r repair) (settled bool) {
	unlock, err := a.locks.lock(ctx, r.key())
	if err != nil {
		return false
	}
	defer unlock()

	if r.action != "" {
		a.react(ctx, r)
		return true
	}

	w := a.watches.get(r.collection)
	x, watched := a.store.get(r.collection, r.id)
	if !watched || w == nil {
		if a.enforcer.restartDue(r) {
			a.enforcer.restarted(r.id, false)
		}

		return true
	}

	if d, err := (caller{log: a.log, c: w.c, limit: checkTimeout}).check(ctx, r.id, x.Want); err == nil &&
		w.waitsToSettle(r.id, d) {
		return false
	}

	if r.apply || a.enforcer.restartDue(r) {
		err := a.findObstacle(ctx, x)
		a.enforcer.postpone(r.key(), err)
		if err != nil {
			return true
		}
	}

	if a.enforcer.restartDue(r) { // first, since a service that the repair starts needs no restart
		a.restartCorrected(ctx, r)
	}

	if !r.apply {
		return true
	}

	end := a.enforcer.begin(r)
	if end == nil {
		return true
	}

	ctx = a.ledger.Change(a.collections, a.store.want, "", nil).WithPeers(ctx, r.collection)
	var d resource.Diff
	if err = a.checkCoupled(ctx, w.c, r); err == nil {
		err = a.runRepair(ctx, r, x.Want, func(call caller) (err error) {
			d, err = call.apply(ctx, r.id, x.Want)
			return err
		})
	}

	_, stale := a.enforcer.failedRestart(r.collection, r.id)
	if stale && err == nil {
		err = a.restartIfRunning(ctx, r)
		a.enforcer.restarted(r.id, err != nil)
	}

	if err == nil && d.Empty() {
		err = a.repeatFailedActions(ctx, r)
	}

	end(!d.Empty(), err)
	a.log.Info("a correction ended", "collection", r.collection, "resource", r.id, "error", loggable(err))
	if a.inventory != nil && r.collection == packagesCollection {
		a.inventory.Refresh()
	}

	return true
}

// checkCoupled returns an error if a repair would also remove drift that the agent must not correct.
func (a *Agent) checkCoupled(ctx context.Context, c resource.Collection, r repair) error {
	if coupler, ok := c.(resource.Coupler); !ok || !coupler.Coupled() {
		return nil
	}

	for _, id := range a.store.list(r.collection) {
		other := repair{collection: r.collection, id: id}
		if id == r.id || a.enforcer.enforces(other) {
			continue
		}

		unlock, err := a.locks.lock(ctx, other.key())
		if err != nil {
			return err
		}

		d, err := caller{log: a.log, c: c, limit: checkTimeout}.check(ctx, id, a.store.want(r.collection, id))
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
	a.enforcer.restarted(r.id, err != nil && ctx.Err() == nil) // the agent stops during its own restart
	if err != nil {
		a.log.Warn("a service did not restart after its files were corrected", "service", r.id, "error", loggable(err))
	}
}

// addFailedRestart adds to the differences of a service that it still runs with the files from before a correction.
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

// restartIfRunning makes the pending restart of a service. The caller holds its lock.
func (a *Agent) restartIfRunning(ctx context.Context, r repair) error {
	service := r.id
	x, watched := a.store.get(servicesCollection, service)
	c, err := a.collection(servicesCollection)
	if err != nil || !watched || !wantsRunning(x.Want) {
		return err
	}

	call := caller{log: a.log, c: c, limit: a.stepTimeout}
	st, err := call.read(ctx, service)
	if err == nil && st["running"] == true {
		err = a.checkMounts(ctx, x, nil)
	}

	if err == nil && st["running"] == true {
		err = a.runRepair(ctx, r, nil, func(call caller) error {
			_, err := call.act(ctx, service, resource.Action{Verb: "restart"})
			return err
		})
	}

	if err != nil {
		return fmt.Errorf("restart %s: %w", service, err)
	}

	return nil
}
