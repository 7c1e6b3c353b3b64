package revision

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Return is the way back from the head of a track to the state that it had released at an earlier time.
type Return struct {
	Diff   Diff                 // from that state to the head
	Undoes []*model.RevisionRow // the revisions that were released since, the newest first
	Number int                  // of the last revision that the track had released by then, or 0
	// Actions has the actions on selections since then, which record no rows and therefore stay.
	Actions []*model.RevisionRow
}

// PlanReturn returns the way back to the state that a track had released at a time, without writing anything. The track
// must have no open rollouts. Secrets keep their current values, and so do the rows of hosts that have enrolled since.
// It returns a Conflict error if the history does not reach back to that time.
func PlanReturn(r state.Reader, orgID string, track model.TrackID, at time.Time) (Return, error) {
	if row, ok := state.Get[model.TrackRow](r, string(track)); ok && at.Before(row.Created) {
		return Return{}, model.Errorf(model.Conflict, "%s has had promoteFrom only since %s: specify a later time",
			TrackName(r, track), model.FormatTime(row.Created))
	}

	back := Return{Diff: Diff{OrgID: orgID, Before: &state.RowSet{}, After: &state.RowSet{}}}
	isComplete := true
	for number, committed := range Newest(state.Committed(r), orgID, 0) {
		// The transaction may have canceled it.
		row, _ := state.Get[model.RevisionRow](r, committed.Key())
		isComplete = number == 1 || !row.Created.After(at)
		switch isLater := cmp.Or(row.Released, row.Created).After(at); {
		case row.Before == "" && isLater:
			back.Actions = append(back.Actions, row)
		case row.Track != track || row.Canceled || row.Withdraws:
		case isLater:
			back.Undoes = append(back.Undoes, row)
			back.Diff = PeekDiff(r, row).Then(back.Diff)
		case back.Number == 0:
			back.Number = number
		}
	}

	if !isComplete {
		return back, model.Errorf(model.Conflict, "the history does not reach back to %s: see muster revision list",
			model.FormatTime(at))
	}

	// A row that is not as the revisions have left it was changed by an action, or directly in another track.
	head := Head(r, track)
	before, after := back.Diff.States(head)
	edited := DiffOf(after, head, orgID, back.Diff.Names())
	all := DiffOf(before, head, orgID, back.Diff.Names())
	if track != model.MainTrack {
		all = all.For(head, track) // a host may have left it since
	}

	back.Diff = all.Only(r, func(name state.RowName) bool {
		return !edited.Before.Has(name) && !isSecret(head, all.After.Row(r, name)) &&
			!hasEnrolledSince(r, all.HostOf(head, name), at)
	})

	return back, nil
}

// isSecret reports whether a row, which may be nil, is a secret setting.
func isSecret(r state.Reader, row state.Row) bool {
	setting, ok := row.(*model.SettingRow)
	return ok && (setting.Sealed != "" || isPlainSecret(r, setting))
}

// hasEnrolledSince reports whether a host had no machine at a time, or another one than now. It is false for "".
func hasEnrolledSince(r state.Reader, hostID string, at time.Time) bool {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	return hostID != "" && (!ok || machine.Created.After(at))
}

// IsDirect reports whether all the revisions that have changed a row since then wrote it to the latest state.
func (back Return) IsDirect(r state.Reader, name state.RowName) bool {
	return !slices.ContainsFunc(back.Undoes, func(row *model.RevisionRow) bool {
		return WrittenBy(r, row)(name) && !directRowsOf(row)(name)
	})
}
