package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Trigger says what a write causes on hosts (contract section 1.3).
type Trigger struct {
	Handlers bool // write the files that change, and run the handlers of applications
	Force    bool // apply everything, even without a difference
	Purge    bool // an uninstall also removes what was there before the application
}

// withHandlers runs write, which changes keys of an owner. For each application on a host it queues one change with the
// files whose rendering changes and the handlers for keys whose effective value changed there. Without t.Handlers it
// queues nothing, and these files are not applied (contract section 4.2).
func withHandlers(tx *state.Tx, o model.Owner, keys []string, t Trigger, write func() error) error {
	if len(keys) == 0 {
		return write()
	}

	err := withChanges(tx, model.DeferredPlan{
		OrgID:  o.OrgID,
		Kind:   model.DeferredSettings,
		Owner:  o,
		Keys:   keys,
		Force:  t.Force,
		Unsent: !t.Handlers,
	}, write)
	if err != nil || o.Level != model.LevelRole {
		return err
	}

	return followRoleSettings(tx, o.ID, t)
}

// hostVariableChanged follows a write that changed what templates read as _host at or below an owner, such as a name.
// Nothing is sent: the files that differ are not applied.
func hostVariableChanged(tx *state.Tx, o model.Owner) error {
	return withHandlers(tx, o, []string{plan.HostVariable}, Trigger{}, func() error { return nil })
}

// Limits of what a write plans itself. A larger write creates a deferred plan.
const (
	maxDirect      = 64       // contexts that may change
	maxDirectBytes = 96 << 10 // bytes of changes and contents
)

// DeferChanges makes the edits of a transaction leave deferred plans, however few hosts they concern. Use it to repeat
// a write that did not fit a commit together with its rollout.
func DeferChanges(tx *state.Tx) { *deferring(tx) = true }

func deferring(tx *state.Tx) *bool {
	type key struct{}
	return state.Cached(tx, key{}, func() *bool { return new(bool) })
}

// withChanges runs write and queues the resulting changes on hosts, or creates the deferred plan p.
func withChanges(tx *state.Tx, p model.DeferredPlan, write func() error) error {
	if collect(tx, p) {
		return write()
	}

	before := tx.Snapshot()
	if err := write(); err != nil {
		return err
	}

	return planChanges(tx, before, p)
}

// planChanges queues the changes that follow from the writes since before, or creates the deferred plan p. planned has
// the ids of contexts that need none.
func planChanges(tx *state.Tx, before state.Reader, p model.DeferredPlan, planned ...string) error {
	scope := plan.NewScope(before, tx, &p)
	p.Readers = scope.Readers()
	if n := scope.Size(); n > maxDirect || len(p.Unused) > 0 ||
		(n > len(planned) && *deferring(tx) && runningRolePlan(tx).plan == nil) {
		return deferPlan(tx, p)
	}

	contexts := slices.DeleteFunc(scope.Contexts(), func(ctx *model.ContextRow) bool {
		return slices.Contains(planned, ctx.ID)
	})
	return withGenerated(tx, contexts, func() error { return queueDirectly(tx, scope, contexts) })
}

// queueDirectly queues the changes of a write for some contexts. If they are large, it creates a deferred plan instead.
func queueDirectly(tx *state.Tx, scope *plan.Scope, contexts []*model.ContextRow) error {
	size := 0
	drafts := make([]plan.Draft, len(contexts))
	for i, ctx := range contexts {
		drafts[i] = scope.Draft(tx, ctx)
		if len(drafts[i].Tasks) > 0 {
			size += drafts[i].Size()
		}

		if size > maxDirectBytes {
			return deferPlan(tx, *scope.Write)
		}
	}

	for i, ctx := range contexts {
		if err := storeKept(tx, ctx, drafts[i].Kept); err != nil {
			return err
		}
	}

	var compare []string // sorted like the contexts
	for i, ctx := range contexts {
		if _, err := QueueChange(tx, ctx.HostID, drafts[i]); err != nil {
			return err
		}

		if drafts[i].Compare {
			compare = append(compare, ctx.HostID)
		}
	}

	for _, hostID := range slices.Compact(compare) {
		if err := compareApplied(tx, hostID); err != nil {
			return err
		}
	}

	return nil
}

// compareApplied is agents.CompareApplied after the host has got its changes of earlier writes.
func compareApplied(tx *state.Tx, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	return agents.CompareApplied(tx, hostID)
}
