package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

const executablesCollection = "executables"

// notifiedBy returns the notifications that the outcome of a step makes due.
func notifiedBy(s step, r wire.StepResult) []string {
	if r.Changed || r.Status == wire.StatusInterrupted {
		return s.Notifies
	}

	return nil
}

// isNotified reports whether an order or a correction has made a notification due, and its action has not succeeded
// since.
func (a *Agent) isNotified(key string) bool {
	return a.journal.RestartDue(key) || a.enforcer.owes(key)
}

// settleNotification returns how the outcome of an action changes its notification, or nil.
func (a *Agent) settleNotification(s step, status wire.Status) *journal.RestartDebt {
	ok := status == wire.StatusOK
	due := a.journal.RestartDue(s.Handles)
	if ok && a.enforcer.owes(s.Handles) {
		a.enforcer.restarted(s.Handles, false)
	}

	if (ok && due) || (!ok && !due && !s.IfNotified) {
		return &journal.RestartDebt{Key: s.Handles, Due: !due}
	}

	return nil
}

// addCommands gives each step that runs a command the attributes with which that is applied: by this order, or else by
// an earlier one.
func (ex *execution) addCommands() {
	applied := map[string]json.RawMessage{}
	for i := range ex.steps {
		switch s := &ex.steps[i]; {
		case s.Collection != collection.Commands:
		case s.Verb == wire.VerbApply:
			applied[s.Resource] = s.Want
		case s.Verb == wire.VerbAct:
			s.Args = applied[s.Resource]
			if s.Args == nil {
				s.Args = ex.a.store.want(s.Collection, s.Resource)
			}
		}
	}
}

// actionOf returns the repair that runs the action of a group.
func actionOf(g wire.RuleGroup) repair {
	return repair{collection: g.Collection, id: g.Resources[0], action: g.Action, handles: g.Handles, risky: g.Risky}
}

// subject returns the watched resource that a repair concerns.
func (r repair) subject() repair {
	if r.collection == executablesCollection {
		r.collection = "files"
	}

	return r
}

// react runs the action of a handler after a correction, if it is due. The caller holds the lock of its resource.
func (a *Agent) react(ctx context.Context, r repair) {
	if !a.enforcer.actionDue(r) {
		return
	}

	if x, watched := a.store.get(r.subject().collection, r.id); watched {
		err := a.checkMounts(ctx, x, nil)
		a.enforcer.postpone(r.key(), err)
		if err != nil {
			return
		}
	}

	if err := a.runAction(ctx, r); err != nil {
		a.log.Warn("a handler failed after a correction", "collection", r.collection,
			"resource", r.id, "error", loggable(err))
	}
}

// runAction runs the action of a handler outside of an order, and records its outcome. The next check of its resource
// reports a failure.
func (a *Agent) runAction(ctx context.Context, r repair) (err error) {
	action := resource.Action{Verb: r.action}
	x, watched := a.store.get(r.subject().collection, r.id)
	if r.collection == collection.Commands {
		action.Args = x.Want
	} else if r.collection == executablesCollection {
		action.Digest = x.Content
	}

	if watched && (r.collection != servicesCollection || wantsRunning(x.Want)) {
		err = a.runRepair(ctx, r, action.Args, func(call caller) error {
			_, err := call.act(ctx, r.id, action)
			return err
		})
	}

	a.enforcer.restarted(r.handles, err != nil && ctx.Err() == nil) // the agent stops during its own restart
	return err
}

// repeatFailedActions runs the actions on a resource again that have failed after a correction. The caller holds its
// lock.
func (a *Agent) repeatFailedActions(ctx context.Context, of repair) error {
	for _, r := range a.enforcer.failedActions(of.collection, of.id) {
		r.trial = of.trial
		if err := a.runAction(ctx, r); err != nil {
			return err
		}
	}

	return nil
}

// owes reports whether a correction has made a notification due, and its action has not succeeded since.
func (e *enforcer) owes(key string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, ok := e.stored.Restarts[key]
	return ok
}

// actionDue reports whether an action is to run now.
func (e *enforcer) actionDue(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stored.Restarts[r.handles].Due && !e.paused() && !e.suspended(r.subject())
}

// failedActions returns the actions on a watched resource that have failed after a correction.
func (e *enforcer) failedActions(collection, id string) (failed []repair) {
	e.mu.Lock()
	defer e.mu.Unlock()

	for key, outcome := range e.stored.Restarts {
		if outcome.Failed.IsZero() {
			continue
		}

		if r := e.findRepair(key); r.action != "" && r.subject().collection == collection && r.id == id {
			failed = append(failed, r)
		}
	}

	slices.SortFunc(failed, func(a, b repair) int { return e.actionIndex(a.handles) - e.actionIndex(b.handles) })
	return failed
}

// addFailedActions adds to the differences of a resource that a handler has failed on it.
func (e *enforcer) addFailedActions(name, id string, d *resource.Diff) {
	if failed := e.failedActions(name, id); len(failed) > 0 && d.Empty() {
		d.Add(collection.Differs, false,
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

	return repair{collection: servicesCollection, id: key}
}

// actionIndex returns the position of a notification's action among all groups of the policy, or -1. The caller holds
// mu.
func (e *enforcer) actionIndex(key string) int {
	return slices.IndexFunc(slices.Concat(e.policy.Rules.Applications...), func(g wire.RuleGroup) bool {
		return g.Handles == key && len(g.Resources) > 0
	})
}
