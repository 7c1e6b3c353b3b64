package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// UpcomingChanges estimates how many hosts have yet to receive changes from an organization's deferred plans. A host
// that caught up early is still counted until the Planner reaches it.
func UpcomingChanges(r state.Reader, orgID string) int {
	n := 0
	for _, i := range state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) {
		left := max(i.Hosts, 1)
		if m, ok := state.Get[model.DeferredProgress](r, i.Key()); ok {
			left -= m.Given
		}

		n += max(left, 0)
	}

	return n
}

// affectedHosts returns how many hosts with a machine a deferred plan may affect, for the quota of changes in flight.
// It returns a cheap upper bound if that already fits the quota, and counts the hosts only otherwise.
func affectedHosts(tx *state.Tx, deferred *model.DeferredPlan) int {
	// The write saves values without sending them, so it queues no changes.
	if deferred.Delta.Unsent {
		return 0
	}

	// An estimate is enough, so do not let these reads conflict with other writes.
	r := tx.Untracked()
	before := tx.Before()
	bound := len(state.Keys[model.MachineRow](r, model.MachinesOf(deferred.OrgID)))
	if !deferred.Delta.AllHosts {
		bound = min(bound, plan.DeferredScope(r, deferred).Size()+len(deferred.Delta.HostIDs))
	}

	inFlightBound := len(state.Keys[model.Change](before, model.OpenChanges)) + UpcomingChanges(before, deferred.OrgID)
	if !deferred.Delta.Roles && inFlightBound+bound <= lookup.QuotaOf(before, deferred.OrgID).ChangesInFlight {
		return bound
	}

	return len(slices.DeleteFunc(deferredHosts(r, deferred), func(id string) bool { return !HasMachine(r, id) }))
}

// HistoryOnly is the note of a transaction that deletes, cancels or reverts something. It adds nothing but history and
// the changes that undo things on hosts, so the byte quota must not refuse it.
type HistoryOnly struct{}

// exemptIfDeleting notes HistoryOnly if a diff deletes something, and the transaction has so far only reduced what the
// organization stores.
func exemptIfDeleting(tx *state.Tx, diff revision.Diff) {
	isDeleted := func(name state.RowName) bool { return diff.After.Row(tx, name) == nil }
	if (slices.ContainsFunc(diff.Names(), isDeleted) || deletesPart(tx)) && state.StorageGrowth(tx)[diff.OrgID] < 0 {
		tx.Note(HistoryOnly{})
	}
}

// deletesPart reports whether a transaction deletes a file or a parameter of an application.
func deletesPart(tx *state.Tx) bool {
	count := func(app *model.ApplicationRow) int { return len(app.Document.Files) + len(app.Document.Parameters) }
	return slices.ContainsFunc(state.Changed[model.ApplicationRow](tx),
		func(app state.RowChange[model.ApplicationRow]) bool {
			return app.Old != nil && app.New != nil && count(app.New) < count(app.Old)
		})
}
