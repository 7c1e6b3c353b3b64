package orchestrate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func restorer() revision.Restorer { return revision.Restorer{Delete: deleteRow} }

// CancelRevisions removes the revisions of an unreleased rollout from the desired state, without changing any machine.
// It does nothing for any other rollout. The caller stores ro.
func CancelRevisions(tx *state.Tx, ro *model.RolloutRow) error {
	u, ok := state.Get[model.UnreleasedRow](tx, ro.Key())
	if !ok || !u.Open {
		return nil
	}

	ro.Unreleased = false
	ro.Windows = nil
	if err := delivery.Cancel(tx, u, restorer()); err != nil {
		return err
	}

	return unmarkReverted(tx, u)
}

// unmarkReverted undoes MarkReverted for the reverts among the canceled revisions of u, so that the original revisions
// can be reverted again.
func unmarkReverted(tx *state.Tx, u *model.UnreleasedRow) error {
	isRevert := func(id string) bool {
		row, ok := state.Get[model.RevisionRow](tx, model.RevisionKey(u.OrgID, id))
		return ok && len(row.Undoes) > 0
	}

	if !slices.ContainsFunc(u.Revisions, isRevert) {
		return nil
	}

	for _, original := range state.List[model.RevisionRow](tx.Untracked(), model.ObjectsOf(u.OrgID)) {
		if !slices.Contains(u.Revisions, original.RevertedBy) {
			continue
		}

		err := revision.Update(tx, u.OrgID, original.ID, func(row *model.RevisionRow) { row.RevertedBy = "" })
		if err != nil {
			return err
		}

		if err := reinstate(tx, original); err != nil {
			return err
		}
	}

	return nil
}

// reinstateRollout undoes the mark on a rollout whose revert was canceled. A released rollout that some host has not
// finished keeps the mark, because the revert has taken over that host's change.
func reinstateRollout(tx *state.Tx, original *model.RevisionRow) error {
	ro, ok := state.Edit[model.RolloutRow](tx, model.RolloutKey(original.OrgID, original.Rollout))
	if !ok || ro.Outcome != model.RolloutReverted {
		return nil
	}

	isUnfinished := func(row *model.RolloutHostRow) bool { return row.State != model.RolloutSucceeded }
	switch {
	case original.Canceled:
		ro.Outcome = model.RolloutCanceled
	case slices.ContainsFunc(state.List[model.RolloutHostRow](tx.Untracked(), model.ObjectsOf(ro.Key())), isUnfinished):
		return nil
	default:
		ro.Outcome = ""
		ro.Halt = ""
	}

	ro.ReplacedBy = ""
	return state.Put(tx, ro)
}

// reinstate updates what depends on a revision whose revert was canceled. If the revision is a revert too, it is in
// effect again.
func reinstate(tx *state.Tx, original *model.RevisionRow) error {
	if err := reinstateRollout(tx, original); err != nil {
		return err
	}

	if original.Canceled {
		return nil
	}

	for _, id := range original.Undoes {
		err := revision.Update(tx, original.OrgID, id, func(row *model.RevisionRow) { row.RevertedBy = original.ID })
		if err != nil {
			return err
		}
	}

	return nil
}

// RevertRevisions writes back the rows from before the given revisions, which are ordered from the oldest, and begins
// ro to deliver them. For a canceled revision, it takes the revision off the hosts that have it. It returns a Conflict
// error if a row was edited again, or if a revision has expired.
func RevertRevisions(tx *state.Tx, ro *model.RolloutRow, ids []string, waves model.Waves) error {
	tx.AllowLarge() // as the site that made the revisions could
	tx.Note(delivery.HistoryOnly{})
	hasEffect := false
	for _, id := range slices.Backward(ids) {
		row, ok := state.Get[model.RevisionRow](tx, model.RevisionKey(ro.OrgID, id))
		if !ok {
			return model.Errorf(model.Conflict, "the revision has expired: make the opposite change instead")
		}

		hasEffect = hasEffect || row.RevertedBy == ""
		if err := revertRevision(tx, row); err != nil {
			return err
		}
	}

	if !hasEffect {
		return model.Errorf(model.Conflict, "its revisions were already reverted: see muster revision list")
	}

	if _, err := delivery.BeginRollout(tx, ro, waves); err != nil {
		return err
	}

	return MarkReverted(tx, ro, ids)
}

