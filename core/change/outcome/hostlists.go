package outcome

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// judgeHostLists judges the hosts that lack the current members of a host list. A host enters its lists only after its
// own change, so the scope's rollouts end before the readers have the result.
func (j *judge) judgeHostLists() {
	isIdle := func(id string) bool { return j.hosts[id] == nil || j.hosts[id].isSettled() }
	lists := delivery.NewRoster(j.State, j.OrgID).Undelivered(isIdle, j.mayHaveCaused)
	if len(lists) == 0 {
		return
	}

	// A host that has left a list is no longer among its members, so its whole environment counts.
	changed := map[string]bool{}
	for _, ro := range j.own {
		for _, row := range state.List[model.RolloutHostRow](j.State, model.ObjectsOf(ro.Key())) {
			changed[row.EnvID] = j.scope.HostLists
		}
	}

	isAffected := func(id string) bool {
		h := j.hosts[id]
		return h != nil && h.isVisible && (changed[h.Row.EnvID()] || j.isJudged(h))
	}

	for _, list := range lists {
		hasMember := slices.ContainsFunc(list.Members, isAffected) || j.namesEnvironment(list.Selector, changed)
		for _, reader := range list.Readers {
			if hasMember || isAffected(reader.HostID) {
				j.judgeReader(list.Settings[0], reader)
			}
		}
	}
}

// namesEnvironment reports whether a list's selector names an environment from a set of IDs. The readers of such a list
// may be in any other environment.
func (j *judge) namesEnvironment(selector string, envIDs map[string]bool) bool {
	for id, isIncluded := range envIDs {
		if isIncluded && revision.NamesEnvironment(selector, lookup.EnvironmentName(j.State, id)) {
			return true
		}
	}

	return false
}

// mayHaveCaused reports whether the scope's change may have caused the rollout of a host list. A repeated edit has no
// rollout of its own, and stands for the earlier one.
func (j *judge) mayHaveCaused(list *model.RolloutRow) bool {
	if len(j.own) == 0 {
		return !j.isDeployment()
	}

	return slices.ContainsFunc(j.own, func(ro *model.RolloutRow) bool { return !list.Created.Before(ro.Created) })
}

// judgeReader records that a host lacks the host list in a setting.
func (j *judge) judgeReader(setting model.OwnerKeys, reader delivery.ListReader) {
	h := j.hosts[reader.HostID]
	if h == nil || j.explained[reader.HostID] || j.hasDeparted(reader.HostID) {
		return
	}

	j.explained[reader.HostID] = true
	c := cause{state: verdictOf(reader.State), after: " lacks a host list"}
	if j.See(setting.Owner, false) {
		c.after = " lacks the host list " + setting.Keys[0]
	}

	if !h.isVisible {
		c.before = hiddenHost
		j.add(c, "")
		return
	}

	// A failure has its own finding, with the cause and the command that resolves it.
	if c.state != model.OutcomeFailed || h.Summary.Failure == nil || !j.isJudged(h) || !j.judgeFailures(h) {
		c.next = hostCommand("host show")
	}

	j.add(c, reader.Reason, h.name())
}
