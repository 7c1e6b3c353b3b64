package rollout

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// recordBlocker returns the step that updates the BlockedBy of a rollout that is waiting, or the zero step. Without it,
// the rollout's hosts would be "updating" for days, which hides their failures and drift. A host's status can't work
// this out, because it must not depend on all the other hosts.
func recordBlocker(r state.Reader, ro *model.RolloutRow) step {
	blocker := blockerOf(r, ro)
	if blocker == ro.BlockedBy {
		return step{}
	}

	updated := *ro
	updated.BlockedBy = blocker
	return step{rollout: &updated}
}

// blockerOf returns the key of a paused or stopped rollout that keeps a running one from advancing, or "".
func blockerOf(r state.Reader, ro *model.RolloutRow) string {
	isHalted := func(other *model.RolloutRow) bool { return other.HaltIn(r.Epoch()) != "" && !other.Continues }
	active := state.List[model.RolloutRow](r, model.ActiveRolloutsOf(ro.OrgID))
	if ro.HaltIn(r.Epoch()) != "" || !slices.ContainsFunc(active, isHalted) {
		return ""
	}

	s := load(r, ro)
	next := s.holdingUp(r)
	if !(Viewer{State: r}).isBlocked(s, next) {
		return ""
	}

	for _, row := range next {
		if !s.isBehindHalted(r, row) && !s.isBehindReturn(r, row) {
			continue
		}

		holders := s.holdersOf(r, row.HostID)
		if i := slices.IndexFunc(holders, isHalted); i >= 0 {
			return holders[i].Key()
		}
	}

	return ""
}
