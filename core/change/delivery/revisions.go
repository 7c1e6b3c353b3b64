package delivery

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Withdrawn is a note about a canceled revision that the transaction's own revision takes off the hosts.
type Withdrawn struct{ *model.RevisionRow }

// withdrawals returns the unreleased revisions that a diff replaces, which include the canceled ones that the
// transaction reverts. A cancel has already restored the rows, so recorded adds them to the diff for the history.
func (w *write) withdrawals(tx *state.Tx, diff revision.Diff) (others []*model.UnreleasedRow, recorded revision.Diff) {
	others = revision.Overlapping(tx, w.Track, diff)
	add := func(all []*model.UnreleasedRow, isReplaced func(*model.UnreleasedRow) bool) {
		for _, u := range all {
			isListed := func(other *model.UnreleasedRow) bool { return other.Rollout == u.Rollout }
			if isReplaced(u) && !slices.ContainsFunc(others, isListed) {
				others = append(others, u)
			}
		}
	}

	recorded = diff
	for _, canceled := range slices.Backward(state.Notes[Withdrawn](tx)) {
		recorded = revision.LoadDiff(tx, diff.OrgID, canceled.Before, canceled.After).Inverse().Then(recorded)
		add(revision.ListUnreleased(tx, diff.OrgID), func(u *model.UnreleasedRow) bool {
			return !u.Open && slices.Contains(u.Revisions, canceled.ID)
		})
	}

	for _, track := range state.Notes[TakesOver](tx) {
		add(UnreleasedIn(tx, diff.OrgID, model.TrackID(track)), func(u *model.UnreleasedRow) bool { return !u.Open })
	}

	// If one promotion could pass another, a host would have a state that the source has never released. That is
	// also true of a canceled one, which need not overlap: the source may have taken its changes back.
	if w.edit != nil && w.edit.kind == model.RevisionPromotion {
		add(UnreleasedIn(tx, diff.OrgID, w.Track), func(u *model.UnreleasedRow) bool { return promotes(tx, u) })
	}

	return others, recorded
}

// promotes reports whether unreleased revisions include a promotion.
func promotes(r state.Reader, u *model.UnreleasedRow) bool {
	return slices.ContainsFunc(u.Revisions, func(id string) bool {
		row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(u.OrgID, id))
		return ok && row.Kind == model.RevisionPromotion
	})
}

// deliverRevision records a diff as a revision of ro. It either releases the revision immediately, or holds it back and
// lists the hosts that will get a turn.
func (w *write) deliverRevision(tx *state.Tx, ro *model.RolloutRow, diff revision.Diff, waves model.Waves) error {
	others, recorded := w.withdrawals(tx, diff)
	if err := checkMayJoin(tx, ro.Clearance.Emergency, others); err != nil {
		return err
	}

	if ro.Title == "" {
		ro.Title = diff.Title(tx.Untracked())
	}

	row, err := w.record(tx, recorded, ro.Title)
	if err != nil {
		return err
	}

	ro.Revisions = []string{row.ID}
	ro.Edit = &row.Edit
	if err := checkRoleConflicts(tx, w); err != nil {
		return err
	}

	if err := checkAdditions(tx, diff, len(others) > 0); err != nil {
		return err
	}

	reach := noteReach(tx, w.Track, diff, others)
	held := diff
	if len(others) == 0 {
		if !mayNeedWaves(tx, ro, waves) && !mayNeedOrder(tx.Untracked(), diff) {
			return w.planRows(tx, w.allNames(), w.writeOptions())
		}

		held = diff.Only(tx, func(name state.RowName) bool { return !isForNewMachine(tx, diff, name) })
	}

	unheld := *ro
	ro.Windows = closedWindows(tx, ro, reach)
	err = tx.Atomic(func() error { return w.hold(tx, ro, held, others, waves) })
	if errors.Is(err, errNothingToHold) {
		*ro = unheld
		return w.planRows(tx, w.allNames(), w.writeOptions())
	}

	if err != nil {
		return err
	}

	// The rest of the write takes effect now. A host's row has both held and live fields.
	live := slices.DeleteFunc(slices.Clone(w.allNames()), func(name state.RowName) bool {
		return held.Before.Has(name) && name.Table != string(model.LevelHost)
	})

	// The rollout of a track hides nothing from the other tracks.
	if w.Track != model.MainTrack {
		live = append(live, w.names...)
	}

	return w.planRows(tx, live, model.WriteOptions{})
}

