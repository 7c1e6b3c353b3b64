package revision

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RouteWrite decides how a diff that the transaction has written to the latest state reaches the tracks, and updates
// the tracks accordingly. earlier is the state before the write. isImmediate reports whether a row matters only to a
// host without a machine, which never waits for its own rows.
//
// A diff that changes only one environment with PromoteFrom goes there directly, unless it builds on something that is
// waiting for promotion. Any other diff waits as a whole, so that a template and its settings arrive together.
func RouteWrite(
	tx *state.Tx, earlier state.Reader, diff Diff, isImmediate func(state.RowName) bool,
) (route model.Route, err error) {
	tracks := ListTracks(tx, diff.OrgID)
	if len(tracks) == 0 {
		return route, nil
	}

	routed := diff.Only(tx, func(name state.RowName) bool {
		return !isImmediate(name) || Holds(tx, TrackOf(tx, diff.environmentOf(tx, name)), name)
	})

	var owners []model.TrackID
	isShared := false
	for _, name := range routed.Names() {
		envID := routed.environmentOf(tx, name)
		isShared = isShared || envID == ""
		if track := TrackOf(tx, envID); !slices.Contains(owners, track) {
			owners = append(owners, track)
		}
	}

	if !isShared && !slices.ContainsFunc(owners, func(track model.TrackID) bool { return track != model.MainTrack }) {
		return route, nil
	}

	if !isShared && len(owners) == 1 {
		isDirect, err := canGoDirectly(tx, earlier, routed, owners[0])
		if isDirect || err != nil {
			return directRoute(tx, routed, owners[0]), err
		}
	}

	return model.Route{Waits: true}, holdBack(tx, tracks, routed)
}

// canGoDirectly reports whether a diff of one track's own rows is independent of everything that waits on the way to
// that track. It drops the rows that those tracks no longer need to hold.
func canGoDirectly(tx *state.Tx, earlier state.Reader, diff Diff, target model.TrackID) (bool, error) {
	own := footprintOf(tx, diff)
	for _, track := range chainOf(tx, target) {
		held := Diff{OrgID: diff.OrgID, After: &state.RowSet{}}
		held.Before = withoutRedundant(tx, earlier, diff.OrgID, track, heldRows(tx, track))
		if err := storeHeld(tx, track, held.Before); err != nil {
			return false, err
		}

		held.After.Capture(earlier, held.Names()...)
		if own.overlaps(footprintOf(tx, held)) {
			return false, nil
		}
	}

	return !slices.ContainsFunc(Overlapping(tx, model.MainTrack, diff), func(u *model.UnreleasedRow) bool {
		return u.Open && u.Waits
	}), nil
}

// directRoute returns the route of a diff that goes directly to a track. If it overlaps a rollout of that track, such
// as a promotion that has stopped on one of the environment's settings, it must join that rollout there.
func directRoute(r state.Reader, diff Diff, track model.TrackID) model.Route {
	if len(Overlapping(r, track, diff)) > 0 {
		return model.Route{Track: track, Direct: track}
	}

	return model.Route{Direct: track}
}

// holdBack makes each track keep the earlier rows of a diff, unless it has its own version already.
func holdBack(tx *state.Tx, tracks []*model.TrackRow, diff Diff) error {
	for _, track := range tracks {
		rows := &state.RowSet{}
		rows.Merge(heldRows(tx, track.ID))
		rows.Merge(diff.For(tx, track.ID).Before)
		if err := storeHeld(tx, track.ID, rows); err != nil {
			return err
		}
	}

	return keepHostLists(tx, diff.OrgID, diff.Names())
}

// DetachDirect moves the direct rollouts that a diff overlaps into their own track, and returns the names of their
// rows. A direct rollout lies below the rows that its track holds. Once the track holds one of its rows, it must lie
// above them, or it would lose control of its hosts.
//
// The other tracks then see those rows as the latest state has them, so the caller must plan them. It returns a
// Conflict error if that would let another track read an unreleased setting through a link.
func DetachDirect(tx *state.Tx, route model.Route, diff Diff) (names []state.RowName, err error) {
	for _, u := range Overlapping(tx, model.MainTrack, diff) {
		if u.Direct == model.MainTrack || (!route.Waits && u.Direct != route.Track) {
			continue
		}

		if link, ok := linkFromOtherTrack(tx, u); ok {
			return nil, model.Errorf(model.Conflict, "this overlaps rollout %s, whose unreleased value the link %s/settings/%s "+
				"would then deliver outside %s: let that rollout finish or cancel it first",
				u.Rollout, lookup.OwnerPath(tx, link.Owner), link.Key, TrackName(tx, u.Direct))
		}

		detached := *u
		detached.Track = u.Direct
		if err := state.Put(tx, &detached); err != nil {
			return nil, err
		}

		names = append(names, RowsOf(tx, u)...)
	}

	return names, nil
}

// linkFromOtherTrack returns a link through which hosts outside the track of an open direct rollout may read one of
// its settings.
func linkFromOtherTrack(r state.Reader, u *model.UnreleasedRow) (Place, bool) {
	if !u.Open {
		return Place{}, false
	}

	diff := LoadDiff(r, u.OrgID, u.Before, u.After)
	before, after := diff.States(r)
	written := DeltaOf(before, after, u.OrgID, diff.Names()).Settings
	for _, place := range Places(u.OrgID, written, Versions(r, u.OrgID)...) {
		track := model.MainTrack // a shared setting has readers in every track
		if place.Owner.Level == model.LevelEnvironment {
			track = TrackOf(r, place.Owner.ID)
		} else if hostID := hostOfOwner(place.Owner, before, after); hostID != "" {
			track = TrackOfHost(r, hostID)
		}

		if track != u.Direct {
			return place, true
		}
	}

	return Place{}, false
}

