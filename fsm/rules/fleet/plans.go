package fleet

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// deferred is a write whose changes are still being planned. It changes the state of many hosts without writing their
// rows.
type deferred struct {
	scope     *plan.Scope
	owners    map[string]bool  // ids of the owners of the settings that it affects
	byProfile map[profile]bool // whether it concerns the hosts that are no such owners
}

func readDeferred(r state.Reader, orgID string) (all []deferred) {
	for _, p := range state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) {
		scope := plan.NewScope(r, r, p)
		all = append(all, deferred{scope, scope.OwnerIDs(), map[profile]bool{}})
	}

	return all
}

// concerns reports whether the write may affect an idle host. It reads the rows of only one host of each profile.
func (d deferred) concerns(rec *record) bool {
	if d.owners[rec.Row.ID] ||
		slices.ContainsFunc(rec.contexts, func(c *model.ContextRow) bool { return d.owners[c.ID] }) {
		return d.scope.Concerns(rec.Row.ID, false)
	}

	concerns, known := d.byProfile[rec.profile]
	if !known {
		concerns = d.scope.Concerns(rec.Row.ID, false)
		d.byProfile[rec.profile] = concerns
	}

	return concerns
}

// awaited returns what a host is still to get from deferred writes.
func awaited(rec *record, writes []deferred) (a document.Awaited) {
	for _, d := range writes {
		if write := d.scope.Write; rec.idle && write.Sequence > rec.planned && d.concerns(rec) {
			a.Changes = a.Changes || !write.Unsent
			a.Comparison = a.Comparison || write.Unsent
		}
	}

	return a
}

// addAwaited changes the summary of a host that awaits something.
func (h *Host) addAwaited() {
	s := &h.Summary
	doc := model.Host{State: s.State, Sync: s.Sync}
	h.awaited.AddTo(&doc)
	s.State = doc.State
	s.Sync = doc.Sync
	if h.awaited.Changes ||
		(h.awaited.Comparison && (s.Status == model.StatusInSync || s.Status == model.StatusNotApplied)) {
		s.Status = model.StatusUpdating
		s.Reason = doc.Reason
		s.Since = ""
	}
}