// isForNewMachine reports whether a row of a diff matters only to a host that has no machine. Such a row is never held,
// because the machine needs it when it enrolls.
func isForNewMachine(tx *state.Tx, diff revision.Diff, name state.RowName) bool {
	r := tx.Untracked()
	if hostID := diff.HostOf(r, name); hostID == "" || HasMachine(tx, hostID) {
		return false
	}

	// The installation of a new application must not get ahead of the application.
	row := cmp.Or(diff.After.Row(r, name), diff.Before.Row(r, name))
	if installed, ok := row.(*model.InstallationRow); ok {
		_, existed := state.Get[model.ApplicationRow](tx.Before(), installed.AppID)
		return existed
	}

	setting, ok := row.(*model.SettingRow)
	if !ok {
		return true
	}

	return !mayBeLinkTarget(r, setting)
}

// mayBeLinkTarget reports whether another setting may link to a setting, in any version of the state.
func mayBeLinkTarget(r state.Reader, setting *model.SettingRow) bool {
	orgID := setting.Owner.OrgID
	own := []model.OwnerKeys{{Owner: setting.Owner, Keys: []string{setting.Name}}}

	// Without any state, the result has only the setting itself.
	return len(revision.LinkedPlaces(orgID, own, revision.Versions(r, orgID)...)) > len(revision.LinkedPlaces(orgID, own))
}

// noteReach tells the access check and the gates which hosts a diff can affect. That includes the rollouts that it
// replaces, because joining restarts them. It also returns the reach, but only if the organization has gates.
func noteReach(tx *state.Tx, track model.TrackID, diff revision.Diff, others []*model.UnreleasedRow) revision.Reach {
	// The reach may be computed after the rollouts in others are gone.
	r := tx.UntrackedSnapshot()
	reach := revision.NoteReach(tx, func() revision.Reach {
		reach := revision.ReachOf(r, track, revision.Joined(r, diff, others))
		for _, u := range others {
			for _, hostID := range state.Keys[model.PositionRow](r, model.AheadWith(u.Rollout)) {
				reach.Hosts[hostID] = true
			}
		}

		return reach
	})

	if len(GatesOf(tx, diff.OrgID)) == 0 {
		return revision.Reach{}
	}

	return reach()
}

// checkMayJoin returns a Conflict error if an emergency would join an open rollout, because it would take that
// rollout's revisions past their gates.
func checkMayJoin(r state.Reader, emergency bool, others []*model.UnreleasedRow) error {
	i := slices.IndexFunc(others, func(u *model.UnreleasedRow) bool { return u.Open })
	if !emergency || i < 0 {
		return nil
	}

	alternative := ""
	if others[i].Waits {
		alternative = ", or fix an environment that has promoteFrom with muster apply --hotfix"
	}

	return model.Errorf(model.Conflict, "an emergency cannot change the same objects as %s, which is not released yet: "+
		"cancel it with muster rollout cancel %s, and then repeat the emergency%s", describeUnreleased(r, others[i]),
		others[i].Rollout, alternative)
}