// Rewind returns the head of a track to the rows from before a diff. The rows for which isDirect returns true were
// written to the latest state too, and are restored there, unless they have been edited since.
func (rs Restorer) Rewind(tx *state.Tx, track model.TrackID, diff Diff, isDirect func(state.RowName) bool) error {
	held := withoutRedundant(tx, tx, diff.OrgID, track, privateCopy(tx, heldRows(tx, track)))
	direct := diff.Only(tx, func(name state.RowName) bool {
		installed, isInstallation := diff.Before.Row(tx, name).(*model.InstallationRow)
		hasApplication := !isInstallation || exists(tx, tableApplication, installed.AppID)
		return isDirect(name) && hasApplication && !held.Has(name) && diff.isCurrent(tx, name)
	})

	if err := rs.restore(tx, direct); err != nil {
		return err
	}

	return SetRows(tx, track, diff.Inverse())
}

// isCurrent reports whether r has a row as the diff has left it.
func (d Diff) isCurrent(r state.Reader, name state.RowName) bool {
	current, _ := state.GetRow(r, name.Table, name.Key)
	return IsSame(r, withLiveParts(r, name, d.After.Row(r, name)), current)
}

// RevertInTrack undoes a promotion, a hotfix or a revert in its track. It returns a Conflict error if the track has
// changed one of the revision's rows since.
func (rs Restorer) RevertInTrack(tx *state.Tx, row *model.RevisionRow) error {
	if !exists(tx, (*model.TrackRow)(nil).Table(), string(row.Track)) {
		return model.Errorf(model.Conflict, "its environment no longer has promoteFrom: make the opposite change instead")
	}

	diff := PeekDiff(tx, row).For(tx, row.Track)
	head := state.Overlay(tx, rowInView, privateCopy(tx, heldRows(tx, row.Track)))
	_, after := diff.States(head)
	if edited := DiffOf(after, head, row.OrgID, diff.Names()); !edited.IsEmpty() {
		return model.Errorf(model.Conflict, "%s was changed again in %s: revert the later revisions first, "+
			"or use muster revert --to", edited.Describe(head, edited.Names()[0]), TrackName(tx, row.Track))
	}

	return rs.Rewind(tx, row.Track, diff, directRowsOf(row))
}

// directRowsOf returns a function that reports whether a revision of a track has written a row to the latest state.
func directRowsOf(row *model.RevisionRow) func(state.RowName) bool {
	return func(name state.RowName) bool {
		return !row.Withdraws && (!row.EditsTrack() || slices.Contains(row.Direct, name.Table+"/"+name.Key))
	}
}

// cancelInTrack removes the revisions of an open rollout from the head of its track.
func (rs Restorer) cancelInTrack(tx *state.Tx, u *model.UnreleasedRow) error {
	for _, id := range slices.Backward(u.Revisions) {
		row, ok := state.Get[model.RevisionRow](tx, model.RevisionKey(u.OrgID, id))
		if !ok || row.Withdraws {
			continue
		}

		// The rows of a new machine were not held, and stay.
		diff := PeekDiff(tx, row).Only(tx, state.MustRowSet(tx, u.OrgID, u.Before).Has)
		direct, err := rebaseLater(tx, row, diff.Only(tx, directRowsOf(row)))
		if err != nil {
			return err
		}

		if err := rs.Rewind(tx, u.Track, diff, direct.Before.Has); err != nil {
			return err
		}
	}

	return nil
}

// rebaseLater takes the rows that a canceled revision has written to the latest state out of the later revisions that
// have overwritten them there. Those revisions are waiting for promotion. Canceling or reverting one, or promoting
// without it, would otherwise bring the canceled values back. It returns the rest of the diff.
func rebaseLater(tx *state.Tx, canceled *model.RevisionRow, diff Diff) (Diff, error) {
	var later []*model.RevisionRow
	for _, row := range Newest(tx.Before(), canceled.OrgID, 0) {
		if row.ID == canceled.ID {
			break
		}

		if row.Waits && !row.Canceled {
			later = append(later, row)
		}
	}

	// Only the first revision that has overwritten a row has the canceled value as its earlier one.
	for _, committed := range slices.Backward(later) {
		row, _ := state.Edit[model.RevisionRow](tx, committed.Key())
		isWritten := WrittenBy(tx, row)
		earlier := subset(tx, diff.Before, isWritten)
		if len(earlier.Names()) == 0 {
			continue
		}

		if err := rebase(tx, row, earlier); err != nil {
			return diff, err
		}

		diff = diff.Only(tx, func(name state.RowName) bool { return !isWritten(name) })
	}

	return diff, nil
}

// rebase replaces some of the earlier rows of a revision, and of its rollout if that is open.
func rebase(tx *state.Tx, row *model.RevisionRow, earlier *state.RowSet) (err error) {
	if row.Before, err = storeReplaced(tx, row.OrgID, row.Before, earlier); err != nil {
		return err
	}

	if u, ok := state.Edit[model.UnreleasedRow](tx, model.RolloutKey(row.OrgID, row.Rollout)); ok && u.Open {
		if u.Before, err = storeReplaced(tx, u.OrgID, u.Before, earlier); err != nil {
			return err
		}

		if err := state.Put(tx, u); err != nil {
			return err
		}
	}

	return state.Put(tx, row)
}

// storeReplaced stores a copy of the row set with a digest in which some rows are replaced, and returns its digest.
func storeReplaced(tx *state.Tx, orgID, digest string, replacements *state.RowSet) (string, error) {
	rows := &state.RowSet{}
	rows.Merge(replacements)
	rows.Merge(state.MustRowSet(tx, orgID, digest))
	return state.PutList(tx, orgID, rows.Encode())
}
