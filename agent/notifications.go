package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const executablesType = "executables"

// notifiedBy returns the notifications that a step sends, given its result. A notification triggers the handler of the
// same name. An interrupted step sends them too, because it may have changed something.
func notifiedBy(s step, r wire.StepResult) []string {
	if r.Changed || r.Status == wire.StatusInterrupted {
		return s.Notifies
	}

	return nil
}

// hasLostHandler reports whether a step's resource no longer notifies a handler that is still due, as after the handler
// or its application was replaced. The step then counts as a change, so that the new handlers run instead.
func (a *Agent) hasLostHandler(s step) bool {
	last, _ := a.store.get(s.Type, s.Resource)
	return s.Verb == wire.VerbApply && s.ManagesResource() && slices.ContainsFunc(last.Notifies, func(key string) bool {
		return !slices.Contains(s.Notifies, key) && a.isNotified(key)
	})
}

// wasDoneByHand reports whether a step had nothing to do only because someone had made the same change before. It still
// counts as a change, because the services may be running with the state that the agent applied last.
func (ex *execution) wasDoneByHand(ctx context.Context, s step) bool {
	last := ex.a.store.want(s.Type, s.Resource)
	isNewState := s.Verb == wire.VerbRelease || (s.Verb == wire.VerbApply && !bytes.Equal(last, s.Want))
	if last == nil || !isNewState || slices.Contains([]string{servicesType, packagesType, resourcetype.Commands}, s.Type) {
		return false
	}

	c, err := ex.a.resourceType(s.Type)
	if err != nil || isRunner(c) {
		return false
	}

	diff, err := ex.caller(c, s).check(ctx, s.Resource, last)
	return err == nil && !diff.Empty()
}

// isNotified reports whether an order or a correction has sent a notification whose handler has not succeeded yet.
func (a *Agent) isNotified(key string) bool {
	return a.journal.RestartDue(key) || a.enforcer.isNotified(key)
}

// settleNotification returns how the outcome of a handler's step changes the handler's pending notification, or nil if
// it does not. Success clears the notification. If an unconditional step fails, the notification is set, so that a
// later order still runs the handler.
func (a *Agent) settleNotification(s step, status wire.Status) *journal.RestartDebt {
	succeeded := status == wire.StatusOK
	due := a.journal.RestartDue(s.Handles)
	if succeeded && a.enforcer.isNotified(s.Handles) {
		a.enforcer.recordRestart(s.Handles, false)
	}

	switch {
	case succeeded && due:
		return &journal.RestartDebt{Key: s.Handles, Due: false}
	case !succeeded && !due && !s.IfNotified:
		return &journal.RestartDebt{Key: s.Handles, Due: true}
	}

	return nil
}

// isServiceHandler reports whether a step reloads or restarts a service for a handler.
func isServiceHandler(s step) bool { return s.Type == servicesType && s.Handles != "" }

// hasServiceHandler reports whether a step is about a service that a later handler may reload or restart.
func (ex *execution) hasServiceHandler(s step) bool {
	return s.Type == servicesType && slices.ContainsFunc(ex.steps[s.num+1:], func(later step) bool {
		return isServiceHandler(later) && later.Resource == s.Resource
	})
}

// noteStart records that a step has started its service.
func (ex *execution) noteStart(s step) {
	if ex.startedBy == nil {
		ex.startedBy = map[string]int{}
	}

	ex.startedBy[s.Resource] = s.num
}

// followsStart reports whether a handler would reload or restart a service that this order started after the changes
// that concern it. Such a service has read its new files, and may not be ready for a reload yet.
func (ex *execution) followsStart(handler step) bool {
	start, isStarted := ex.startedBy[handler.Resource]
	if !isStarted || !isServiceHandler(handler) {
		return false
	}

	return !slices.ContainsFunc(ex.steps[start+1:handler.num], func(s step) bool {
		// An action, or any step before an unconditional handler, may prepare the reload without notifying it.
		mayPrepare := s.Type != servicesType && (s.Verb == wire.VerbAct || !handler.IfNotified)
		return ex.changed(s.num) && (mayPrepare || slices.Contains(s.Notifies, handler.Handles))
	})
}

// addArguments fills in the arguments of the actions on commands and services. They are the resource's desired state,
// from an earlier step of this order or else from the stored expectation.
func (ex *execution) addArguments() {
	applied := map[string]json.RawMessage{}
	for i := range ex.steps {
		switch s := &ex.steps[i]; {
		case s.Type != resourcetype.Commands && s.Type != servicesType:
		case s.Verb == wire.VerbApply:
			applied[journal.Key(s.Type, s.Resource)] = s.Want
		case s.Verb == wire.VerbAct:
			s.Args = applied[journal.Key(s.Type, s.Resource)]
			if s.Args == nil {
				s.Args = ex.a.store.want(s.Type, s.Resource)
			}
		}
	}
}