// RepeatedRollout returns the ID of an open rollout that holds back a setting which the transaction has written again
// with the same value, or "". Such a request makes no revision, but its value has not reached the hosts either. It
// returns a Conflict error for an emergency, which would otherwise seem to have succeeded. Call it before BeginRollout.
func RepeatedRollout(tx *state.Tx, orgID string) (string, error) {
	unreleased := revision.ListUnreleased(tx.Untracked(), orgID)
	if len(unreleased) == 0 {
		return "", nil
	}

	// Only requests for settings have options. Others may rewrite a setting, for example to follow a rename.
	w := pendingWrites(tx)[orgID]
	if w == nil || w.options == nil || !w.diff(tx).IsEmpty() {
		return "", nil
	}

	for _, u := range unreleased {
		if u.Open && slices.ContainsFunc(w.names, state.MustRowSet(tx, orgID, u.Before).Has) {
			return u.Rollout, checkMayJoin(tx, isEmergency(tx), []*model.UnreleasedRow{u})
		}
	}

	return "", nil
}

// describeUnreleased names a rollout and its revisions, as in "rollout 1a2b (revision 41, 42)".
func describeUnreleased(r state.Reader, u *model.UnreleasedRow) string {
	numbers := slicesx.Map(revision.Numbers(r, u.OrgID, u.Revisions...), strconv.Itoa)
	return "rollout " + u.Rollout + " (revision " + strings.Join(numbers, ", ") + ")"
}

// awaitsRecovery reports whether a host has a canceled revision, or is part of a stopped rollout.
func awaitsRecovery(r state.Reader, orgID, hostID string) bool {
	if host, ok := state.Get[model.HostRow](r, hostID); ok && revision.CanceledRolloutOf(r, host) != "" {
		return true
	}

	active := state.List[model.RolloutRow](r, model.ActiveRolloutsOf(orgID))
	return slices.ContainsFunc(active, func(ro *model.RolloutRow) bool {
		_, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), hostID))
		return ok && ro.Halt == model.RolloutStopped
	})
}

// errNothingToHold means that a revision can be released in its own commit.
var errNothingToHold = errors.New("the revision needs no waves")

// hold hides a diff from all hosts, makes ro replace the other rollouts, and lists the hosts that will get a turn. It
// returns errNothingToHold if it turns out that ro needs no waves.
func (w *write) hold(
	tx *state.Tx, ro *model.RolloutRow, diff revision.Diff, others []*model.UnreleasedRow, waves model.Waves,
) error {
	if len(others) == 0 && diff.IsEmpty() {
		return errNothingToHold
	}

	u := &model.UnreleasedRow{
		OrgID:     ro.OrgID,
		Rollout:   ro.ID,
		Revisions: ro.Revisions,
		Options:   w.writeOptions(),
		Route:     w.Route,
	}
	if err := revision.Hold(tx, u, diff, others); err != nil {
		return err
	}

	if err := matchListsAgainstViews(tx, ro.OrgID, true); err != nil {
		return err
	}

	hosts, err := FindHosts(tx, u)
	if err != nil {
		return err
	}

	// A correction often repeats the flags of the command that has failed, but needs to reach fewer hosts. A canceled
	// revision can also hide an edit from a host until it is withdrawn. Another host then stands in for the canary.
	if len(hosts) > 0 && waves.Canary != "" && !slices.Contains(hosts, waves.Canary) &&
		!awaitsRecovery(tx.Before(), ro.OrgID, waves.Canary) {
		return errCanaryUnaffected()
	}

	mayNeedCanary := ro.Paced && len(hosts) > 1 // the caller has asked for turns
	MarkPaced(tx, ro, hosts)
	ro.Paced = ro.Paced || mayNeedCanary || len(ro.Windows) > 0 || len(others) > 0
	ro.Ordered = isOrdered(tx.Untracked(), diff, others)
	if err := paceForOrder(tx, ro, u, hosts); err != nil {
		return err
	}

	paceForSoaks(tx, ro, hosts, len(others) > 0)
	SetWaves(tx.Untracked(), ro, waves, len(hosts) > 1)
	if len(others) == 0 && (!ro.InWaves() || len(hosts)+len(ro.Windows) == 0) {
		return errNothingToHold
	}

	edit := revision.LoadDiff(tx, u.OrgID, u.Before, u.After).Edit(tx.Untracked())
	if u.Track != model.MainTrack {
		edit = revision.EditOfTrack(u.OrgID, u.Track)
	}

	if edit.Applications || len(edit.Owners) > 0 {
		ro.Edit = &edit
	}

	ro.Revisions = u.Revisions
	ro.Unreleased = true
	if err := joinRollouts(tx, ro, others, hosts); err != nil {
		return err
	}

	return ListHosts(tx, ro, hosts)
}

