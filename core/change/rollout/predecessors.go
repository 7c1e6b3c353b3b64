package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// checkPredecessors returns a Conflict error if a promotion changes hosts that come after a host which is failing or
// still running an earlier revision, unless override has that revision's number. A rollout orders only its own hosts,
// so it would not wait for that host.
func (s status) checkPredecessors(r state.Reader, env *model.EnvironmentRow, override []int) error {
	isListed := map[string]bool{}
	for _, row := range s.rows {
		isListed[row.HostID] = true
	}

	// The hosts of a large rollout are not known yet, so assume the worst.
	mayChange := func(hostID string) bool { return isListed[hostID] || s.planning }
	index := revision.NewIndex(state.Committed(r), env.OrgID)
	for _, host := range delivery.NewRoster(r, env.OrgID).Predecessors(env, mayChange) {
		if isListed[host.ID] {
			continue
		}

		for _, change := range unsettledChanges(r, host.ID) {
			earlier := revisionsRolloutOf(r, change)
			if earlier == nil || earlier.ID == s.ID {
				continue
			}

			number := index.Number(earlier.Revisions[len(earlier.Revisions)-1])
			if number == 0 || slices.Contains(override, number) {
				continue
			}

			problem := "has not finished"
			if change.Done {
				problem = "has failed"
			}

			return model.Errorf(model.Conflict, "revision %d %s on %s/%s, and this promotion changes roles that come "+
				"after that host: see muster rollout show %s. To promote anyway, add --override %[1]d",
				number, problem, env.Name, host.Name, earlier.ID).Overridable(number)
		}
	}

	return nil
}

// revisionsRolloutOf returns the rollout of the revisions that a change delivers, or retries. It may return nil.
func revisionsRolloutOf(r state.Reader, change *model.Change) *model.RolloutRow {
	if ro, exists := state.Get[model.RolloutRow](r, change.Rollout); exists && len(ro.Revisions) > 0 {
		return ro
	}

	for _, retried := range slices.Backward(state.GetAll[model.Change](r, change.Retries)) {
		if ro := revisionsRolloutOf(r, retried); ro != nil {
			return ro
		}
	}

	return nil
}

// unsettledChanges returns a host's changes whose failure still counts, and its open changes if it is reachable.
func unsettledChanges(r state.Reader, hostID string) []*model.Change {
	changes := plan.UnresolvedChanges(r, hostID)
	if delivery.IsUnreachable(r, hostID) {
		return changes
	}

	return append(changes, agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID)))...)
}
