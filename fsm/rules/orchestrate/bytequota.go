package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// checkByteQuota returns Forbidden if a transaction would exceed the byte quota of an organization. Concurrent
// transactions may together exceed it by what they add. While the disk of a node is nearly full, it refuses all growth.
func checkByteQuota(tx *state.Tx) error {
	if len(state.Notes[historyOnly](tx)) > 0 {
		return nil
	}

	for org, more := range state.StorageGrowth(tx) {
		if more <= 0 {
			continue
		}

		if err := state.GrowthRefused(tx); err != nil {
			return err
		}

		q := QuotaOf(tx.Before(), org)
		has := state.StoredBytes(tx, org)
		if has+more > int64(q.Bytes) {
			return model.Errorf(model.Forbidden, "the organization's quota for bytes is %d, it has %d and this would add %d: "+
				"remove some, or ask a cluster administrator for more", q.Bytes, has, more)
		}
	}

	return nil
}

// RemainingBytes returns how many more bytes an organization may store.
func RemainingBytes(r state.Reader, org string) int64 {
	if state.GrowthRefused(r) != nil {
		return 0
	}

	return int64(QuotaOf(r, org).Bytes) - state.StoredBytes(r, org)
}

// historyOnly is the note of a transaction that deletes, cancels or reverts something. It adds nothing but history and
// the changes that undo things on hosts, so the byte quota must not refuse it.
type historyOnly struct{}

// exemptIfDeleting notes historyOnly if a diff deletes something, and the transaction has so far only reduced what the
// organization stores.
func exemptIfDeleting(tx *state.Tx, diff revision.Diff) {
	isDeleted := func(name state.RowName) bool { return diff.After.Row(tx, name) == nil }
	if (slices.ContainsFunc(diff.Names(), isDeleted) || deletesPart(tx)) && state.StorageGrowth(tx)[diff.OrgID] < 0 {
		tx.Note(historyOnly{})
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
