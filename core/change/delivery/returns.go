package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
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

	for _, u := range revision.ListUnreleased(r, change.OrgID) {
		if !u.Open || slices.Contains(revision.PositionOf(r, change.HostID), u.Rollout) {
			continue
		}

		// The retry of a failed removal is not in the baseline. NextOrder drops it instead, because its failure remains.
		assigned := assignedIn(revision.Next(r, change.HostID, u), revision.ViewOf(r, change.HostID))
		returns := func(sent plan.TargetEntry) bool {
			return change.Removes(sent.AppID) && slices.Contains(assigned, sent.AppID)
		}
		if slices.ContainsFunc(plan.LoadTarget(r, change.OrgID, change.From), returns) {
			rollouts = append(rollouts, u.Rollout)
		}
	}

	return rollouts
}

// assignedIn returns the IDs of the applications that a view's host would have in a future version of the state.
func assignedIn(future state.Reader, view revision.View) []string {
	host, ok := state.Get[model.HostRow](future, view.HostID())
	if !ok {
		return nil
	}

	// The installations of roles get their rows only in the host's turn.
	_, membership := newMembershipPlanner(future, host.OrgID).next(host, causeOfWrite(view, host.ID))
	assigned := slices.Clone(membership.AppIDs)
	for _, installed := range state.List[model.InstallationRow](future, model.InstallationsOf(host.ID)) {
		if !installed.ByRole {
			assigned = append(assigned, installed.AppID)
		}
	}

	return assigned
}

// ReturnReason explains that a host is waiting for its AwaitedReturns. It returns "" if there are none.
func ReturnReason(rollouts []string) string {
	if len(rollouts) == 0 {
		return ""
	}

	return "waits for rollout " + rollouts[0] + ", which restores an application that the host was about to uninstall"
}

// holdForReturns marks a host's first change as waiting if it has AwaitedReturns. EndWaits removes the mark.
func holdForReturns(tx *state.Tx, hostID string) error {
	first := agents.FirstOpen(tx, hostID)
	if first == nil || first.Waits != "" {
		return nil
	}

	reason := ReturnReason(returnsAwaitedBy(tx, first))
	if reason == "" {
		return nil
	}

	change, _ := state.Edit[model.Change](tx, first.ID) // it was just read
	change.Waits = reason
	return state.Put(tx, change)
}
