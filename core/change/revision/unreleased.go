package revision

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxUnreleased limits the open rollouts of an organization, plus the canceled ones that some host still has. Every
// view is built from all of them.
const maxUnreleased = 200

// ListUnreleased returns an organization's unreleased revisions, grouped by rollout. Do not change them.
func ListUnreleased(r state.Reader, orgID string) []*model.UnreleasedRow {
	return state.List[model.UnreleasedRow](r, model.ObjectsOf(orgID))
}

// Joined returns the diff that a rollout delivers if it starts with diff and joins the open rollouts among others.
func Joined(r state.Reader, diff Diff, others []*model.UnreleasedRow) Diff {
	for _, u := range others {
		if u.Open {
			diff = LoadDiff(r, u.OrgID, u.Before, u.After).Then(diff)
		}
	}

	return diff
}

// Hold hides the rows of a diff, which the transaction has already written, from every host until it has had its turn
// in the rollout of u. The caller sets the rollout, revision, options and route in u.
//
// The rollout replaces others, which must include everything that the diff overlaps. It takes over the revisions of the
// open ones. Hold returns a Conflict error if the organization has too many unreleased revisions.
func Hold(tx *state.Tx, u *model.UnreleasedRow, diff Diff, others []*model.UnreleasedRow) (err error) {
	u.Open = true
	u.Created = tx.Now()
	if u.Before, u.After, err = Joined(tx, diff, others).store(tx); err != nil {
		return err
	}

	if err := keepHostLists(tx, u.OrgID, diff.Names()); err != nil {
		return err
	}

	others = slices.SortedFunc(slices.Values(others), func(a, b *model.UnreleasedRow) int {
		return b.Created.Compare(a.Created)
	})
	for _, other := range others {
		u.Replaces = model.Union(u.Replaces, []string{other.Rollout})
		if !other.Open {
			continue
		}

		u.Replaces = model.Union(u.Replaces, other.Replaces)
		u.Revisions = slices.Concat(other.Revisions, u.Revisions)
		u.Options.Add(other.Options)
		u.Waits = u.Waits || other.Waits
		u.Direct = cmp.Or(u.Direct, other.Direct)
		if err := closeRollout(tx, *other); err != nil {
			return err
		}
	}

	if u.Waits {
		u.Direct = model.MainTrack
	}

	// A rollout that replaces others is the way to get rid of them, so it is never refused.
	if deleteUnused(tx, u.OrgID) >= maxUnreleased && len(others) == 0 {
		return model.Errorf(model.Conflict, "%d rollouts are open, or were canceled after they had reached a host, "+
			"which is the maximum: finish or revert some of them", maxUnreleased)
	}

	u.Replaces = slices.DeleteFunc(u.Replaces, func(id string) bool { return !isUnreleased(tx, u.OrgID, id) })
	return state.Put(tx, u)
}

// closeRollout ends a rollout's claim on the latest state. The hosts that had their turn keep its rows.
func closeRollout(tx *state.Tx, u model.UnreleasedRow) (err error) {
	after := state.MustRowSet(tx, u.OrgID, u.After)
	if err := keepHostLists(tx, u.OrgID, after.Names()); err != nil {
		return err
	}

	// Where the revisions delete a setting, a host may have had a secret generated in its turn. It keeps that too.
	var kept state.RowSet
	for _, name := range after.Names() {
		row, _ := state.GetRow(tx.Before(), name.Table, name.Key)
		if setting, ok := row.(*model.SettingRow); ok && setting.Generated && after.Row(tx, name) == nil {
			kept.Capture(tx.Before(), name)
		}
	}

	kept.Merge(after)
	if u.After, err = state.PutList(tx, u.OrgID, kept.Encode()); err != nil {
		return err
	}

	u.Open = false
	return state.Put(tx, &u)
}

// keepHostLists stores the members of the named host lists whose selector the transaction takes out of the latest
// state. Some hosts still have that selector, and must keep getting its members.
func keepHostLists(tx *state.Tx, orgID string, names []state.RowName) error {
	for _, name := range names {
		if name.Table != tableSetting {
			continue
		}

		old, ok := state.Get[model.SettingRow](tx.Before(), name.Key)
		if !ok || old.Hosts == "" {
			continue
		}

		// The transaction may also rename an environment that the selector names.
		source := old.ListSource()
		source.Selector = renamedSelector(tx, orgID, old.Hosts, selectorAnchors(tx.Before(), orgID, old.Hosts))
		if current, ok := state.Get[model.SettingRow](tx, name.Key); ok && current.ListSource() == source {
			continue
		}

		if err := state.Put(tx, &model.HostListRow{OrgID: orgID, ListSource: source, Members: old.Value}); err != nil {
			return err
		}
	}

	return nil
}

// SettingsWithSource returns the names of the host lists that have a source in some view, but not in the latest
// state.
func SettingsWithSource(r state.Reader, orgID string, source model.ListSource) (names []state.RowName) {
	for _, version := range Versions(r, orgID)[1:] {
		for _, list := range state.List[model.SettingRow](version, model.HostListsOf(orgID)) {
			current, ok := state.Get[model.SettingRow](r, list.Key())
			if list.ListSource() == source && (!ok || current.ListSource() != source) {
				names = append(names, state.NameOf(list))
			}
		}
	}

	return names
}

func isUnreleased(r state.Reader, orgID, rolloutID string) bool {
	_, ok := state.Get[model.UnreleasedRow](r, model.RolloutKey(orgID, rolloutID))
	return ok
}

