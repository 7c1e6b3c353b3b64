// Package revision keeps the history of an organization's desired state, and decides which version of it each host
// sees.
//
// The tables always hold the latest state. A View hides the revisions that a host has not received, by laying their
// earlier rows over the tables. Everything that renders a host reads its View. DESIGN.md explains the model.
package revision

import (
	"iter"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// reader lets View embed a state.Reader in an unexported field, so that only this package can create a View.
type reader = state.Reader

// View is the desired state of one host: the released state of its track, plus the unreleased revisions that the host
// has received. A view of a transaction sees the transaction's later writes, but not a later move of the host.
type View struct {
	reader
	latest state.Reader
	hostID string
}

// ViewOf returns a host's view of the state r. If r is already a view of that host, it is returned unchanged.
func ViewOf(r state.Reader, hostID string) View {
	if view, ok := r.(View); ok && view.hostID == hostID {
		return view
	}

	latest := Latest(r)
	view := View{reader: latest, latest: latest, hostID: hostID}
	host, ok := state.Get[model.HostRow](latest, hostID)
	if !ok {
		return view
	}

	track := TrackOf(latest, host.EnvID())
	if unreleased := ListUnreleased(latest, host.OrgID); len(unreleased) > 0 {
		view.reader = overlay(latest, track, unreleased, PositionOf(latest, hostID))
	} else {
		view.reader = Head(latest, track)
	}

	return view
}

// HostID returns the ID of the host that the view belongs to.
func (v View) HostID() string { return v.hostID }

// Earlier returns the view as it was when it had the given rows. The first set takes precedence.
func (v View) Earlier(rows ...*state.RowSet) View {
	v.reader = state.Overlay(v.reader, nil, rows...)
	return v
}

// Past yields the newest revisions that have changed a setting or an application, each with the view as it was before
// that revision. Only those two kinds of rows go back in time. It examines at most limit revisions, and omits the
// canceled ones, hotfixes and promotions.
func (v View) Past(limit int) iter.Seq2[*model.RevisionRow, View] {
	return func(yield func(*model.RevisionRow, View) bool) {
		host, ok := state.Get[model.HostRow](v.latest, v.hostID)
		if !ok {
			return
		}

		track := TrackOf(v.latest, host.EnvID())
		rows := &state.RowSet{}
		remaining := limit
		for _, row := range Newest(v.latest, host.OrgID, 0) {
			remaining--
			if remaining < 0 {
				return
			}

			older := pastRows(v.latest, row, track)
			if len(older.Names()) == 0 {
				continue
			}

			older.Merge(rows)
			rows = older
			past := v
			past.reader = state.Overlay(v.reader, rowInView, rows)
			if !yield(row, past) {
				return
			}
		}
	}
}

// pastRows returns the settings and applications from before a revision, if Past includes it for a track.
func pastRows(r state.Reader, row *model.RevisionRow, track model.TrackID) *state.RowSet {
	isOwnRevert := row.Kind == model.RevisionRevert && row.Track == track
	wasNeverReleased := row.Canceled || row.Withdraws
	if row.Before == "" || wasNeverReleased || (row.EditsTrack() && !isOwnRevert) {
		return &state.RowSet{}
	}

	return subset(r, PeekRows(r, row.OrgID, row.Before), func(name state.RowName) bool {
		return name.Table == tableSetting || name.Table == tableApplication
	})
}

// Next returns the view that a host would have after its turns in some open rollouts.
func Next(r state.Reader, hostID string, open ...*model.UnreleasedRow) View {
	if len(open) == 0 {
		return ViewOf(r, hostID)
	}

	latest := Latest(r)
	ahead := PositionOf(latest, hostID)
	for _, u := range open {
		ahead = advanced(ahead, u)
	}

	return View{reader: At(latest, open[0].OrgID, TrackOfHost(latest, hostID), ahead...), latest: latest, hostID: hostID}
}

// version is a result of At. Unlike a View, it belongs to no host.
type version struct {
	reader
	latest state.Reader
}

// Latest returns the state from which a view or a result of At was made. It returns any other reader unchanged.
func Latest(r state.Reader) state.Reader {
	switch r := r.(type) {
	case View:
		return r.latest
	case version:
		return r.latest
	}

	return r
}

// At returns the state that a host of a track would see if it were ahead with the given rollouts. Without any, that is
// the track's released state.
func At(r state.Reader, orgID string, track model.TrackID, ahead ...string) state.Reader {
	unreleased := ListUnreleased(r, orgID)
	if len(unreleased) == 0 && track == model.MainTrack {
		return r
	}

	return version{reader: overlay(r, track, unreleased, ahead), latest: r}
}

// Versions returns readers that together show every version of each row that a host has or can get. The first is the
// latest state, which is usually the only one.
func Versions(r state.Reader, orgID string) (versions []state.Reader) {
	r = Latest(r)
	for _, track := range TrackIDs(r, orgID) {
		versions = append(versions, versionsOf(r, orgID, track)...)
	}

	return versions
}

// versionsOf is like Versions for the hosts of one track. The first version is the track's head.
func versionsOf(r state.Reader, orgID string, track model.TrackID) []state.Reader {
	versions := []state.Reader{Head(r, track)}
	unreleased := ListUnreleased(r, orgID)
	if len(unreleased) == 0 {
		return versions
	}

	versions = append(versions, overlay(r, track, unreleased, nil))
	for _, u := range unreleased {
		if !u.Open && AppliesTo(u, track) {
			versions = append(versions, overlay(r, track, unreleased, []string{u.Rollout}))
		}
	}

	return versions
}

// OtherApplications returns the set of the versions of applications that tracks and unreleased revisions have, apart
// from the latest ones. Equal versions appear once, because they share their memory.
func OtherApplications(r state.Reader, orgID string) map[*model.ApplicationRow]bool {
	var sets []*state.RowSet
	for _, track := range ListTracks(r, orgID) {
		sets = append(sets, heldRows(r, track.ID))
	}

	for _, u := range ListUnreleased(r, orgID) {
		sets = append(sets, state.MustRowSet(r, orgID, u.Before), state.MustRowSet(r, orgID, u.After))
	}

	apps := map[*model.ApplicationRow]bool{}
	for _, set := range sets {
		for _, name := range set.Names() {
			if name.Table != tableApplication {
				continue
			}

			latest, _ := state.Get[model.ApplicationRow](r, name.Key)
			if app, ok := set.Row(r, name).(*model.ApplicationRow); ok && app != latest {
				apps[app] = true
			}
		}
	}

	return apps
}

// WithoutEachRollout returns, for each track and each of its open rollouts, the state of a host that has had its turn
// in all the other open rollouts.
func WithoutEachRollout(r state.Reader, orgID string) (versions []state.Reader) {
	r = Latest(r)
	for _, track := range TrackIDs(r, orgID) {
		var open []string
		for _, u := range ListUnreleased(r, orgID) {
			if u.Open && AppliesTo(u, track) {
				open = append(open, u.Rollout)
			}
		}

		for i := range open {
			versions = append(versions, At(r, orgID, track, slices.Concat(open[:i], open[i+1:])...))
		}
	}

	return versions
}

// AppliesTo reports whether unreleased revisions are part of the views of a track's hosts. The ones that edit the
// latest state always are, although the track may hold its own version of their rows.
func AppliesTo(u *model.UnreleasedRow, track model.TrackID) bool {
	return u.Track == model.MainTrack || u.Track == track
}

// overlay returns the state of a host in a track that is ahead with the given rollouts.
func overlay(latest state.Reader, track model.TrackID, unreleased []*model.UnreleasedRow, ahead []string) state.Reader {
	if track != model.MainTrack {
		// A host may have had its turn in Staging before it moved here. Once that rollout is canceled, this track no longer
		// holds rows that hide it, but it was never promoted.
		unreleased = slices.DeleteFunc(slices.Clone(unreleased), func(u *model.UnreleasedRow) bool {
			return u.Track == model.MainTrack && u.Waits && !u.Open
		})
	}

	sets := rolloutRows(latest, model.MainTrack, unreleased, ahead)
	if track != model.MainTrack {
		sets = slices.Concat(rolloutRows(latest, track, unreleased, ahead), []*state.RowSet{heldRows(latest, track)}, sets)
	}

	return state.Overlay(latest, rowInView, sets...)
}

// rolloutRows returns the rows that the rollouts of a track lay over its head, in order of precedence.
func rolloutRows(
	latest state.Reader, track model.TrackID, unreleased []*model.UnreleasedRow, ahead []string,
) []*state.RowSet {
	var kept, hidden []*state.RowSet
	for _, u := range unreleased {
		switch has := slices.Contains(ahead, u.Rollout); {
		case u.Track != track:
		case u.Open && !has:
			hidden = append(hidden, state.MustRowSet(latest, u.OrgID, u.Before))
		case !u.Open && has:
			kept = append(kept, state.MustRowSet(latest, u.OrgID, u.After))
		}
	}

	// A host that has kept a canceled or joined value has it in place of the released one.
	return append(kept, hidden...)
}

// rowInView is the state.Adapter of views. Marking a setting as secret must not wait for a rollout, so an older version
// is secret if the latest one is.
func rowInView(latest state.Reader, name state.RowName, old state.Row) state.Row {
	row := withLiveParts(latest, name, old)
	setting, ok := row.(*model.SettingRow)
	if !ok {
		return row
	}

	current, ok := state.Get[model.SettingRow](latest, name.Key)
	if !ok || model.ParseSecrecy(setting.Schema).Covers(model.ParseSecrecy(current.Schema)) {
		return row
	}

	marked := *setting
	marked.Schema = model.SecretSchema(setting.Schema)
	return &marked
}

// PositionOf returns the IDs of the rollouts in which a host has had its turn. It may include rollouts that have been
// released since. Do not change the result.
func PositionOf(r state.Reader, hostID string) []string {
	if position, ok := state.Get[model.PositionRow](r, hostID); ok {
		return position.Ahead
	}

	return nil
}

// CanceledRolloutOf returns the ID of a rollout whose revisions a host still has although they were canceled, or "".
func CanceledRolloutOf(r state.Reader, host *model.HostRow) string {
	for _, u := range ListUnreleased(r, host.OrgID) {
		if id := canceledRollout(r, u); id != "" && slices.Contains(PositionOf(r, host.ID), u.Rollout) {
			return id
		}
	}

	return ""
}

// canceledRollout returns the ID of the rollout in which unreleased revisions were canceled, or "" if they were not.
func canceledRollout(r state.Reader, u *model.UnreleasedRow) string {
	if u.Open {
		return ""
	}

	// A rollout is also closed when another one takes over its revisions.
	if row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(u.OrgID, u.Revisions[0])); ok && row.Canceled {
		return row.Rollout
	}

	return ""
}