// joinRollouts makes ro, which has the hosts with some IDs, take the place of other rollouts.
func joinRollouts(tx *state.Tx, ro *model.RolloutRow, others []*model.UnreleasedRow, hosts []string) error {
	for _, other := range others {
		if other.Open {
			ro.Waves.Canary = cmp.Or(rebuiltHost(tx.Untracked(), other, hosts), ro.Waves.Canary)
		}

		if err := replaceRollout(tx, ro, other, len(hosts)); err != nil {
			return err
		}
	}

	return nil
}

// rebuiltHost returns one of hosts that has failed the rollout of u and was rebuilt afterward, or "". It has lost the
// revisions, so it would not go first like the other failed hosts.
func rebuiltHost(r state.Reader, u *model.UnreleasedRow, hosts []string) string {
	for _, row := range state.List[model.RolloutHostRow](r, model.FailedHostsOf(u.Key())) {
		if !slices.Contains(revision.PositionOf(r, row.HostID), u.Rollout) && slices.Contains(hosts, row.HostID) {
			return row.HostID
		}
	}

	return ""
}

// replaceRollout makes ro keep the limits of the rollout of other, and take its place if it is open.
func replaceRollout(tx *state.Tx, ro *model.RolloutRow, other *model.UnreleasedRow, hosts int) error {
	old, ok := state.Edit[model.RolloutRow](tx, other.Key())
	if !ok {
		return nil
	}

	// Going back from a canceled revision restores a proven state, and an emergency must not wait for a check.
	if other.Open || (!ro.Reverts && !ro.Clearance.Emergency) {
		keepLimits(tx.Untracked(), ro, old, hosts)
		ro.Inherits = model.Union(ro.Inherits, old.Inherits, []string{old.ID})
	}

	if !other.Open {
		return nil
	}

	if old.HaltIn(tx.Epoch()) == model.RolloutPaused {
		ro.Halt = model.RolloutPaused
		ro.Reason = ""
	}

	ro.Replaces = cmp.Or(ro.Replaces, old.ID)

	old.Unreleased = false
	old.Windows = nil
	old.ReplacedBy = ro.ID
	old.Outcome = model.RolloutReplaced
	old.Halt = model.RolloutCanceled
	old.Reason = ""
	return state.Put(tx, old)
}

// ListHosts adds hosts to a rollout as waiting for their turn, and stores ro. The Runner creates the rows if there are
// too many for one commit.
func ListHosts(tx *state.Tx, ro *model.RolloutRow, hosts []string) (err error) {
	if len(hosts) > maxDirect {
		ro.Unlisted = len(hosts)
		if ro.Selected, err = state.PutContent(tx, ro.OrgID, model.ToJSON(hosts)); err != nil {
			return err
		}

		hosts = nil
	}

	if err := state.Put(tx, ro); err != nil {
		return err
	}

	roster := NewRoster(tx.Untracked(), ro.OrgID)
	for _, id := range hosts {
		host, ok := state.Get[model.HostRow](tx, id)
		if !ok {
			continue
		}

		row := NewRolloutHost(ro, host)
		row.Failing = FailingIn(tx.Untracked(), ro, id)
		row.Order = roster.OrderIn(ro, id)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// FailingIn returns which unreleased revisions a host is failing, as seen from ro. It goes by the revisions that the
// host has, because the rollout that delivered them may have been replaced several times since.
func FailingIn(r state.Reader, ro *model.RolloutRow, hostID string) (failing model.Failing) {
	own, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	if !ok || isBehindPromotion(r, own, hostID) {
		return ""
	}

	for _, id := range revision.PositionOf(r, hostID) {
		key := model.RolloutKey(ro.OrgID, id)
		_, isUnreleased := state.Get[model.UnreleasedRow](r, key)
		row, hadTurn := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, hostID))
		if !isUnreleased || !hadTurn || id == ro.ID {
			continue
		}

		// A host that is still working on a replaced rollout has not passed it either.
		if slices.Contains(own.Replaces, id) && (!hasPassed(r, row) || isStillSpared(r, own, row)) {
			return model.FailingThis
		}

		if row.State == model.RolloutFailed {
			failing = model.FailingOther
		}
	}

	return failing
}

