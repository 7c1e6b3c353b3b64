package revision

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// PutGenerated adds a secret that was generated for a host to the host's view, which must have no such setting. Views
// that were made earlier may not show it.
//
// The latest state may have a setting with the same key that the host has yet to receive. The secret is then stored as
// that setting's earlier version, so the host's turn replaces it, and a cancel keeps it.
func PutGenerated(tx *state.Tx, secret *model.SettingRow) error {
	if !exists(tx, tableSetting, secret.Key()) {
		if err := state.Put(tx, secret); err != nil {
			return err
		}
	}

	// Find the layer of the view that hides the tables, in the same order as overlay does.
	name := state.NameOf(secret)
	rows := &state.RowSet{}
	rows.Put(secret)
	track := TrackOfHost(tx, secret.Owner.ID)
	if track != model.MainTrack {
		if u := rolloutInView(tx, secret, track); u != nil {
			return replaceInRollout(tx, *u, rows)
		}

		if Holds(tx, track, name) {
			rows.Merge(heldRows(tx, track))
			return storeHeld(tx, track, rows)
		}
	}

	if u := rolloutInView(tx, secret, model.MainTrack); u != nil {
		return replaceInRollout(tx, *u, rows)
	}

	return nil
}

// rolloutInView returns the rollout of a track that decides which version of its own setting a host sees, or nil.
func rolloutInView(r state.Reader, setting *model.SettingRow, track model.TrackID) (hiding *model.UnreleasedRow) {
	position := PositionOf(r, setting.Owner.ID)
	for _, u := range ListUnreleased(r, setting.Owner.OrgID) {
		isLayer := u.Track == track && u.Open != slices.Contains(position, u.Rollout)
		if !isLayer || !state.MustRowSet(r, u.OrgID, u.Before).Has(state.NameOf(setting)) {
			continue
		}

		if !u.Open {
			return u
		}

		hiding = u
	}

	return hiding
}

// replaceInRollout replaces some of the rows that a rollout lays over views: its earlier rows if it is open, and
// otherwise the rows that its hosts have kept.
func replaceInRollout(tx *state.Tx, u model.UnreleasedRow, rows *state.RowSet) (err error) {
	if !u.Open {
		if u.After, err = storeReplaced(tx, u.OrgID, u.After, rows); err != nil {
			return err
		}

		return state.Put(tx, &u)
	}

	// Only the first revision that has written a row has the released version as its earlier one.
	for _, id := range u.Revisions {
		row, ok := state.Edit[model.RevisionRow](tx, model.RevisionKey(u.OrgID, id))
		if ok && slices.ContainsFunc(rows.Names(), WrittenBy(tx, row)) {
			return rebase(tx, row, rows)
		}
	}

	return nil
}