// WithoutCanceled returns the view that a host would have without the canceled revisions that it has kept.
func WithoutCanceled(r state.Reader, host *model.HostRow) View {
	latest := Latest(r)
	ahead := slices.DeleteFunc(slices.Clone(PositionOf(latest, host.ID)), func(id string) bool {
		u, ok := state.Get[model.UnreleasedRow](latest, model.RolloutKey(host.OrgID, id))
		return ok && canceledRollout(latest, u) != ""
	})

	return View{reader: At(latest, host.OrgID, TrackOf(latest, host.EnvID()), ahead...), latest: latest, hostID: host.ID}
}

// CheckCurrent returns a Conflict error if a host's view differs from the latest state in its own rows or in the named
// ones. Copying from the host or its drift to the latest state would otherwise mix two versions.
func CheckCurrent(r state.Reader, host *model.HostRow, names ...state.RowName) error {
	track := TrackOf(r, host.EnvID())
	waiting := Difference(r, host.OrgID, track)
	for _, name := range waiting.Names() {
		if slices.Contains(names, name) || waiting.HostOf(r, name) == host.ID {
			return model.Errorf(model.Conflict, "host %q has another version of %s than the latest one: promote to %s first",
				host.Name, waiting.Describe(r, name), TrackName(r, track))
		}
	}

	position := PositionOf(r, host.ID)
	for _, u := range ListUnreleased(r, host.OrgID) {
		if u.Open == slices.Contains(position, u.Rollout) || !AppliesTo(u, track) {
			continue
		}

		diff := LoadDiff(r, u.OrgID, u.Before, u.After)
		for _, name := range diff.Names() {
			if slices.Contains(names, name) || diff.HostOf(r, name) == host.ID {
				return model.Errorf(model.Conflict, "host %q has another version of %s than the latest one, "+
					"because of rollout %s: finish or revert that rollout first", host.Name, diff.Describe(r, name), u.Rollout)
			}
		}
	}

	return nil
}

