package outcome

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// listPeriod is how long after a rollout's end an update of a host list may still be its effect. Lists follow within a
// minute, so this allows for an outage of the cluster. Without a limit, old rollouts would answer for all later ones.
const listPeriod = time.Hour

// mayHaveChangedLists reports whether one of the scope's own rollouts can have changed the members of a host list.
func (j *judge) mayHaveChangedLists() bool {
	return slices.ContainsFunc(j.own, func(ro *model.RolloutRow) bool {
		return len(ro.ListEnvironments) > 0 || (rollout.MayRelist(ro) && delivery.HasHostListInAnyView(j.State, j.OrgID))
	})
}

// judgeHostLists judges the hosts that lack the current members of a host list. A host enters its lists only after its
// own change, so the scope's rollouts end before the readers have the result.
func (j *judge) judgeHostLists(selected []*host) {
	// A scope with hosts asks about the present, however old its rollouts are.
	deadline := sync.OnceValue(func() time.Time { return j.lastActivity().Add(listPeriod) })
	isInTime := func(update time.Time) bool { return j.scope.HasHosts() || update.Before(deadline()) }

	isIdle := func(id string) bool { return j.hosts[id] == nil || j.hosts[id].isSettled() }
	counts := func(ro *model.RolloutRow) bool { return j.answersForListsOf(ro) && isInTime(ro.Created) }
	lists := delivery.NewRoster(j.State, j.OrgID).Undelivered(isIdle, counts)
	if len(lists) == 0 {
		return
	}

	changed := j.listEnvironments(selected)
	isAffected := func(id string) bool {
		h := j.hosts[id]
		return h != nil && (changed[h.Row.EnvID()] || (h.isVisible && j.isJudged(h)))
	}

	for _, list := range lists {
		// A broken list counts at any time, because it may never have received the scope's change.
		if list.IsDue && !isInTime(j.State.Now()) {
			continue
		}

		hasMember := slices.ContainsFunc(list.Members, isAffected) || j.namesEnvironment(list.Selector, changed)
		for _, reader := range list.Readers {
			if hasMember || isAffected(reader.HostID) {
				j.judgeReader(list.Settings[0], reader)
			}
		}
	}
}

// listEnvironments returns the set of the IDs of the environments in which the scope may have changed the members of
// host lists. A host that has left a list is no longer among its members, so its whole environment counts.
func (j *judge) listEnvironments(selected []*host) map[string]bool {
	envIDs := map[string]bool{}
	for _, ro := range j.own {
		for _, id := range ro.ListEnvironments {
			envIDs[id] = true
		}

		if !j.isDeployment() && !rollout.MayRelist(ro) {
			continue
		}

		for _, row := range state.List[model.RolloutHostRow](j.State, model.ObjectsOf(ro.Key())) {
			envIDs[row.EnvID] = true
			if moved := j.hosts[row.HostID]; moved != nil {
				envIDs[moved.Row.EnvID()] = true
			}
		}
	}

	// A repeated edit has no rollout, and neither has the destruction of a single machine.
	switch {
	case len(j.own) > 0:
	case j.scope.Selector != "":
		for _, h := range selected {
			envIDs[h.Row.EnvID()] = true
		}

	case strings.HasPrefix(j.scope.Of, "role:"): // its former hosts may be anywhere
		for _, env := range lookup.All[model.EnvironmentRow](j.State, j.OrgID) {
			envIDs[env.ID] = true
		}
	}

	return envIDs
}

// lastActivity returns when one of the scope's own rollouts was last started or released, or has finished a host.
func (j *judge) lastActivity() time.Time {
	var times []time.Time
	for _, ro := range j.own {
		times = append(times, ro.Created)
		for _, row := range state.List[model.RolloutHostRow](j.State, model.ObjectsOf(ro.Key())) {
			times = append(times, row.Ended)
		}

		for _, id := range ro.Revisions {
			if row, ok := state.Get[model.RevisionRow](j.State, model.RevisionKey(j.OrgID, id)); ok {
				times = append(times, row.Released)
			}
		}
	}

	return slices.MaxFunc(times, time.Time.Compare)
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

// answersForListsOf reports whether the scope answers for the host lists that a rollout delivers. Earlier ones count
// too, or retiring a host that has lost its label would succeed while a reader still lists it. An apply or a promotion
// judges earlier work through the state of its hosts instead.
func (j *judge) answersForListsOf(ro *model.RolloutRow) bool {
	mayHaveCaused := func(own *model.RolloutRow) bool { return !ro.Created.Before(own.Created) }
	return !j.isDeployment() || (ro.HostList != "" && slices.ContainsFunc(j.own, mayHaveCaused))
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
		c.next = "ask an administrator to run muster status"
		j.add(c, "")
		return
	}

	// A failure has its own finding, with the cause and the command that resolves it.
	if c.state != model.OutcomeFailed || h.Summary.Failure == nil || !j.isJudged(h) || !j.judgeFailures(h) {
		c.next = hostCommand("host show")
	}

	j.add(c, reader.Reason, h.name())
}
