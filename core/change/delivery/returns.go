package delivery

import (
	"maps"
	"math"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// A host that has missed a removal must not catch up on it while an open rollout is bringing the application back. Its
// whole change waits, because the rest may install a successor whose _uninstall would later destroy the same data. The
// host's turn in that rollout, or the release, plans the change again. A cancel lets it go as it is.

// AwaitedReturns returns the IDs of the open rollouts that assign an application which a host's unsent configuration
// change would uninstall. Until it is empty, the host is out of reach for all other rollouts.
func AwaitedReturns(r state.Reader, hostID string) (rollouts []string) {
	for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		rollouts = append(rollouts, returnsAwaitedBy(r, change)...)
	}

	return rollouts
}

// AwaitsReturn reports whether a change is the reason for its host's AwaitedReturns.
func AwaitsReturn(r state.Reader, change *model.Change) bool {
	return len(returnsAwaitedBy(r, change)) > 0
}

func returnsAwaitedBy(r state.Reader, change *model.Change) (rollouts []string) {
	if !change.IsUnsentConfiguration() || len(change.Removals) == 0 {
		return nil
	}

	turns := upcomingTurns(r, change.OrgID, change.HostID)
	if len(turns) == 0 {
		return nil
	}

	// The retry of a failed removal is not in the baseline. NextOrder drops it instead, because its failure remains.
	for _, sent := range plan.LoadTarget(r, change.OrgID, change.From) {
		if !change.Removes(sent.AppID) {
			continue
		}

		for _, turn := range restoringTurns(r, change.HostID, sent.AppID, turns) {
			rollouts = appendNew(rollouts, turn.rollout)
		}
	}

	return rollouts
}

// EarlierAssignments returns the open rollouts that may assign an application which ro removes, and that started with
// an earlier revision. Because later ones don't count, two rollouts never wait for each other.
func EarlierAssignments(r state.Reader, ro *model.RolloutRow) []*model.UnreleasedRow {
	if !ro.Unreleased {
		return nil
	}

	r = revision.Untracked(r)
	changesAssignments := func(u *model.UnreleasedRow) bool {
		return slices.ContainsFunc(revision.RowsOf(r, u), func(row state.RowName) bool {
			return slices.Contains([]string{"role", "host", "context"}, row.Table)
		})
	}

	open := slicesx.Filter(revision.ListUnreleased(r, ro.OrgID), func(u *model.UnreleasedRow) bool { return u.Open })
	own, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	if !ok || len(open) < 2 || !changesAssignments(own) {
		return nil
	}

	return slicesx.Filter(open, func(u *model.UnreleasedRow) bool {
		return u.Rollout != ro.ID && changesAssignments(u) && firstNumber(r, u) < firstNumber(r, own)
	})
}

func firstNumber(r state.Reader, u *model.UnreleasedRow) int {
	return slices.Min(append(revision.Numbers(r, u.OrgID, u.Revisions...), math.MaxInt))
}

// ReturnsBeforeTurn returns the IDs of the EarlierAssignments of ro that must reach a host first. Its turn in ro would
// otherwise uninstall an application that only moves, for example from one role to another.
func ReturnsBeforeTurn(
	r state.Reader, ro *model.RolloutRow, hostID string, earlier []*model.UnreleasedRow,
) (rollouts []string) {
	if len(earlier) == 0 {
		return nil
	}

	own, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	if !ok {
		return nil
	}

	turn := upcomingTurn{revisions: own}
	removed := without(assignedAfter(r, hostID, nil), assignedAfter(r, hostID, []upcomingTurn{turn}))
	if len(removed) == 0 {
		return nil
	}

	for _, u := range earlier {
		if len(without(removed, assignedAfter(r, hostID, []upcomingTurn{{revisions: u}, turn}))) < len(removed) {
			rollouts = append(rollouts, u.Rollout)
		}
	}

	return rollouts
}

// upcomingTurn is a turn that a host has yet to take. It delivers either revisions or an action.
type upcomingTurn struct {
	rollout   string
	revisions *model.UnreleasedRow
	action    *model.HostAction
}

// upcomingTurns returns the turns that may assign applications to a host.
func upcomingTurns(r state.Reader, orgID, hostID string) (turns []upcomingTurn) {
	for _, u := range revision.ListUnreleased(r, orgID) {
		if u.Open && !slices.Contains(revision.PositionOf(r, hostID), u.Rollout) {
			turns = append(turns, upcomingTurn{rollout: u.Rollout, revisions: u})
		}
	}

	for _, ro := range OpenActions(r, orgID) {
		mayAssign := slices.Contains([]string{"install", "label", "move"}, ro.Action.Action)
		if mayAssign && ro.Outcome == "" && awaitsAction(r, ro, hostID) {
			turns = append(turns, upcomingTurn{rollout: ro.ID, action: ro.Action})
		}
	}

	return turns
}

