package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Trigger controls which changes a write queues on hosts (contract section 1.3).
type Trigger struct {
	Handlers bool // write the files that change, and run the handlers of applications
	Force    bool // apply everything, even without a difference
	Purge    bool // an uninstall also removes what was there before the application
}

// withHandlers runs write, which modifies the given setting keys of an owner. For each affected context, it queues one
// change with the files that now render differently and the handlers whose keys have a new effective value. If
// t.Handlers is false, it queues nothing and only marks those files as not applied (contract section 4.2).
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

// hostVariableChanged must be called after a write that changes the template variable _host for the hosts at or below
// an owner, such as a rename. It marks the affected files as not applied, and sends nothing.
func hostVariableChanged(tx *state.Tx, o model.Owner) error {
	return withHandlers(tx, o, []string{plan.HostVariable}, Trigger{}, func() error { return nil })
}

// Limits up to which a write queues its changes in its own transaction. A larger write creates a deferred plan.
const (
	maxDirect      = 64       // applications on hosts that may change
	maxDirectBytes = 96 << 10 // bytes of changes and contents
)

// DeferChanges makes the transaction's later edits create deferred plans, no matter how few hosts they affect. Use it
// to retry a write that did not fit a commit together with its rollout.
func DeferChanges(tx *state.Tx) { *deferring(tx) = true }

func deferring(tx *state.Tx) *bool {
	type key struct{}
	return state.Cached(tx, key{}, func() *bool { return new(bool) })
}

// withChanges runs write and queues the resulting changes on hosts. p describes the write, and is stored as a deferred
// plan if the write is too large to plan now. Inside Together, most planning is postponed until the site's last write.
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

// planChanges queues the changes that follow from everything written since before, or stores p as a deferred plan.
// planned lists the ids of contexts whose changes the caller has already queued.
func planChanges(tx *state.Tx, before state.Reader, p model.DeferredPlan, planned ...string) error {
	scope := plan.NewScope(before, tx, &p)
	p.Readers = scope.Readers()
	size := scope.Size()
	deferRequested := size > len(planned) && *deferring(tx) && runningPlanOf(tx).plan == nil

	// Unused applications can be deleted only after earlier plans have uninstalled them, so they need a plan too.
	if size > maxDirect || len(p.Unused) > 0 || deferRequested {
		return deferPlan(tx, p)
	}

	contexts := slices.DeleteFunc(scope.Contexts(), func(ctx *model.ContextRow) bool {
		return slices.Contains(planned, ctx.ID)
	})
	return withGenerated(tx, contexts, func() error { return queueDirectly(tx, scope, contexts) })
}

// queueDirectly plans the given contexts (applications on hosts) and queues their changes in the current transaction.
// If the changes exceed maxDirectBytes, it queues none of them and stores a deferred plan instead, which the leader
// runs in batches.
func queueDirectly(tx *state.Tx, scope *plan.Scope, contexts []*model.ContextRow) error {
	// Plan everything before queuing anything, because the total size decides whether to defer.
	size := 0
	drafts := make([]plan.Draft, len(contexts))
	for i, installed := range contexts {
		drafts[i] = scope.Draft(tx, installed)
		if len(drafts[i].Tasks) > 0 {
			size += drafts[i].Size()
		}

		if size > maxDirectBytes {
			return deferPlan(tx, *scope.Write)
		}
	}

	for i, installed := range contexts {
		// If the write makes an application's templates fail, the application keeps the resources that they last produced. It
		// may likewise keep the machine's earlier facts. Carryover has whatever is kept, which must be stored before anything
		// else is planned for the host.
		if err := storeRetainedInputs(tx, installed, drafts[i].Carryover); err != nil {
			return err
		}
	}

	var compare []string // contexts are ordered by host, so duplicates are adjacent
	for i, installed := range contexts {
		if _, err := QueueChange(tx, installed.HostID, drafts[i]); err != nil {
			return err
		}

		// Compare means that the machine may differ from its desired state even after these tasks.
		if drafts[i].Compare {
			compare = append(compare, installed.HostID)
		}
	}

	for _, hostID := range slices.Compact(compare) {
		if err := compareApplied(tx, hostID); err != nil {
			return err
		}
	}

	return nil
}

// compareApplied catches a host up on deferred plans, and then checks whether it is in sync with its desired state.
func compareApplied(tx *state.Tx, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	return agents.CompareApplied(tx, hostID)
}
