package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Declassifies reports whether a transaction removes the mark as secret from a setting or a parameter.
// A later read could then show the value without counting as a read of secrets.
func Declassifies(tx *state.Tx) bool {
	for _, change := range state.Changed[model.SettingRow](tx) {
		if change.Old == nil || change.New == nil {
			continue
		}

		if !model.ParseSecrecy(change.New.Schema).Covers(model.ParseSecrecy(change.Old.Schema)) {
			return true
		}
	}

	return slices.ContainsFunc(ParameterEdits(tx), func(edit ParameterEdit) bool {
		return edit.New != nil && len(lostSecrets(tx, edit.Old, edit.New)) > 0
	})
}
