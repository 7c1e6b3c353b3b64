package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ApplySite runs the writes of a site. Checks that depend on several objects wait until after the last write, because
// only the final state matters.
func ApplySite(tx *state.Tx, orgID string, writes func() error) error {
	tx.AllowLarge()
	tx.Note(applyingSite(true))
	if err := writes(); err != nil {
		return err
	}

	if err := resolveHostLists(tx, orgID); err != nil {
		return err
	}

	tx.Note(applyingSite(false))
	if len(state.Changed[model.RoleRow](tx)) == 0 {
		return nil // CheckRoles covers the other writes
	}

	return checkRoles(tx, orgID)
}

// applyingSite is the note with which ApplySite marks the start and the end of a site's writes.
type applyingSite bool

func isApplyingSite(tx *state.Tx) bool {
	notes := state.Notes[applyingSite](tx)
	return len(notes) > 0 && bool(notes[len(notes)-1])
}
