package agent

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
)

// The ids of the trials of corrections begin with these.
const (
	correctionTrial = "correction-"
	connectedTrial  = correctionTrial + "connected-" // the bus answered before it, so it must do so afterwards
)

// busProbe is how long a risky correction waits to learn whether the bus answers.
const busProbe = 10 * time.Second

// riskyCorrection is the trial of the repairs of one application.
type riskyCorrection struct {
	*risky.Trial
	steps   int
	applied []repair
	failure string
}

// correctRisky makes repairs of which some are risky, and keeps or undoes them together. Their checks are on hold.
func (a *Agent) correctRisky(ctx context.Context, repairs []repair) {
	id := correctionTrial
	if a.askBus(ctx, busProbe) == nil {
		id = connectedTrial
	}
	c := &riskyCorrection{Trial: a.risky.Open(id+rand.Text(), "correction", nil)}
	for _, r := range repairs {
		if r.trial = c; ctx.Err() != nil || c.Pending() && c.failure != "" || !a.correct(ctx, r) {
			break
		}
	}
	if a.endCorrection(ctx, c.Trial, c.failure) != nil {
		return
	}
	if c.Report != "" {
		a.enforcer.undone(c.applied, c.Report, c.failure == "")
	}
	for _, r := range repairs {
		a.checkNow(ctx, r.collection, r.id)
	}
}

func (a *Agent) endCorrection(ctx context.Context, t *risky.Trial, failure string) error {
	if strings.HasPrefix(t.ID, connectedTrial) {
		return a.endTrial(ctx, t, failure, a.reachBus)
	}
	return a.endTrial(ctx, t, failure, nil)
}

// runRepair calls change, which applies want or, without one, restarts a service. If the repair has a trial, that records it first.
func (a *Agent) runRepair(ctx context.Context, r repair, want json.RawMessage, change func(call caller) error) error {
	call := caller{log: a.log, c: a.collections.Get(r.collection), limit: a.stepTimeout, interruptible: risky.IsAgent(r.collection, r.id)}
	c := r.trial
	if c == nil {
		return change(call)
	}
	s := wire.Step{Collection: r.collection, Resource: r.id, Verb: wire.VerbApply, Want: want, Risky: r.risky}
	call.limit = min(call.limit, cmp.Or(c.Limit(s), call.limit))
	c.steps++
	if want != nil {
		c.applied = append(c.applied, r)
	}
	err := call.guard(ctx, "record", func(ctx context.Context) error { return c.Before(ctx, c.steps, s, nil) })
	if err == nil {
		err = change(call)
	}
	if err != nil && c.Pending() {
		c.failure = fmt.Sprintf("the correction of %s failed\n%v", r.id, err)
	}
	return err
}

// undone records that repairs were undone. With giveUp they are not attempted again, since each attempt would cut the machine off.
func (e *enforcer) undone(repairs []repair, report string, giveUp bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	summary, _, _ := strings.Cut(report, "\n") // the rest may quote secrets
	for _, r := range repairs {
		at := e.stored.Attempts[r.key()]
		at.Applied, at.Undone, at.Error = false, giveUp, cmp.Or(at.Error, summary)
		e.stored.Attempts[r.key()] = at
		for _, service := range r.restarts {
			delete(e.stored.Restarts, service)
		}
	}
	_ = e.save() // the count is on disk already
}

// restartsPending reports whether a correction has not restarted its services yet.
func (e *enforcer) restartsPending() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.stored.Restarts) > 0
}
