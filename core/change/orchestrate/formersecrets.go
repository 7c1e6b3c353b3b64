package orchestrate

import (
	"bytes"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// returningSecrets is the note with which WithFormerSecrets marks the start and the end of its write.
type returningSecrets map[string]*model.FormerSecretRow

// WithFormerSecrets calls write, which must change the settings of only one owner. Where write would generate or unseal
// a secret whose key is in former, it stores that earlier value instead. The caller checks that the owner may have it.
func WithFormerSecrets(tx *state.Tx, former map[string]*model.FormerSecretRow, write func() (any, error)) (any, error) {
	if len(former) > 0 {
		tx.Note(returningSecrets(former))
		defer tx.Note(returningSecrets(nil))
	}

	return write()
}

// RestoreSetting stores a former secret under an owner that the transaction has just created again.
func RestoreSetting(tx *state.Tx, row *model.SettingRow) error {
	if err := state.Put(tx, row); err != nil || row.Owner.Level != model.LevelRole {
		return err
	}

	return followRoleSettings(tx, row.Owner.ID)
}

// returningSecret returns the earlier row whose value a setting gets because of WithFormerSecrets, or nil.
func returningSecret(tx *state.Tx, doc *model.Setting) *model.SettingRow {
	if doc.Generate == 0 && doc.Sealed == "" {
		return nil
	}

	notes := state.Notes[returningSecrets](tx)
	if len(notes) == 0 {
		return nil
	}

	if former := notes[len(notes)-1][doc.Key]; former != nil {
		return &former.Setting
	}

	return nil
}

// forgetFormerSecret ensures that no apply brings back a value that someone rotates or deletes by hand, perhaps because
// it has leaked. old is the row that is replaced or deleted, or nil.
func forgetFormerSecret(tx *state.Tx, old *model.SettingRow) {
	if old == nil || delivery.IsApplyingSite(tx) {
		return
	}

	for _, former := range state.List[model.FormerSecretRow](tx, model.FormerSecretsOf(old.ID)) {
		if former.Setting.Stamp == old.Stamp && bytes.Equal(former.Setting.Value, old.Value) {
			state.Delete[model.FormerSecretRow](tx, former.Key())
		}
	}
}
