package fleet

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// deferred is a deferred plan: a request that affects many hosts, whose changes the leader is still creating host by
// host. It alters the state that those hosts show before any of their rows is written.
type deferred struct {
	r         state.Reader
	plan      *model.DeferredPlan
	scope     *plan.Scope
	owners    map[string]bool  // IDs of the owners of the settings that it affects
	byProfile map[profile]bool // cached results of concerns, for hosts that own none of those settings
}

func readDeferred(r state.Reader, orgID string) (all []deferred) {
	for _, p := range state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) {
		scope := plan.DeferredScope(r, p)
		all = append(all, deferred{r, p, scope, scope.OwnerIDs(), map[profile]bool{}})
	}

	return all
}

// concerns reports whether the write may affect an idle host. It reads the rows of only one host of each profile.
func (d deferred) concerns(rec *record) bool {
	// After a release, hosts with the same profile differ in whether they have had their turn.
	isPerHost := d.plan.Released != "" || len(d.plan.Except) > 0 || d.plan.PerTrack
	if d.owners[rec.Row.ID] || isPerHost ||
		slices.ContainsFunc(rec.installations, func(c *model.InstallationRow) bool { return d.owners[c.ID] }) {
		return document.IsUpcomingFor(d.r, d.plan, d.scope, rec.Row.ID)
	}

	concerns, known := d.byProfile[rec.profile]
	if !known {
		concerns = d.scope.Concerns(rec.Row.ID)
		d.byProfile[rec.profile] = concerns
	}

	return concerns
}

// awaited returns the work that the deferred plans still have for a host.
func awaited(rec *record, writes []deferred) (a document.Awaited) {
	for _, d := range writes {
		if write := d.plan; rec.idle && write.Sequence > rec.planned && d.concerns(rec) {
			a.Changes = a.Changes || !write.Delta.Unsent
			a.Comparison = a.Comparison || write.Delta.Unsent
		}
	}

	return a
}

// addAwaited updates the host's summary to show the work that deferred plans still have for it.
func (h *Host) addAwaited() {
	s := &h.Summary
	doc := model.Host{State: s.State, Sync: s.Sync}
	h.awaited.AddTo(&doc)
	s.State = doc.State
	s.Sync = doc.Sync
	isUncertain := h.awaited.Comparison && (s.Status == model.StatusInSync || s.Status == model.StatusNotApplied)
	if (h.awaited.Changes && !h.isDisconnected()) || isUncertain {
		s.Status = model.StatusUpdating
		s.Reason = doc.Reason
		s.Since = ""
		s.Failure = nil
	}
}
