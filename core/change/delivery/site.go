package delivery

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ApplySite runs the writes of a site. Checks that depend on several objects wait until after the last write, because
// only the final state matters.
func ApplySite(tx *state.Tx, orgID string, writes func() error) error {
	tx.AllowLarge()
	tx.Note(ApplyingSite(true))
	if err := writes(); err != nil {
		return err
	}

	if err := resolveHostLists(tx, orgID); err != nil {
		return err
	}

	tx.Note(ApplyingSite(false))
	if len(state.Changed[model.RoleRow](tx)) == 0 {
		return nil // CheckRoles covers the other writes
	}

	return ValidateRoles(tx, orgID)
}

// ApplyingSite is the note with which ApplySite marks the start and the end of a site's writes.
type ApplyingSite bool

// IsApplyingSite reports whether the transaction is in the middle of the writes of a site.
func IsApplyingSite(tx *state.Tx) bool {
	notes := state.Notes[ApplyingSite](tx)
	return len(notes) > 0 && bool(notes[len(notes)-1])
}
