package revision

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MaxTracks limits the environments with PromoteFrom in an organization. Every revision is planned once for each track.
const MaxTracks = 50

// ListTracks returns the tracks of an organization's environments with PromoteFrom. Do not change them.
func ListTracks(r state.Reader, orgID string) []*model.TrackRow {
	return state.List[model.TrackRow](r, model.ObjectsOf(orgID))
}

// TrackIDs returns all tracks of an organization, starting with the main track.
func TrackIDs(r state.Reader, orgID string) []model.TrackID {
	ids := []model.TrackID{model.MainTrack}
	for _, key := range state.Keys[model.TrackRow](r, model.ObjectsOf(orgID)) {
		ids = append(ids, model.TrackID(key))
	}

	return ids
}

// TrackOf returns the track of an environment.
func TrackOf(r state.Reader, envID string) model.TrackID {
	if track, ok := state.Get[model.TrackRow](r, envID); ok {
		return track.ID
	}

	return model.MainTrack
}

// TrackOfHost returns the track of a host's environment.
func TrackOfHost(r state.Reader, hostID string) model.TrackID {
	if host, ok := state.Get[model.HostRow](r, hostID); ok {
		return TrackOf(r, host.EnvID())
	}

	return model.MainTrack
}

// TrackName returns the name of a track's environment, or "" for the main track and for a deleted environment.
func TrackName(r state.Reader, track model.TrackID) string {
	return lookup.EnvironmentName(r, string(track))
}

// SourceEnvironment returns the environment from which a track is promoted, or nil for the main track.
func SourceEnvironment(r state.Reader, track model.TrackID) *model.EnvironmentRow {
	env, ok := state.Get[model.EnvironmentRow](r, string(track))
	if !ok || env.PromoteFrom == "" {
		return nil
	}

	source, _ := state.Find[model.EnvironmentRow](r, model.ObjectNamed(env.OrgID, env.PromoteFrom))
	return source
}

// SourceOf returns the track from which a track is promoted.
func SourceOf(r state.Reader, track model.TrackID) model.TrackID {
	if source := SourceEnvironment(r, track); source != nil {
		return TrackOf(r, source.ID)
	}

	return model.MainTrack
}

// chainOf returns a track followed by the tracks that a change passes on its way there, without the main track.
func chainOf(r state.Reader, track model.TrackID) (chain []model.TrackID) {
	// A transaction may contain a cycle until its final state is validated.
	for ; track != model.MainTrack && !slices.Contains(chain, track); track = SourceOf(r, track) {
		chain = append(chain, track)
	}

	return chain
}

// heldRows returns a track's own version of the rows in which it may differ from the latest state.
func heldRows(r state.Reader, track model.TrackID) *state.RowSet {
	if row, ok := state.Get[model.TrackRow](r, string(track)); ok && row.Rows != "" {
		return state.MustRowSet(r, row.OrgID, row.Rows)
	}

	return &state.RowSet{}
}

// Holds reports whether a track has its own version of a row, so that a write of the latest state does not reach it.
func Holds(r state.Reader, track model.TrackID, name state.RowName) bool {
	return heldRows(r, track).Has(name)
}

// HeldNames returns the sorted names of the rows for which Holds is true.
func HeldNames(r state.Reader, track model.TrackID) []state.RowName {
	return heldRows(r, track).Names()
}

// Head returns the state of a track including the revisions of its open rollouts. For the main track, that is the
// latest state.
func Head(r state.Reader, track model.TrackID) state.Reader {
	if track == model.MainTrack {
		return r
	}

	return state.Overlay(r, rowInView, heldRows(r, track))
}

// Difference returns the diff from a track's head to the latest state.
func Difference(r state.Reader, orgID string, track model.TrackID) Diff {
	return DiffOf(Head(r, track), r, orgID, HeldNames(r, track))
}

// environmentOf returns the ID of the environment that a row of the diff belongs to, directly or through its host. It
// returns "" if the row is shared between environments.
func (d Diff) environmentOf(r state.Reader, name state.RowName) string {
	if host, ok := state.Get[model.HostRow](r, d.HostOf(r, name)); ok {
		return host.EnvID()
	}

	if setting, ok := d.row(r, name).(*model.SettingRow); ok && setting.Owner.Level == model.LevelEnvironment {
		return setting.Owner.ID
	}

	return ""
}