// hasPassed reports whether a host has ended its turn without a failure. A retry is skipped if another revision has
// taken over its work, and that says nothing about the host until its failures are gone.
func hasPassed(r state.Reader, row *model.RolloutHostRow) bool {
	if row.State == model.RolloutSkipped {
		return len(row.FailedWith) == 0 || len(plan.HostFailures(r, row.HostID)) == 0
	}

	return row.State == model.RolloutSucceeded
}

// isStillSpared reports whether a host has finished a replaced rollout without trying its values, and is spared those
// of u too. It needs a turn anyway, or its view would keep the failed values until it loses its exception. That turn
// changes nothing, so it is not worth waiting or failing for.
func isStillSpared(r state.Reader, u *model.UnreleasedRow, row *model.RolloutHostRow) bool {
	if row.PassedWith == "" {
		return false
	}

	replaced, ok := state.Get[model.RolloutRow](r, row.Rollout)
	if !ok || replaced.StopCause != model.StopUntried || row.Wave <= replaced.Accepted {
		return false
	}

	return !IsUnreachable(r, row.HostID) && len(plan.HostFailures(r, row.HostID)) == 0 && !Affects(r, u, row.HostID)
}

// isBehindPromotion reports whether the revisions of u can reach a host only through a promotion. Such a host may have
// failed an earlier version of u before it moved, but a correction can no longer repair it.
func isBehindPromotion(r state.Reader, u *model.UnreleasedRow, hostID string) bool {
	return u.Waits && revision.TrackOfHost(r, hostID) != u.Track
}

// HasFailedReplaced reports whether a host has revisions of a rollout that ro replaces, and has failed its turn there.
// Unlike FailingIn, it does not count a first attempt that is merely unfinished.
func HasFailedReplaced(r state.Reader, ro *model.RolloutRow, hostID string) bool {
	own, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	if !ok || isBehindPromotion(r, own, hostID) {
		return false
	}

	return slices.ContainsFunc(revision.PositionOf(r, hostID), func(id string) bool {
		row, hadTurn := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(model.RolloutKey(ro.OrgID, id), hostID))
		if !hadTurn || !slices.Contains(own.Replaces, id) {
			return false
		}

		// A host that is repaired, and only awaits its health check, may be healthy.
		if row.State == model.RolloutRunning && len(plan.HostFailures(r, hostID)) == 0 {
			return false
		}

		// A retry changes the row's state, even if it is unfinished, canceled or skipped.
		return row.State == model.RolloutFailed || (len(row.FailedWith) > 0 && !hasPassed(r, row))
	})
}

// FindHosts returns the sorted IDs of the hosts that need a turn in an open rollout and have no row in it yet. It
// writes nothing. If there are few, it plans them to omit the ones for which nothing changes.
func FindHosts(tx *state.Tx, u *model.UnreleasedRow) ([]string, error) {
	r := tx.Untracked()
	ro := &model.RolloutRow{OrgID: u.OrgID, ID: u.Rollout}
	var failing, affected []string
	for _, id := range candidatesFor(tx, u) {
		_, listed := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(u.Key(), id))
		switch {
		case listed || !HasMachine(r, id):
		case FailingIn(r, ro, id) == model.FailingThis:
			failing = append(failing, id)
		case Affects(r, u, id) || awaitsRoles(tx, u.OrgID, id):
			affected = append(affected, id)
		}
	}

	if len(affected) > maxDirect {
		return model.Union(failing, affected), nil
	}

	for _, id := range affected {
		err := tx.RunAndDiscard(func() error {
			change, err := takeTurn(tx, u, id, nil)
			if change != nil {
				failing = append(failing, id)
			}

			return err
		})
		if err != nil {
			return nil, err
		}
	}

	return model.Union(failing), nil
}