// runsAbandonedCommand reports whether a step would run a command that the machine never received, and that this order
// releases. That happens when an application is uninstalled after its installation failed or was undone.
func (ex *execution) runsAbandonedCommand(s step) bool {
	if s.Type != resourcetype.Commands || s.Verb != wire.VerbAct || s.Args != nil {
		return false
	}

	return slices.ContainsFunc(ex.steps, func(other step) bool {
		return other.Verb == wire.VerbRelease && other.Type == s.Type && other.Resource == s.Resource
	})
}

// actionOf returns the repair that runs the action of a group.
func actionOf(g wire.RuleGroup) repair {
	return repair{resourceType: g.Type, id: g.Resources[0], action: g.Action, handles: g.Handles, risky: g.Risky}
}

// subject returns r with the type under which its resource is watched. An executable is watched as a file.
func (r repair) subject() repair {
	if r.resourceType == executablesType {
		r.resourceType = "files"
	}

	return r
}

// runHandlerIfDue runs the action of a handler after a correction, if it is due. The caller holds the lock of its
// resource.
func (a *Agent) runHandlerIfDue(ctx context.Context, r repair) {
	if !a.enforcer.isActionDue(r) {
		return
	}

	if x, watched := a.store.get(r.subject().resourceType, r.id); watched {
		err := a.checkMounts(ctx, x, nil)
		a.enforcer.postpone(r.key(), err)
		if err != nil {
			return
		}
	}

	if err := a.runAction(ctx, r); err != nil {
		a.log.Warn("a handler failed after a correction", "collection", r.resourceType,
			"resource", r.id, "error", loggable(err))
	}
}

// runAction runs a handler's action after a correction, and records the outcome in the enforcer. It skips a resource
// that is no longer managed, and a service that is meant to be stopped. The resource's next drift check reports a
// failure.
func (a *Agent) runAction(ctx context.Context, r repair) (err error) {
	action := resource.Action{Verb: r.action}
	x, watched := a.store.get(r.subject().resourceType, r.id)
	if r.resourceType == resourcetype.Commands {
		action.Args = x.Want
	} else if r.resourceType == executablesType {
		action.Digest = x.Content
	}

	if watched && (r.resourceType != servicesType || wantsRunning(x.Want)) {
		err = a.runRepair(ctx, r, action.Args, func(call caller) error {
			_, err := call.act(ctx, r.id, action)
			return err
		})
	}

	// An error after ctx has ended is not a failure: the agent is stopped when it restarts its own service.
	a.enforcer.recordRestart(r.handles, err != nil && ctx.Err() == nil)
	return err
}

// repeatFailedActions retries the handlers on a resource that failed after an earlier correction. The caller holds the
// resource's lock.
func (a *Agent) repeatFailedActions(ctx context.Context, of repair) error {
	for _, r := range a.enforcer.failedActions(of.resourceType, of.id) {
		r.trial = of.trial
		if err := a.runAction(ctx, r); err != nil {
			return err
		}
	}

	return nil
}

// isNotified reports whether a correction has sent a notification whose handler has not succeeded yet.
func (e *enforcer) isNotified(key string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, ok := e.stored.Restarts[key]
	return ok
}

// isActionDue reports whether an action is to run now.
func (e *enforcer) isActionDue(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stored.Restarts[r.handles].Due && !e.isPaused() && !e.isSuspended(r.subject()) && !e.hasFailedBuild(r)
}

// failedActions returns the actions on a watched resource that have failed after a correction.
func (e *enforcer) failedActions(resourceType, id string) (failed []repair) {
	e.mu.Lock()
	defer e.mu.Unlock()

	for key, outcome := range e.stored.Restarts {
		if outcome.Failed.IsZero() {
			continue
		}

		if r := e.findRepair(key); r.action != "" && r.subject().resourceType == resourceType && r.id == id {
			failed = append(failed, r)
		}
	}

	slices.SortFunc(failed, func(a, b repair) int { return e.actionIndex(a.handles) - e.actionIndex(b.handles) })
	return failed
}

// addFailedActions adds a difference to d if a handler on the resource failed after a correction and d shows no other
// drift.
func (e *enforcer) addFailedActions(name, id string, d *resource.Diff) {
	if failed := e.failedActions(name, id); len(failed) > 0 && d.Empty() {
		d.Add(resourcetype.Differs, false,
			fmt.Sprintf("its %s failed after a correction", strings.TrimPrefix(failed[0].action, "try-")))
	}
}

// repairOf returns the repair for a key of corrections.Restarts: an action, or the restart of a service.
func (e *enforcer) repairOf(key string) repair {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.findRepair(key)
}

// findRepair is repairOf for a caller that holds mu.
func (e *enforcer) findRepair(key string) repair {
	if at := e.actionIndex(key); at >= 0 {
		return actionOf(slices.Concat(e.policy.Rules.Applications...)[at])
	}

	return repair{resourceType: servicesType, id: key}
}

// actionIndex returns the position of a notification's action among all groups of the policy, or -1. The caller holds
// mu.
func (e *enforcer) actionIndex(key string) int {
	return slices.IndexFunc(slices.Concat(e.policy.Rules.Applications...), func(g wire.RuleGroup) bool {
		return g.Handles == key && len(g.Resources) > 0
	})
}