// For returns the rows of the diff that a track versions: the shared rows, and the rows of its own environment and of
// the environments that are promoted from it. Its hosts read any other row only through a link, which follows the main
// track.
func (d Diff) For(r state.Reader, track model.TrackID) Diff {
	return d.Only(r, func(name state.RowName) bool {
		envID := d.environmentOf(r, name)
		return envID == "" || slices.Contains(chainOf(r, TrackOf(r, envID)), track)
	})
}

// StartTrack gives an environment its own track. An existing environment starts from the latest state, which is what
// its hosts have. A new one starts from the released state of its source.
func StartTrack(tx *state.Tx, env *model.EnvironmentRow, isNew bool) error {
	track := &model.TrackRow{OrgID: env.OrgID, ID: model.TrackID(env.ID), Created: tx.Now()}
	for _, last := range Newest(tx.Before(), env.OrgID, 0) {
		track.Since = last.ID
		break
	}

	source := model.MainTrack
	if isNew {
		source = SourceOf(tx, track.ID)
	}

	_, track.Commit = Running(tx.Before(), env.OrgID, source, 0)
	if err := state.Put(tx, track); err != nil || source == model.MainTrack {
		return err
	}

	return SetRows(tx, track.ID, DiffOf(tx, At(tx, env.OrgID, source), env.OrgID, namesIn(tx, env.OrgID, source)).
		For(tx, track.ID))
}

// namesIn returns the sorted names of the rows in which the views of some tracks may differ from the latest state.
func namesIn(r state.Reader, orgID string, tracks ...model.TrackID) []state.RowName {
	var all state.RowSet
	for _, track := range tracks {
		all.Merge(heldRows(r, track))
	}

	for _, u := range ListUnreleased(r, orgID) {
		if u.Track != model.MainTrack && slices.Contains(tracks, u.Track) {
			all.Merge(state.MustRowSet(r, orgID, u.Before))
		}
	}

	return all.Names()
}

// SetRows makes the later rows of a diff the head of a track. The latest state does not change. It does nothing if the
// track no longer exists.
func SetRows(tx *state.Tx, track model.TrackID, diff Diff) error {
	rows := &state.RowSet{}
	rows.Merge(diff.After)
	rows.Merge(privateCopy(tx, heldRows(tx, track)))
	return storeHeld(tx, track, withoutRedundant(tx, tx, diff.OrgID, track, rows))
}

// withoutRedundant returns the rows that a track must hold, if latest is the latest state. A row that equals the latest
// one is still needed while it hides an unreleased revision of the main track from the track's hosts.
func withoutRedundant(r, latest state.Reader, orgID string, track model.TrackID, rows *state.RowSet) *state.RowSet {
	needed := &state.RowSet{}
	needed.Merge(DiffOf(state.Overlay(latest, withLiveParts, rows), latest, orgID, rows.Names()).For(r, track).Before)
	for _, u := range ListUnreleased(r, orgID) {
		if u.Track == model.MainTrack && u.Waits && (u.Open || hasHostAhead(r, u, track)) {
			needed.Merge(state.MustRowSet(r, orgID, u.Before))
		}
	}

	return subset(r, rows, needed.Has)
}

// hasHostAhead reports whether a host of a track has had its turn in the rollout of u.
func hasHostAhead(r state.Reader, u *model.UnreleasedRow, track model.TrackID) bool {
	return slices.ContainsFunc(state.Keys[model.PositionRow](r, model.AheadWith(u.Rollout)), func(hostID string) bool {
		return TrackOfHost(r, hostID) == track
	})
}

// subset returns the rows of a set for which keep returns true.
func subset(r state.Reader, rows *state.RowSet, keep func(state.RowName) bool) *state.RowSet {
	part := &state.RowSet{}
	part.Capture(state.Overlay(r, nil, rows), slices.DeleteFunc(rows.Names(), func(name state.RowName) bool {
		return !keep(name)
	})...)
	return part
}

