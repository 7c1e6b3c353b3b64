package revision

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// An application's belongings are the objects that it owns: its RPM modules and Git repositories. No host receives
// them, so they have no versions. They are deleted with the application, however, and have to come back with it. A diff
// that creates or deletes an application therefore keeps them in the row set that has the application.

// isBelonging reports whether a row is in one of the tables of belongings.
func isBelonging(name state.RowName) bool {
	return name.Table == (*model.RpmModuleRow)(nil).Table() || name.Table == (*model.GitRow)(nil).Table()
}

// captureBelongings adds the belongings that an application has in r to a set.
func captureBelongings(set *state.RowSet, r state.Reader, appID string) {
	for _, t := range model.TypesOf(tableApplication) {
		for _, key := range state.RowKeys(r, t.Name, model.ObjectsOf(appID)) {
			set.Capture(r, state.RowName{Table: t.Name, Key: key})
		}
	}
}

// restoreBelongings stores the belongings that a set has for an application which was just restored.
func restoreBelongings(tx *state.Tx, set *state.RowSet, appID string) error {
	kept := state.Overlay(tx.Snapshot(), nil, set)
	if err := restoreObjects[model.RpmModuleRow](tx, kept, appID); err != nil {
		return err
	}

	return restoreObjects[model.GitRow](tx, kept, appID)
}

// restoreObjects copies an owner's objects of one type from kept to the transaction.
func restoreObjects[T any, P interface {
	*T
	state.Row
	Base() *model.Object
}](tx *state.Tx, kept state.Reader, ownerID string) error {
	for _, old := range state.List[T, P](kept, model.ObjectsOf(ownerID)) {
		// A diff of several revisions can have two objects that have used one name at different times.
		if _, isTaken := state.Find[T, P](tx, model.ObjectNamed(ownerID, P(old).Base().Name)); isTaken {
			continue
		}

		object := *old
		if err := state.Put[T, P](tx, &object); err != nil {
			return err
		}
	}

	return nil
}