// CheckPromoted returns a Conflict error if an environment has another version of one of its own settings than the
// latest state. A copy of the environment would get the version that has not been promoted.
func CheckPromoted(r state.Reader, env *model.EnvironmentRow) error {
	waiting := Difference(r, env.OrgID, TrackOf(r, env.ID))
	for _, name := range waiting.Names() {
		if waiting.environmentOf(r, name) == env.ID {
			return model.Errorf(model.Conflict, "%s has another version of %s than the latest one: promote to %[1]s first",
				env.Name, waiting.Describe(r, name))
		}
	}

	return nil
}

// PositionKey returns a string that is the same for the hosts of an organization that have the same revisions.
func PositionKey(r state.Reader, orgID, hostID string) string {
	ahead := slices.DeleteFunc(slices.Clone(PositionOf(r, hostID)), func(id string) bool {
		return !isUnreleased(r, orgID, id)
	})
	return string(TrackOfHost(r, hostID)) + strings.Join(ahead, " ")
}

// advanced returns a position after a turn in the rollout of u.
func advanced(position []string, u *model.UnreleasedRow) []string {
	position = slices.DeleteFunc(slices.Clone(position), func(id string) bool {
		return id == u.Rollout || slices.Contains(u.Replaces, id)
	})
	return append(position, u.Rollout)
}

// Untracked returns the latest state behind r, for reads that a transaction doesn't have to verify.
func Untracked(r state.Reader) state.Reader {
	latest := Latest(r)
	if tx, ok := latest.(*state.Tx); ok {
		return tx.Untracked()
	}

	return latest
}