// awaitsRoles reports whether a deferred plan has yet to change a host's roles or installations. Until then, its stored
// rows cannot tell whether a revision affects it.
func awaitsRoles(tx *state.Tx, orgID, hostID string) bool {
	return slices.ContainsFunc(document.UpcomingPlans(tx.Untracked(), orgID, hostID), func(p *model.DeferredPlan) bool {
		return mayChangeRoles(p) && isOutdated(tx, deferredMove(tx, p), hostID)
	})
}

func mayChangeRoles(p *model.DeferredPlan) bool { return p.Delta.Roles || len(p.Delta.HostIDs) > 0 }

// candidatesFor returns the hosts whose turn in an open rollout may change something.
func candidatesFor(tx *state.Tx, u *model.UnreleasedRow) []string {
	r := tx.Untracked()
	released := revision.At(r, u.OrgID, u.Track)
	delta := revision.DeltaOf(released, revision.At(r, u.OrgID, u.Track, u.Rollout), u.OrgID, revision.RowsOf(r, u))
	delta.WriteOptions = u.Options
	deferred := state.List[model.DeferredPlan](r, model.DeferredPlansOf(u.OrgID))
	if delta.Roles || slices.ContainsFunc(deferred, mayChangeRoles) {
		// Matching every host is expensive, so wait until the organization may start such work.
		state.Admit(tx, u.OrgID)
		return state.Keys[model.HostRow](r, model.HostsOfOrganization(u.OrgID))
	}

	scope := plan.NewScope(r, u.OrgID, &delta)
	delta.Readers = scope.Readers()
	hosts := scope.Hosts()
	for _, id := range u.Replaces {
		hosts = append(hosts, state.Keys[model.PositionRow](r, model.AheadWith(id))...)
	}

	return model.Union(hosts)
}

// Affects reports whether a host's turn in an open rollout may change anything on it. It renders nothing.
func Affects(r state.Reader, u *model.UnreleasedRow, hostID string) bool {
	if slices.Contains(revision.PositionOf(r, hostID), u.Rollout) {
		return false
	}

	m := turnMove(r, u, hostID)
	was := revision.ViewOf(r, hostID)
	is := revision.Next(r, hostID, u)
	if _, listed := slices.BinarySearch(m.delta.HostIDs, hostID); listed || m.delta.Roles {
		if old, next := membershipAfter(was, is); !isSameMembership(old, next) {
			return true
		}
	}

	return m.scope.Affects(was, is)
}

// turnMove returns the move of a host's turn in an open rollout. Within a transaction, the hosts with the same position
// share it.
func turnMove(r state.Reader, u *model.UnreleasedRow, hostID string) *move {
	type key struct {
		r                 state.Reader
		rollout, position string
	}

	return state.Cached(r, key{r, u.Rollout, revision.PositionKey(r, u.OrgID, hostID)}, func() *move {
		names := revision.RowsOf(r, u)
		was := revision.ViewOf(r, hostID)
		m := &move{orgID: u.OrgID, rows: &state.RowSet{}}
		m.rows.Capture(was, names...)
		m.delta = revision.DeltaOf(was, revision.Next(r, hostID, u), u.OrgID, names)
		m.delta.WriteOptions = u.OptionsFor(revision.TrackOfHost(r, hostID), u.Options)
		m.scope = plan.NewScope(r, u.OrgID, &m.delta)
		return m
	})
}

