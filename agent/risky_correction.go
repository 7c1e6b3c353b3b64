package agent

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
)

// Prefixes of the ids of trials that correct drift.
const (
	correctionTrial = "correction-"
	connectedTrial  = correctionTrial + "connected-" // the bus was reachable before, so it must be afterward
)

// riskyCorrection is the trial of the repairs of one application.
type riskyCorrection struct {
	*risky.Trial
	steps     int
	failure   string
	mayRepeat bool // it failed before it could cut the machine off
}

// correctRisky makes repairs, at least one of which is risky, in a trial that keeps or reverts them together. The bus
// must be reachable afterward only if it was reachable before, so drift is still corrected during an outage. The caller
// has suspended the resources' drift checks.
func (a *Agent) correctRisky(ctx context.Context, repairs []repair) {
	id := correctionTrial
	if a.isBusReachable(ctx) {
		id = connectedTrial
	}

	c := &riskyCorrection{Trial: a.risky.Open(id+rand.Text(), "correction", nil)}
	for _, r := range repairs {
		r.trial = c
		if ctx.Err() != nil || (c.Pending() && c.failure != "") || !a.correct(ctx, r) {
			break
		}
	}

	a.completeRestarts(ctx, c)
	if a.endCorrection(ctx, c.Trial, c.failure) != nil {
		return
	}

	a.enforcer.trialEnded(c.Record, !c.mayRepeat)
	for _, r := range repairs {
		a.checkNow(ctx, r.subject().resourceType, r.id)
	}
}

// completeRestarts carries out the restarts and handlers of a trial that a pause or a busy service would otherwise
// postpone. They must happen within the trial, because nothing would revert their effect afterward.
func (a *Agent) completeRestarts(ctx context.Context, c *riskyCorrection) {
	for _, service := range a.enforcer.restartsOfTrial(c.ID) {
		if !c.Pending() || c.failure != "" || ctx.Err() != nil {
			return
		}

		r := a.enforcer.repairOf(service)
		r.trial = c
		unlock, err := a.locks.Acquire(ctx, r.key())
		if err != nil {
			return
		}

		if r.action != "" {
			_ = a.runAction(ctx, r) // the trial has the error
		} else {
			a.restartCorrected(ctx, r)
		}

		unlock()
	}
}

func (a *Agent) endCorrection(ctx context.Context, t *risky.Trial, failure string) error {
	var reach func(context.Context) error
	if strings.HasPrefix(t.ID, connectedTrial) {
		reach = a.reachBus
	}

	if err := a.confirm(ctx, t, risky.Rejection{Reason: failure}, reach); err != nil {
		return err
	}

	return a.endTrial(ctx, t, risky.Rejection{})
}

// runRepair calls change to carry out a repair of drift. want is the desired state to apply, the arguments of a
// handler's action, or nil for a service restart.
//
// If the repair belongs to a trial (a group of risky repairs that is rolled back unless the machine still works),
// runRepair first records what is needed to revert it, limits its duration, and afterward notes a failure in the trial.
func (a *Agent) runRepair(ctx context.Context, r repair, want json.RawMessage, change func(call caller) error) error {
	call := caller{
		log:           a.log,
		c:             a.types.Get(r.resourceType),
		limit:         a.applyLimit(a.types.Get(r.resourceType), want),
		interruptible: risky.IsAgent(r.resourceType, r.id), // restarting the agent's own service waits for it to exit
	}

	trial := r.trial
	if trial == nil {
		return change(call)
	}

	// A trial records steps of orders, so describe the repair as one.
	s := wire.Step{Type: r.resourceType, Resource: r.id, Verb: wire.VerbApply, Want: want, Risky: r.risky}
	if r.action != "" {
		s.Verb = wire.VerbAct
		s.Action = r.action
		s.Args = want
		s.Want = nil
	}

	call.limit = min(call.limit, cmp.Or(trial.Limit(s), call.limit)) // 0 means that the trial sets no limit
	trial.steps++
	record := func(ctx context.Context) error { return trial.Before(ctx, trial.steps, s, nil) }
	err := recordAndChange(ctx, call, record, change)
	if err != nil && trial.Pending() {
		trial.failure = fmt.Sprintf("the correction of %s failed\n%v", r.id, err)

		// A failed service or handler may have cut the machine off, so only other repairs may be tried again.
		trial.mayRepeat = r.resourceType != servicesType && r.action == ""
	}

	return err
}

// recordAndChange calls change only after record has saved what is needed to undo it.
func recordAndChange(
	ctx context.Context, call caller, record func(context.Context) error, change func(caller) error,
) error {
	if err := call.guard(ctx, "record", record); err != nil {
		return err
	}

	return change(call)
}

// trialEnded updates the attempts and drops the pending restarts of a correction whose trial was reverted. It does
// nothing for other trials. With giveUp, the repairs are not attempted again, because each attempt would cut the
// machine off.
func (e *enforcer) trialEnded(trial risky.Record, giveUp bool) {
	if trial.Report == "" || !strings.HasPrefix(trial.ID, correctionTrial) {
		return
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	summary, _, _ := strings.Cut(trial.Report, "\n") // the rest may quote secrets
	for key, at := range e.stored.Attempts {
		if at.Trial == trial.ID {
			at.Trial = ""
			at.Applied = false
			at.Undone = giveUp
			at.Error = cmp.Or(at.Error, summary)
			e.stored.Attempts[key] = at
		}
	}

	maps.DeleteFunc(e.stored.Restarts, func(_ string, r restart) bool { return r.Trial == trial.ID })
	_ = e.save() // the next start reads the trial again
}

// restartsOfTrial returns the services that a trial has not restarted yet. It drops the restarts of suspended services.
func (e *enforcer) restartsOfTrial(id string) (services []string) {
	e.mu.Lock()
	defer e.mu.Unlock()

	for service, r := range e.stored.Restarts {
		switch {
		case !r.Due || r.Trial != id:
		case e.isSuspended(e.findRepair(service).subject()):
			delete(e.stored.Restarts, service)
		default:
			services = append(services, service)
		}
	}

	slices.Sort(services)
	slices.SortStableFunc(services, func(a, b string) int { return e.actionIndex(a) - e.actionIndex(b) })
	return services
}
