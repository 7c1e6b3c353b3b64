package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// trackEdit says that a transaction has changed the rows of a track instead of the latest state.
type trackEdit struct {
	track model.TrackID
	kind  model.RevisionKind
	names []state.RowName // the rows that may have changed
}

// EditTrack tells the delivery step that the transaction applies a diff to a track instead of the latest state.
func EditTrack(tx *state.Tx, track model.TrackID, kind model.RevisionKind, diff revision.Diff) {
	tx.Note(deliveryNote{orgID: diff.OrgID, edit: &trackEdit{track, kind, diff.Names()}})
}

// route is the first step of delivery. It brings the tracks in line with the environments and hosts that the write has
// changed, decides which tracks receive the write, and returns its versioned part. Later calls return the same diff.
func (w *write) route(tx *state.Tx) (_ revision.Diff, err error) {
	if w.routed != nil {
		return *w.routed, nil
	}

	if err := w.followEnvironments(tx); err != nil {
		return revision.Diff{}, err
	}

	if err := w.followHosts(tx); err != nil {
		return revision.Diff{}, err
	}

	diff := w.diff(tx)
	w.routed = &diff
	switch {
	case w.edit != nil:
		w.Route = model.Route{Track: w.edit.track}
		err = keepTrackLists(tx, diff)
	case !diff.IsEmpty():
		isImmediate := func(name state.RowName) bool { return isForNewMachine(tx, diff, name) }
		w.Route, err = revision.RouteWrite(tx, w.earlier, diff, isImmediate)
	}

	if err != nil || (w.Track == model.MainTrack && !w.Waits) {
		return diff, err
	}

	if w.detached, err = revision.DetachDirect(tx, w.Route, diff); err != nil || !w.Waits {
		return diff, err
	}

	return diff, matchListsAgainstViews(tx, w.orgID, false)
}

// describeRoute records in a new revision which tracks receive it.
func (w *write) describeRoute(tx *state.Tx, row *model.RevisionRow) {
	switch {
	case w.edit != nil:
		row.Track = w.edit.track
		row.Kind = w.edit.kind
		for _, name := range revision.DiffOf(w.earlier, tx.Untracked(), w.orgID, w.names).Names() {
			row.Direct = append(row.Direct, name.Table+"/"+name.Key)
		}
	case w.Direct != model.MainTrack:
		row.Track = w.Direct
		row.Kind = model.RevisionDirect
	default:
		row.Waits = w.Waits
	}

	if row.Waits || row.EditsTrack() {
		row.Options = w.writeOptions()
	}
}