// TakeTurn moves a host's view to include the revisions of an open rollout, and plans its change. That also finishes
// the failed changes whose IDs are in retry. OwnChanges returns the change, if there is one.
func TakeTurn(tx *state.Tx, ro *model.RolloutRow, hostID string, retry []string) error {
	u, ok := state.Get[model.UnreleasedRow](tx, ro.Key())
	if !ok || !u.Open {
		return nil
	}

	change, err := takeTurn(tx, u, hostID, retry)
	mayWait := ro.Ordered || (change != nil && change.Waits != "")
	if err != nil || !mayWait {
		return err
	}

	return stopWaiting(tx, hostID)
}

func takeTurn(tx *state.Tx, u *model.UnreleasedRow, hostID string, retry []string) (*model.Change, error) {
	// Deferred plans depend on the host's position, so they go first.
	if err := CatchUp(tx, hostID); err != nil {
		return nil, err
	}

	if slices.Contains(revision.PositionOf(tx, hostID), u.Rollout) {
		return nil, nil
	}

	m := turnMove(tx, u, hostID)
	if err := revision.Advance(tx, hostID, u); err != nil {
		return nil, err
	}

	p := hostPlanner{tx: tx, hostID: hostID, finish: model.FailedWork{Changes: retry}}
	if err := p.plan(m); err != nil || len(retry) == 0 || p.host == nil {
		return p.change, err
	}

	return p.change, retryActions(tx, p.host, p.finish)
}

// ChangesToRetry returns the IDs of the failed changes that a host must finish in its turn in ro, if it is failing the
// revisions that ro replaces. A canceled change counts only if it was to deliver unreleased revisions.
//
// A revert must get past unrelated failures. It still answers for the rollouts that it replaces, because a return to an
// earlier time can keep the very value that the host is failing.
func ChangesToRetry(r state.Reader, ro *model.RolloutRow, hostID string) (ids []string) {
	own, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	for _, change := range plan.FailedChanges(r, hostID) {
		u, isUnreleased := state.Get[model.UnreleasedRow](r, change.Rollout)
		isReplaced := ok && isUnreleased && slices.Contains(own.Replaces, u.Rollout)
		if isReplaced || (!ro.Reverts && (isUnreleased || !change.Canceled)) {
			ids = append(ids, change.ID)
		}
	}

	return ids
}

// checkMayDismiss returns a Conflict error if a host has failed revisions that are not released. Without its failed
// changes, it would pass their next attempt without having tried it.
func checkMayDismiss(r state.Reader, orgID, hostID string) error {
	for _, id := range revision.PositionOf(r, hostID) {
		key := model.RolloutKey(orgID, id)
		_, isUnreleased := state.Get[model.UnreleasedRow](r, key)
		row, hadTurn := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, hostID))
		if isUnreleased && hadTurn && row.State != model.RolloutSucceeded && len(plan.FailedChanges(r, hostID)) > 0 {
			return model.Errorf(model.Conflict, "the host has not passed rollout %s, so its failures can't be dismissed: "+
				"correct, resume or revert that rollout first", id)
		}
	}

	return nil
}

// Release makes the revisions of ro the state for new hosts. Hosts that have missed their turn get a change that waits
// for one. The caller stores ro.
func Release(tx *state.Tx, ro *model.RolloutRow) error {
	ro.Unreleased = false
	u, ok := state.Get[model.UnreleasedRow](tx, ro.Key())
	if !ok {
		return nil
	}

	earlier := tx.Snapshot()
	names := revision.RowsOf(tx, u)
	if err := revision.Release(tx, u); err != nil {
		return err
	}

	if err := state.Put(tx, ro); err != nil {
		return err
	}

	for _, m := range movesSince(tx, earlier, ro.OrgID, names) {
		m.released = ro.ID
		m.delta.WriteOptions = u.OptionsFor(m.track, u.Options)
		if err := planMove(tx, m); err != nil {
			return err
		}
	}

	if err := EnlistOwn(tx, ro); err != nil {
		return err
	}

	SetDependents(tx, ro, nil)
	return nil
}

