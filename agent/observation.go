package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// In observe mode, the agent only compares the machine with its desired state. Everything that it does starts as a
// message from the orchestrator, so the mode is enforced where messages enter, by lists of what is harmless. A new kind
// of message, question or verb is refused until someone adds it here, and a new resource type needs no code for the
// mode.

var (
	errObserved = errors.New("the host is observed, so its agent changes nothing: run muster host manage to end that")
	errNotRun   = errors.New("not run, because the host is observed")
)

// unexpectedOrderText is the error of an order from a cluster that has forgotten that the host is observed.
const unexpectedOrderText = "the agent is in observe mode, but the server doesn't know that: " +
	"run muster host observe, and then muster host manage"

// permit returns an error unless both the machine's owner and the agent's mode allow a message, or a part of one. The
// steps of orders are not passed here, because an observed agent never lets them reach the executor.
func (a *Agent) permit(message any) error {
	if a.store.isObserved() && !isHarmless(message) {
		return errObserved
	}

	return a.access.check(message)
}

// isHarmless reports whether an observed agent may handle a message. The rules for correcting drift, commands and
// streams are not harmless.
func isHarmless(message any) bool {
	switch m := message.(type) {
	case wire.Receipt, wire.SyncRequest, wire.Contents, wire.Collect, wire.KeyAnswer, wire.Addresses:
		return true
	case wire.Order, wire.Query, wire.Execution, wire.Grant, wire.Policy: // their contents are checked separately
		return true
	case wire.Question:
		switch m.Subject {
		case wire.SubjectFile, wire.SubjectSensor, wire.SubjectOutput, wire.SubjectPreview:
			return true
		}
	}

	return false
}

// permitExecution is permit for the payload of an execution.
func (a *Agent) permitExecution(e wire.Execution) error {
	if err := a.access.checkExecution(e); err != nil || !a.store.isObserved() {
		return err
	}

	return errObserved
}

// isOffLimits reports whether the agent must not even inspect a resource, because the host is observed and the
// inspection could change it. want is nil if it is unknown.
func (a *Agent) isOffLimits(c resource.Type, want json.RawMessage) bool {
	intrusive, ok := c.(resource.Intrusive)
	return ok && a.store.isObserved() && intrusive.IsIntrusive(want)
}

// hasPassedGuard reports whether a resource is a guard that has let its application be installed. It doesn't run again.
func (a *Agent) hasPassedGuard(name, id string) bool {
	return resourcetype.IsGuard(name, a.store.want(name, id)) && !a.store.isObserved()
}

// switchMode puts the agent into the mode that the order names. Any order can start observe mode. Only an order that is
// about to run, and whose guards pass, can end it.
func (ex *execution) switchMode(ctx context.Context) error {
	switch {
	case ex.order.Mode == wire.ModeObserved:
		return ex.a.setObserved(ctx, true)
	case !ex.a.store.isObserved():
	case ex.order.Mode != wire.ModeManaged:
		ex.closed = unexpectedOrderText
	case !ex.isRefused() && ex.passesGuards(ctx):
		return ex.a.setObserved(ctx, false)
	}

	return nil
}

// isRefused reports whether none of the order's steps may run.
func (ex *execution) isRefused() bool {
	return ex.closed != "" || ex.expired || ex.a.journal.Canceled(ex.order.ID)
}

// passesGuards runs the guards, which are the first steps of the order, and makes the step of the first one that
// objects fail. The server considers the host managed only once another step has run, so the agent must not switch
// before that is certain.
func (ex *execution) passesGuards(ctx context.Context) bool {
	for i, s := range ex.steps {
		if s.Fail != "" { // such as a guard whose templates cannot be rendered
			return false
		}

		c := ex.a.types.Get(s.Type)
		if c == nil || !resourcetype.IsGuard(s.Type, s.Want) {
			break
		}

		// A resource type without scripts, as on a simulated machine, has no objection to report.
		d, err := ex.caller(c, s).check(ctx, s.Resource, s.Want)
		if objection := d.Observed[resourcetype.Differs]; objection != nil {
			err = fmt.Errorf("command %s: %v", s.Resource, objection)
		}

		if err != nil {
			ex.steps[i].Fail = err.Error()
			return false
		}
	}

	return true
}

// setObserved starts or ends observe mode. The mode is on disk when it returns nil.
func (a *Agent) setObserved(ctx context.Context, observed bool) error {
	if a.store.isObserved() == observed {
		return nil
	}

	a.store.setObserved(observed)
	a.enforcer.refreshRules()
	for _, w := range a.watches.all() {
		// Such a resource type may run programs from its Watch, as playbooks do with --check. They must have ended before
		// the host counts as observed.
		if a.isOffLimits(w.c, nil) {
			w.unsubscribe()
		}

		w.idsChanged()
	}

	a.log.Info("switched the mode", "observed", observed)
	return a.retryWrite(ctx, a.store.save)
}

// observe takes the place of running an order on an observed host. It only updates the desired states that the agent
// watches, so their differences are reported as drift. It is safe to repeat, so no step is journaled.
func (ex *execution) observe(ctx context.Context) error {
	for num := range ex.order.Steps() {
		r := wire.StepResult{Step: num, Status: wire.StatusOK}
		if !ex.skip(nil, &r) {
			observeStep(ex.steps[num], &r)
		}

		// No step depends on another here, so one template that fails must not keep the other resources from being watched.
		ex.record(r)
		if ex.order.Mode == wire.ModeObserved && !ex.isRefused() {
			ex.failed = false
		}

		if ex.steps == nil {
			continue
		}

		if err := ex.updateWatch(ctx, ex.steps[num], r.Status); err != nil {
			return err
		}
	}

	return ex.storeResult(ctx)
}

// observeStep fills in the result of a step that is only observed.
func observeStep(s step, r *wire.StepResult) {
	switch s.Verb {
	case wire.VerbApply, wire.VerbRelease, wire.VerbForget:
	case wire.VerbAct:
		if !s.IfNotified {
			r.Output = asJSON(resource.Output{Stdout: errNotRun.Error()}, r)
		}
	default:
		fail(r, errObserved)
	}
}

// observedUpdates is a source of pending updates that leaves an observed machine alone. Listing updates requires a
// refresh of the package index, which writes to the machine and runs the package manager's hooks.
type observedUpdates struct {
	Patcher
	agent *Agent
}

// Read returns the inventory document "updates".
func (u observedUpdates) Read(ctx context.Context, refresh bool) patch.Updates {
	if u.agent.store.isObserved() {
		return patch.Updates{
			Error:    "the host is observed, so its agent doesn't refresh the package index",
			Packages: []patch.Update{},
		}
	}

	return u.agent.withBrokenServices(ctx, u.Patcher.Read(ctx, refresh))
}