// followEnvironments starts and ends the tracks of the environments that gain or lose PromoteFrom. Only the final state
// is validated, so a site may name a source that it creates later.
func (w *write) followEnvironments(tx *state.Tx) error {
	isEnvironment := func(name state.RowName) bool { return name.Table == string(model.LevelEnvironment) }
	if !slices.ContainsFunc(w.names, isEnvironment) {
		return nil
	}

	if err := checkSources(tx, w.orgID); err != nil {
		return err
	}

	for _, name := range w.names {
		env, exists := state.Get[model.EnvironmentRow](tx.Untracked(), name.Key)
		if !isEnvironment(name) || !exists || env.BeingDeleted() {
			continue
		}

		var err error
		switch hasTrack := revision.TrackOf(tx, env.ID) != model.MainTrack; {
		case env.PromoteFrom != "" && !hasTrack:
			err = w.startTrack(tx, env)
		case env.PromoteFrom == "" && hasTrack:
			err = w.endTrack(tx, env)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// checkSources returns an Invalid error if an environment is promoted from one that does not exist, or from itself.
func checkSources(tx *state.Tx, orgID string) error {
	// The list is read untracked, so that unrelated environments cause no conflicts.
	for _, env := range lookup.All[model.EnvironmentRow](tx.Untracked(), orgID) {
		if err := CheckPromoteFrom(tx, env); err != nil {
			return err
		}
	}

	return nil
}

// CheckPromoteFrom returns an Invalid error if the chain of an environment's sources is broken, or is a cycle.
func CheckPromoteFrom(r state.Reader, env *model.EnvironmentRow) error {
	seen := []string{env.Name}
	for at := env; at.PromoteFrom != ""; {
		source, ok := state.Find[model.EnvironmentRow](r, model.ObjectNamed(env.OrgID, at.PromoteFrom))
		if !ok {
			return model.Errorf(model.Invalid, "environment %s is promoted from %.80q, which would not exist: "+
				"set its promoteFrom to another environment, or remove it", at.Name, at.PromoteFrom)
		}

		if slices.Contains(seen, source.Name) {
			return model.Errorf(model.Invalid, "environment %s would be promoted from itself: "+
				"remove promoteFrom from the environment that receives changes first", source.Name)
		}

		seen = append(seen, source.Name)
		at = source
	}

	return nil
}

// startTrack gives an environment its own track. No view may move, so all its hosts must be on the released state.
func (w *write) startTrack(tx *state.Tx, env *model.EnvironmentRow) error {
	if len(revision.ListTracks(tx, w.orgID)) >= revision.MaxTracks {
		return model.Errorf(model.Conflict, "%d environments have promoteFrom, which is the maximum", revision.MaxTracks)
	}

	isAhead := func(hostID string) bool {
		host, ok := state.Get[model.HostRow](tx, hostID)
		return ok && host.EnvID() == env.ID
	}

	for _, u := range revision.ListUnreleased(tx, w.orgID) {
		isForOthers := u.Track != model.MainTrack || u.Direct != model.MainTrack
		hosts := state.Keys[model.PositionRow](tx, model.AheadWith(u.Rollout))
		if !isForOthers && (u.Open || slices.ContainsFunc(hosts, isAhead)) {
			return model.Errorf(model.Conflict, "cannot set promoteFrom on %s while %s is not released: "+
				"finish or revert that rollout first", env.Name, describeUnreleased(tx, u))
		}
	}

	_, existed := state.Get[model.EnvironmentRow](w.earlier, env.ID)
	if existed {
		if err := checkNothingDeferred(tx, w.orgID); err != nil {
			return err
		}
	}

	return revision.StartTrack(tx, env, !existed)
}

// endTrack returns an environment to the main track. No view may move, because that would be a promotion without its
// checks.
func (w *write) endTrack(tx *state.Tx, env *model.EnvironmentRow) error {
	track := model.TrackID(env.ID)
	for _, u := range revision.ListUnreleased(tx, w.orgID) {
		if u.Track == track || u.Direct == track {
			return model.Errorf(model.Conflict, "cannot remove promoteFrom from %s while %s is not released: "+
				"finish or revert that rollout first", env.Name, describeUnreleased(tx, u))
		}
	}

	hasHosts := state.Any[model.HostRow](w.earlier, model.ObjectsOf(env.ID))
	if hasHosts && revision.HasOwnRows(tx, w.earlier, w.orgID, track) {
		return model.Errorf(model.Conflict, "cannot remove promoteFrom from %s, because it does not have the latest "+
			"revisions: run muster promote %s first", env.Name, model.ShellWord(env.Name))
	}

	state.Delete[model.TrackRow](tx, env.ID)
	return checkNothingDeferred(tx, w.orgID)
}

// checkNothingDeferred returns an Unavailable error while the leader is planning a large change. A deferred plan finds
// its hosts by their current track, so it would miss the ones that change tracks.
func checkNothingDeferred(tx *state.Tx, orgID string) error {
	if state.Any[model.DeferredPlan](tx, model.DeferredPlansOf(orgID)) {
		return errStillPlanning()
	}

	return nil
}

func errStillPlanning() error {
	return model.Errorf(model.Unavailable, "an earlier change is still being planned: try again in a moment")
}

// followHosts prepares the hosts that the write has moved to an environment of another track.
func (w *write) followHosts(tx *state.Tx) error {
	for _, name := range w.names {
		if name.Table != string(model.LevelHost) {
			continue
		}

		old, existed := state.Get[model.HostRow](w.earlier, name.Key)
		host, exists := state.Get[model.HostRow](tx, name.Key)
		if !existed || !exists || old.EnvID() == host.EnvID() {
			continue
		}

		if revision.TrackOf(w.earlier, old.EnvID()) == revision.TrackOf(tx, host.EnvID()) {
			continue
		}

		// The host takes its own rows along, so there must be only one version of them.
		if err := revision.CheckCurrent(w.earlier, old); err != nil {
			return err
		}

		if len(document.UpcomingPlans(tx, w.orgID, host.ID)) > 0 {
			return errStillPlanning()
		}

		names, err := revision.SwitchTrack(tx, w.earlier, host)
		if err != nil {
			return err
		}

		w.switched = append(w.switched, host.ID)
		w.switchedRows = append(w.switchedRows, names...)
	}

	return nil
}

// planSwitched takes each host that has changed tracks from its view in the old track to its view in the new one.
func (w *write) planSwitched(tx *state.Tx) error {
	names := slices.Concat(w.names, w.switchedRows)
	for _, hostID := range w.switched {
		was := revision.ViewOf(w.earlier, hostID)
		m := &move{orgID: w.orgID, rows: &state.RowSet{}}
		m.rows.Capture(was, names...)
		m.delta = revision.DeltaOf(was, revision.ViewOf(tx, hostID), w.orgID, m.rows.Names())
		m.delta.Readers = m.scopeIn(tx).Readers()
		p := hostPlanner{tx: tx, hostID: hostID}
		if err := p.plan(m); err != nil {
			return err
		}
	}

	return nil
}

// keepTrackLists stores the members of the host lists that a diff gives a track, if the latest state does not have
// their selector.
func keepTrackLists(tx *state.Tx, diff revision.Diff) error {
	for _, name := range diff.Names() {
		_, after := diff.States(tx)
		list, isSetting := state.Get[model.SettingRow](after, name.Key)
		if !isSetting || list.Hosts == "" {
			continue
		}

		latest, exists := state.Get[model.SettingRow](tx, name.Key)
		_, isKept := state.Get[model.HostListRow](tx, model.HostListKey(diff.OrgID, list.ListSource()))
		if isKept || (exists && latest.ListSource() == list.ListSource()) {
			continue
		}

		members, err := listHosts(tx.Untracked(), diff.OrgID, storedList(list))
		if err != nil {
			return err
		}

		kept := &model.HostListRow{OrgID: diff.OrgID, ListSource: list.ListSource(), Members: members}
		if err := state.Put(tx, kept); err != nil {
			return err
		}
	}

	return nil
}

// TrackDiff returns the track whose rows the transaction has edited with a promotion, a hotfix or a revert, and the
// diff. It returns false if there is none. Call it after BeginRollout.
func TrackDiff(tx *state.Tx) (model.TrackID, revision.Diff, bool) {
	for _, row := range state.Created[model.RevisionRow](tx) {
		if row.EditsTrack() && !row.Withdraws {
			return row.Track, revision.LoadDiff(tx, row.OrgID, row.Before, row.After), true
		}
	}

	return model.MainTrack, revision.Diff{}, false
}