// MarkReverted records that the last revision of ro reverts the revisions with the given IDs.
func MarkReverted(tx *state.Tx, ro *model.RolloutRow, ids []string) error {
	own := ro.Revisions[len(ro.Revisions)-1]
	for _, id := range ids {
		row, ok := state.Get[model.RevisionRow](tx, model.RevisionKey(ro.OrgID, id))
		if !ok || row.RevertedBy != "" {
			continue
		}

		if err := markReverted(tx, row, own, ids); err != nil {
			return err
		}

		err := revision.Update(tx, ro.OrgID, own, func(revert *model.RevisionRow) {
			revert.Reverts = row.ID
			revert.Undoes = append(revert.Undoes, row.ID)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// markReverted records that the revision with the ID own reverts row. The revisions that row has reverted are then in
// effect again, unless they are among the IDs that own reverts too.
func markReverted(tx *state.Tx, row *model.RevisionRow, own string, reverted []string) error {
	for _, id := range row.Undoes {
		err := revision.Update(tx, row.OrgID, id, func(original *model.RevisionRow) {
			if original.RevertedBy == row.ID && !slices.Contains(reverted, id) {
				original.RevertedBy = ""
			}
		})
		if err != nil {
			return err
		}
	}

	return revision.Update(tx, row.OrgID, row.ID, func(row *model.RevisionRow) { row.RevertedBy = own })
}

func revertRevision(tx *state.Tx, row *model.RevisionRow) error {
	if row.RevertedBy != "" {
		return nil
	}

	diff := revision.PeekDiff(tx, row)
	if row.EditsTrack() {
		delivery.EditTrack(tx, row.Track, model.RevisionRevert, diff)
	}

	if row.Canceled {
		tx.Note(delivery.Withdrawn{RevisionRow: row})
		return nil
	}

	if row.EditsTrack() {
		return restorer().RevertInTrack(tx, row)
	}

	if err := restorer().Revert(tx, diff); err != nil {
		return err
	}

	if err := delivery.RefreshRestoredLists(tx, diff); err != nil {
		return err
	}

	return checkRestored(tx, diff)
}

// checkRestored validates the rows that a revert has restored against everything that has changed since.
func checkRestored(tx *state.Tx, diff revision.Diff) error {
	for _, name := range diff.Names() {
		row, _ := state.GetRow(tx, name.Table, name.Key)
		if setting, ok := row.(*model.SettingRow); ok {
			writer := newSettingWriter(tx, setting.Owner)
			if err := errors.Join(writer.checkNotFinal(tx, setting.Name), checkLinkCycle(tx, setting)); err != nil {
				return err
			}
		}

		if row != nil {
			continue
		}

		if err := checkDeleted(tx, diff.After.Row(tx, name)); err != nil {
			return err
		}
	}

	return delivery.ValidateRoles(tx, diff.OrgID)
}

// checkDeleted returns a Conflict error if a workflow names an object that a revert has deleted.
func checkDeleted(tx *state.Tx, row state.Row) error {
	switch row := row.(type) {
	case *model.ApplicationRow:
		return CheckNotInWorkflow(tx, row.ID, "application", row.Name)
	case *model.HostgroupRow:
		return CheckNotInWorkflow(tx, row.ID, "host group", row.Name)
	}

	return nil
}

// ReturnTo restores the state that a track had released at a time, and begins ro to deliver it. The rollout also takes
// canceled revisions off the track's hosts. The caller must have canceled the track's open rollouts.
//
// It returns a Conflict error if nothing has changed since, if the history does not reach back that far, or if an
// object that it would delete is still in use.
func ReturnTo(
	tx *state.Tx, ro *model.RolloutRow, track model.TrackID, at time.Time, waves model.Waves,
) (revision.Return, error) {
	back, err := revision.PlanReturn(tx, ro.OrgID, track, at)
	if err != nil {
		return back, err
	}

	subject := revision.TrackName(tx, track)
	if track == model.MainTrack {
		subject = "the desired state"
	}

	if back.Diff.IsEmpty() && len(delivery.UnreleasedIn(tx.Before(), ro.OrgID, track)) == 0 {
		return back, model.Errorf(model.Conflict, "nothing to revert: %s is as it was at %s", subject, model.FormatTime(at))
	}

	if err := restoreEarlier(tx, track, back); err != nil {
		return back, err
	}

	tx.Note(delivery.HistoryOnly{})
	tx.Note(delivery.TakesOver(track))
	ro.Reverts = true
	ro.Title = "Return " + subject + " to " + model.FormatTime(at)
	if back.Number > 0 {
		ro.Title = fmt.Sprintf("Return %s to revision %d", subject, back.Number)
	}

	if _, err := delivery.BeginRollout(tx, ro, waves); err != nil {
		return back, err
	}

	return back, markReturned(tx, ro, back)
}

// restoreEarlier writes the earlier rows of a return to the head of a track.
func restoreEarlier(tx *state.Tx, track model.TrackID, back revision.Return) error {
	if track != model.MainTrack {
		delivery.EditTrack(tx, track, model.RevisionRevert, back.Diff)
		return restorer().Rewind(tx, track, back.Diff, func(name state.RowName) bool { return back.IsDirect(tx, name) })
	}

	if err := restorer().Revert(tx, back.Diff); err != nil {
		return err
	}

	return checkRestored(tx, back.Diff)
}

// markReturned records that the revision of ro reverts the revisions since an earlier time.
func markReturned(tx *state.Tx, ro *model.RolloutRow, back revision.Return) error {
	ids := revision.IDs(back.Undoes)
	own := ro.Revisions[len(ro.Revisions)-1]
	for _, row := range back.Undoes {
		// A revision of which nothing is restored, such as the rotation of a secret, is still in effect.
		if row.RevertedBy != "" || !slices.ContainsFunc(back.Diff.Names(), revision.WrittenBy(tx, row)) {
			continue
		}

		if err := markReverted(tx, row, own, ids); err != nil {
			return err
		}
	}

	return revision.Update(tx, ro.OrgID, own, func(row *model.RevisionRow) { row.Undoes = ids })
}