// Cancel restores the rows that the open revisions of u have written. The hosts that have had their turn keep them.
func Cancel(tx *state.Tx, u *model.UnreleasedRow, restorer revision.Restorer) error {
	if err := Deliver(tx); err != nil {
		return err
	}

	tx.AllowLarge() // as the site that made the revisions could
	tx.Note(HistoryOnly{})
	earlier := tx.Snapshot()
	if err := revision.Cancel(tx, u, restorer); err != nil {
		return err
	}

	// The rows have changed in the latest state, but in no view that the rollout applies to.
	markDelivered(tx)
	if err := cancelForNewMachines(tx, u, restorer); err != nil || u.Track == model.MainTrack {
		return err
	}

	// The other tracks can have read the rows of a direct revision through links.
	w := &write{orgID: u.OrgID, earlier: earlier}
	return w.planRows(tx, state.MustRowSet(tx, u.OrgID, u.Before).Names(), model.WriteOptions{})
}

// cancelForNewMachines restores the rows that the revisions of u have written for hosts without a machine (see
// isForNewMachine). A machine that enrolls later would otherwise receive a canceled value.
func cancelForNewMachines(tx *state.Tx, u *model.UnreleasedRow, restorer revision.Restorer) error {
	hasMachine := func(hostID string) bool { return HasMachine(tx.Untracked(), hostID) }
	for _, id := range slices.Backward(u.Revisions) {
		row, ok := state.Get[model.RevisionRow](tx, model.RevisionKey(u.OrgID, id))
		if !ok || row.Before == "" {
			continue
		}

		if err := revision.CancelUnheld(tx, row, hasMachine, restorer); err != nil {
			return err
		}
	}

	w := takeWrite(tx, u.OrgID)
	return w.planRows(tx, w.names, model.WriteOptions{})
}

// OverlapsUnreleased reports whether the transaction's undelivered writes overlap an unreleased revision, in any track.
func OverlapsUnreleased(tx *state.Tx, orgID string) bool {
	w := pendingWrites(tx)[orgID]
	return w != nil && slices.ContainsFunc(revision.TrackIDs(tx, orgID), func(track model.TrackID) bool {
		return len(revision.Overlapping(tx, track, w.diff(tx))) > 0
	})
}

// WritesLinkTarget reports whether the transaction's undelivered writes change a setting that another one may link to.
func WritesLinkTarget(tx *state.Tx, orgID string) bool {
	w := pendingWrites(tx)[orgID]
	if w == nil {
		return false
	}

	r := tx.Untracked()
	diff := w.diff(tx)
	return slices.ContainsFunc(diff.Names(), func(name state.RowName) bool {
		setting, ok := cmp.Or(diff.After.Row(r, name), diff.Before.Row(r, name)).(*model.SettingRow)
		return ok && mayBeLinkTarget(r, setting)
	})
}

// DeliverTurn delivers what an action on a selection has written in one host's turn. The action has a single revision
// for all its hosts, so nothing is recorded. It returns a Conflict error if the write overlaps an unreleased revision,
// because one host's turn cannot join another rollout.
func DeliverTurn(tx *state.Tx, orgID, hostID string) error {
	w := takeWrite(tx, orgID)
	diff, err := w.route(tx)
	if err != nil {
		return err
	}

	if w.Waits {
		return model.Errorf(model.Conflict, "it depends on a revision that is waiting for promotion to %s: promote it, "+
			"and then retry this host", revision.TrackName(tx, revision.TrackOfHost(tx, hostID)))
	}

	if !diff.IsEmpty() {
		noteReach(tx, w.Track, diff, nil)
	}

	if others := revision.Overlapping(tx, w.Track, diff); len(others) > 0 {
		return model.Errorf(model.Conflict, "%s changes the same thing and is not released: finish or revert it, "+
			"and then retry this host", describeUnreleased(tx, others[0]))
	}

	if err := w.plan(tx); err != nil {
		return err
	}

	// A large change is left to a deferred plan, but the host needs it now.
	return CatchUp(tx, hostID)
}