// awaitsAction reports whether a rollout has yet to run its action on a host.
func awaitsAction(r state.Reader, ro *model.RolloutRow, hostID string) bool {
	if row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), hostID)); ok {
		return row.State == model.RolloutPending && !row.Follows
	}

	return ro.Unlisted > 0 && slices.Contains(*state.MustDecode[[]string](r, ro.OrgID, ro.Selected), hostID)
}

// restoringTurns returns the turns that assign an application to a host, each by itself or else together.
func restoringTurns(r state.Reader, hostID, appID string, turns []upcomingTurn) []upcomingTurn {
	restore := func(some ...upcomingTurn) bool { return slices.Contains(assignedAfter(r, hostID, some), appID) }
	alone := slicesx.Filter(turns, func(turn upcomingTurn) bool { return restore(turn) })
	if len(alone) > 0 || len(turns) < 2 || !restore(turns...) {
		return alone
	}

	// It takes several, such as one for a role and one for the label that it selects. Don't wait for the others.
	needed := turns
	for _, turn := range turns {
		if rest := slicesx.Filter(needed, func(other upcomingTurn) bool { return other != turn }); restore(rest...) {
			needed = rest
		}
	}

	return needed
}

// assignedAfter returns the IDs of the applications that a host would have after some turns.
func assignedAfter(r state.Reader, hostID string, turns []upcomingTurn) []string {
	var revisions []*model.UnreleasedRow
	var actions []*model.HostAction
	for _, turn := range turns {
		if turn.action != nil {
			actions = append(actions, turn.action)
		} else {
			revisions = append(revisions, turn.revisions)
		}
	}

	return assignedIn(revision.Next(r, hostID, revisions...), revision.ViewOf(r, hostID), actions...)
}

// assignedIn returns the IDs of the applications that a view's host would have in a future version of the state, after
// some actions that install an application, set labels or move the host.
func assignedIn(future state.Reader, view revision.View, actions ...*model.HostAction) (assigned []string) {
	host, ok := state.Get[model.HostRow](future, view.HostID())
	if !ok {
		return nil
	}

	latest := revision.Latest(view)
	for _, action := range actions {
		switch action.Action {
		case "label":
			host = Relabeled(host, action.Labels)
		case "move":
			if env, err := lookup.ByName[model.EnvironmentRow](latest, host.OrgID, action.Environment); err == nil {
				host = new(*host)
				host.OwnerID = env.ID
			}
		default:
			if app, err := lookup.ByName[model.ApplicationRow](latest, host.OrgID, action.Application); err == nil {
				assigned = append(assigned, app.ID)
			}
		}
	}

	// The installations of roles get their rows only in the host's turn.
	_, membership := newMembershipPlanner(future, host.OrgID).next(host, causeOfWrite(view, host.ID))
	assigned = append(assigned, membership.AppIDs...)
	for _, installed := range state.List[model.InstallationRow](future, model.InstallationsOf(host.ID)) {
		if !installed.ByRole {
			assigned = append(assigned, installed.AppID)
		}
	}

	return assigned
}

// Relabeled returns a copy of a host with some labels changed. A nil value removes the label.
func Relabeled(host *model.HostRow, labels map[string]*string) *model.HostRow {
	changed := *host
	changed.Labels = model.Labels{}
	maps.Copy(changed.Labels, host.Labels)
	for key, value := range labels {
		delete(changed.Labels, key)
		if value != nil {
			changed.Labels[key] = *value
		}
	}

	return &changed
}

// ReturnReason explains that a host is waiting for its AwaitedReturns. It returns "" if there are none.
func ReturnReason(rollouts []string) string {
	if len(rollouts) == 0 {
		return ""
	}

	return "waits for rollout " + rollouts[0] + ", which restores an application that the host was about to uninstall"
}

// returnWait returns the wait for one of a change's AwaitedReturns. It prefers a rollout that is paused or stopped,
// because the change then needs a person, whatever the others do.
func returnWait(r state.Reader, change *model.Change) wait {
	rollouts := returnsAwaitedBy(r, change)
	if len(rollouts) == 0 {
		return wait{}
	}

	halted := slicesx.Filter(rollouts, func(id string) bool {
		ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(change.OrgID, id))
		return ok && ro.HaltIn(r.Epoch()) != ""
	})
	if len(halted) > 0 {
		rollouts = halted
	}

	return wait{reason: ReturnReason(rollouts), rollout: model.RolloutKey(change.OrgID, rollouts[0])}
}

// holdForReturns marks a host's first change as waiting if it has AwaitedReturns. EndWaits removes the mark.
func holdForReturns(tx *state.Tx, hostID string) error {
	first := agents.FirstOpen(tx, hostID)
	if first == nil || first.Waits != "" {
		return nil
	}

	w := returnWait(tx, first)
	if w.reason == "" {
		return nil
	}

	change, _ := state.Edit[model.Change](tx, first.ID) // it was just read
	w.markOn(change)
	return state.Put(tx, change)
}