// storeHeld replaces the rows that a track holds.
func storeHeld(tx *state.Tx, id model.TrackID, rows *state.RowSet) (err error) {
	track, ok := state.Edit[model.TrackRow](tx, string(id))
	if !ok {
		return nil
	}

	digest := ""
	if len(rows.Names()) > 0 {
		if digest, err = state.PutList(tx, track.OrgID, rows.Encode()); err != nil {
			return err
		}
	}

	if digest == track.Rows {
		return nil
	}

	track.Rows = digest
	return state.Put(tx, track)
}

// HasOwnRows reports whether any view of a track may differ from the released state of the main track. latest is the
// state to compare with.
func HasOwnRows(r, latest state.Reader, orgID string, track model.TrackID) bool {
	return len(withoutRedundant(r, latest, orgID, track, heldRows(r, track)).Names()) > 0
}

// SwitchTrack finishes the move of a host to an environment of another track, and returns the names of the rows that
// may differ between the two tracks. The host takes its own rows along, so no track holds an earlier version of them
// any longer. earlier is the state before the move.
func SwitchTrack(tx *state.Tx, earlier state.Reader, host *model.HostRow) ([]state.RowName, error) {
	names := namesIn(earlier, host.OrgID, TrackOfHost(earlier, host.ID), TrackOf(tx, host.EnvID()))
	for _, u := range ListUnreleased(earlier, host.OrgID) {
		names = append(names, RowsOf(earlier, u)...)
	}

	for _, track := range ListTracks(tx, host.OrgID) {
		held := Diff{OrgID: host.OrgID, Before: heldRows(earlier, track.ID), After: &state.RowSet{}}
		held.After.Capture(earlier, held.Names()...)
		isOthers := func(name state.RowName) bool { return held.HostOf(earlier, name) != host.ID }
		if err := storeHeld(tx, track.ID, subset(tx, heldRows(tx, track.ID), isOthers)); err != nil {
			return nil, err
		}
	}

	position, ok := state.Edit[model.PositionRow](tx, host.ID)
	if !ok {
		return names, nil
	}

	position.Ahead = slices.DeleteFunc(slices.Clone(position.Ahead), func(id string) bool {
		u, ok := state.Get[model.UnreleasedRow](tx, model.RolloutKey(host.OrgID, id))
		return ok && u.Track != model.MainTrack
	})

	return names, state.Put(tx, position)
}

// CheckOut writes the head of a track to the tables, so that ordinary requests can edit it. Use it only inside
// Tx.Scratch.
func CheckOut(tx *state.Tx, track model.TrackID) error {
	latest := tx.Snapshot()
	head := Head(latest, track)
	var rows []state.Row
	for _, name := range inOrderOfCreation(HeldNames(latest, track)) {
		if row, ok := state.GetRow(head, name.Table, name.Key); ok {
			rows = append(rows, row)
		} else {
			state.DeleteRow(tx, name.Table, name.Key)
		}
	}

	for _, row := range rows {
		if !hasParent(tx, row) {
			continue
		}

		if err := put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// put stores a row of one of the tables that revisions cover.
func put(tx *state.Tx, row state.Row) error {
	switch row := row.(type) {
	case *model.ApplicationRow:
		return state.Put(tx, row)
	case *model.RoleRow:
		return state.Put(tx, row)
	case *model.HostgroupRow:
		return state.Put(tx, row)
	case *model.HostRow:
		return state.Put(tx, row)
	case *model.InstallationRow:
		return state.Put(tx, row)
	case *model.SettingRow:
		return state.Put(tx, row)
	}

	return nil
}

// IsLiveChange reports whether a row differs between two states in a way that no revision can carry.
func IsLiveChange(before, after state.Reader, name state.RowName) bool {
	old, _ := state.GetRow(before, name.Table, name.Key)
	current, _ := state.GetRow(after, name.Table, name.Key)
	if !isVersioned(before, after, old, current) {
		return old != nil || current != nil
	}

	oldHost, isHost := old.(*model.HostRow)
	if !isHost {
		return false
	}

	host := *current.(*model.HostRow)
	host.Labels = oldHost.Labels
	host.Version = oldHost.Version
	return string(model.ToJSON(host)) != string(model.ToJSON(oldHost))
}