// deleteUnused deletes the closed rollouts that no host has, and returns the number of remaining rows.
func deleteUnused(tx *state.Tx, orgID string) (remaining int) {
	for _, u := range ListUnreleased(tx, orgID) {
		if !u.Open && len(state.FirstKeys(tx, (*model.PositionRow)(nil).Table(), model.AheadWith(u.Rollout), 1)) == 0 {
			state.Delete[model.UnreleasedRow](tx, u.Key())
			continue
		}

		remaining++
	}

	return remaining
}

// Advance moves a host's view in its turn: the host gains the revisions of u, and gives up the ones that u replaces.
func Advance(tx *state.Tx, hostID string, u *model.UnreleasedRow) error {
	ahead := slices.DeleteFunc(advanced(PositionOf(tx, hostID), u), func(id string) bool {
		return !isUnreleased(tx, u.OrgID, id)
	})
	return state.Put(tx, &model.PositionRow{HostID: hostID, Ahead: ahead})
}

// Withdrawable returns the canceled revisions of an organization that no open rollout is going to take off their hosts.
func Withdrawable(r state.Reader, orgID string) []*model.UnreleasedRow {
	all := ListUnreleased(r, orgID)
	return slices.DeleteFunc(slices.Clone(all), func(u *model.UnreleasedRow) bool {
		replaces := func(other *model.UnreleasedRow) bool { return other.Open && slices.Contains(other.Replaces, u.Rollout) }
		return canceledRollout(r, u) == "" || slices.ContainsFunc(all, replaces)
	})
}

// RowsOf returns the names of the rows that can differ for a host before and after its turn in the rollout of u.
func RowsOf(r state.Reader, u *model.UnreleasedRow) []state.RowName {
	var all state.RowSet
	all.Merge(state.MustRowSet(r, u.OrgID, u.Before))
	for _, id := range u.Replaces {
		if replaced, ok := state.Get[model.UnreleasedRow](r, model.RolloutKey(u.OrgID, id)); ok {
			all.Merge(state.MustRowSet(r, u.OrgID, replaced.After))
		}
	}

	return all.Names()
}

// Release makes the revisions of an open rollout part of the released state. That moves the view of every host that has
// not had its turn, so the caller must plan those hosts.
func Release(tx *state.Tx, u *model.UnreleasedRow) error {
	state.Delete[model.UnreleasedRow](tx, u.Key())
	for _, id := range u.Replaces {
		state.Delete[model.UnreleasedRow](tx, model.RolloutKey(u.OrgID, id))
	}

	for _, id := range u.Revisions {
		if err := Update(tx, u.OrgID, id, func(row *model.RevisionRow) { row.Released = tx.Now() }); err != nil {
			return err
		}
	}

	return nil
}

// Cancel removes the revisions of an open rollout from the head of its track. No view in that track moves: the hosts
// that had their turn keep the revisions. restorer writes the earlier rows.
func Cancel(tx *state.Tx, u *model.UnreleasedRow, restorer Restorer) (err error) {
	if u.Track == model.MainTrack {
		err = restorer.restore(tx, LoadDiff(tx, u.OrgID, u.Before, u.After))
	} else {
		err = restorer.cancelInTrack(tx, u)
	}

	if err != nil {
		return err
	}

	for _, id := range u.Revisions {
		if err := Update(tx, u.OrgID, id, func(row *model.RevisionRow) { row.Canceled = true }); err != nil {
			return err
		}
	}

	if err := closeRollout(tx, *u); err != nil {
		return err
	}

	deleteUnused(tx, u.OrgID)
	return nil
}

// CancelUnheld restores the rows that a canceled revision has written for hosts that still have no machine. Such rows
// were never held, so Cancel does not know them. It skips the rows that were edited again. The caller must plan the
// hosts, because their views move.
func CancelUnheld(tx *state.Tx, row *model.RevisionRow, hasMachine func(hostID string) bool, restorer Restorer) error {
	diff := PeekDiff(tx, row)
	unreleased := ListUnreleased(tx, row.OrgID)
	return restorer.restore(tx, diff.Only(tx, func(name state.RowName) bool {
		hostID := diff.HostOf(tx, name)
		if hostID == "" || hasMachine(hostID) {
			return false
		}

		isHeld := slices.ContainsFunc(unreleased, func(u *model.UnreleasedRow) bool {
			return u.Open && state.MustRowSet(tx, u.OrgID, u.Before).Has(name)
		})
		current, _ := state.GetRow(tx, name.Table, name.Key)
		return !isHeld && IsSame(tx, withLiveParts(tx, name, diff.After.Row(tx, name)), current)
	}))
}

// CheckReleased returns a Conflict error if an open rollout changes the object with an ID, its settings, or for a host,
// its installations. A copy of the object would keep those changes even if the rollout were canceled.
func CheckReleased(r state.Reader, orgID, objectID string) error {
	for _, u := range ListUnreleased(r, orgID) {
		if !u.Open || u.Track != model.MainTrack {
			continue
		}

		diff := LoadDiff(r, orgID, u.Before, u.After)
		for _, name := range diff.Names() {
			if strings.HasPrefix(name.Key+"/", objectID+"/") || diff.HostOf(r, name) == objectID {
				return model.Errorf(model.Conflict, "rollout %s changes %s and is not released yet: finish or cancel it first",
					u.Rollout, diff.Describe(r, name))
			}
		}
	}

	return nil
}
