package agent

import (
	"cmp"
	"context"
	"regexp"
	"slices"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// A new service may need a port that a running service gives up only when a later step restarts it. But the running
// service may just as well need the new one, so the steps keep their order unless the new service fails.

// portTaken matches the ways in which servers report EADDRINUSE.
var portTaken = regexp.MustCompile(`(?i)(already|address) in use|AddrInUse|(not|n't|failed to|unable to) bind`)

// startAfterRestarts handles a step that has failed with the result r. If the step starts a new service, it runs the
// later restarts that may make room for that service, and then repeats the step.
func (ex *execution) startAfterRestarts(ctx context.Context, s step, r *wire.StepResult) error {
	// After any other failure, a restart could switch a proxy to a backend that is down.
	if !portTaken.MatchString(r.Error) || !ex.startsNewService(ctx, s) {
		return nil
	}

	hasRestarted := false
	for _, later := range ex.steps[s.num+1:] {
		if !ex.canRestartBefore(ctx, later, s) {
			continue
		}

		if err := ex.restartEarly(ctx, later); err != nil {
			ex.refusedEarly = map[int]error{later.num: err}
			return nil //nolint:nilerr // the later step reports it
		}

		hasRestarted = true
	}

	if !hasRestarted {
		return nil
	}

	*r = wire.StepResult{Step: s.num, Status: wire.StatusOK}
	err := ex.dispatchStep(ctx, s, nil, r)
	r.Changed = true // even if systemd was faster
	return err
}

// startsNewService reports whether a step declares a daemon as running that did not run before the order.
func (ex *execution) startsNewService(ctx context.Context, s step) bool {
	isStart := s.Type == servicesType && s.Verb == wire.VerbApply && declaresRunning(s.Want)
	if !isStart || ex.trial == nil || ex.a.health == nil || !ex.a.health.HasBegun() {
		return false
	}

	for unit := range ex.a.declaredBy(ctx, s.Type, s.Resource, nil) {
		if ex.a.health.WasRunning(unit) {
			return false
		}
	}

	state := ex.readService(ctx, s)
	return state["present"] == true && state["oneshot"] != true
}

// readService returns the state of a step's service, or nil if that is unknown.
func (ex *execution) readService(ctx context.Context, s step) resource.State {
	state, _ := ex.caller(ex.a.types.Get(servicesType), s).read(ctx, s.Resource)
	return state
}

// restartKey returns the key under which the journal keeps a step's restart or handler due.
func (s step) restartKey() string { return cmp.Or(s.Handles, journal.Key(s.Type, s.Resource)) }

// isRestartDue reports whether a step is going to restart or reload its service, provided that it runs.
func (ex *execution) isRestartDue(s step) bool {
	if s.Verb == wire.VerbAct {
		return !s.IfNotified || ex.a.isNotified(s.Handles)
	}

	isOutdated := ex.dependencyChanged(s) || ex.a.journal.RestartDue(s.restartKey())
	return s.Verb == wire.VerbApply && wantsRunning(s.Want) && isOutdated
}

// canRestartBefore reports whether a later step has a due restart of a running service, and needs none of the steps
// between the failed one and itself. Those may write its files, or test them.
func (ex *execution) canRestartBefore(ctx context.Context, later, failed step) bool {
	if later.Type != servicesType || later.Resource == failed.Resource || ex.stopsAgent(later) || !ex.isRestartDue(later) {
		return false
	}

	needsStep := slices.ContainsFunc(ex.steps[failed.num+1:later.num], func(s step) bool {
		mayPrepare := s.Type != servicesType && (!s.IfNotified || ex.a.isNotified(s.Handles))
		return mayPrepare && (s.sharesApplication(later) || later.isTriggeredBy(s))
	})
	return !needsStep && ex.readService(ctx, later)["running"] == true
}

// restartEarly runs the restart or reload of a step ahead of its turn. After a crash it is still due, and is repeated.
func (ex *execution) restartEarly(ctx context.Context, s step) error {
	action := resource.Action{Verb: s.Action, Args: s.Args}
	if s.Verb == wire.VerbApply {
		action = resource.Action{Verb: "restart", Args: s.Want}
	}

	if err := ex.recordForUndo(ctx, s); err != nil {
		return err
	}

	err := ex.callLocked(ctx, s, func(call caller) error {
		_, err := call.act(ctx, s.Resource, action)
		return err
	})
	if err != nil {
		return err
	}

	ex.restartedEarly = append(ex.restartedEarly, s.num)
	return ex.a.retryWrite(ctx, func() error { return ex.a.journal.DropRestart(s.restartKey()) })
}

// startDisplaced starts the new services that are down again, if a later step has changed a service that ran before.
// systemd reports most services as started before they open their ports, so their own steps succeed.
func (ex *execution) startDisplaced(ctx context.Context, v verdict) {
	lastRestart := -1
	for unit, num := range v.steps {
		if ex.changed(num) && ex.a.health.WasRunning(unit) {
			lastRestart = max(lastRestart, num)
		}
	}

	displaced := health.Services{}
	for unit, num := range v.steps {
		if num < lastRestart && !ex.failed && ex.startsNewService(ctx, ex.steps[num]) {
			displaced[unit] = v.judged[unit]
		}
	}

	ex.startIfDown(ctx, displaced)
}
