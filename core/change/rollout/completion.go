package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// holdingUp returns the hosts that hold up a rollout: the running ones, or else those that must pass before any other
// gets a turn, or else the pending ones.
func (s status) holdingUp(r state.Reader) []*model.RolloutHostRow {
	canary := s.where(func(row *model.RolloutHostRow) bool { return row.HostID == s.Waves.Canary && row.State.Open() })
	if running := s.in(model.RolloutRunning); len(running) > 0 {
		return running
	}

	if retries := s.where(s.retries); len(retries) > 0 && s.Halt == model.RolloutStopped {
		return retries
	}

	order := s.fullSequence(r)
	for _, first := range [][]*model.RolloutHostRow{s.nextToRecover(r), canary} {
		if len(first) > 0 {
			return append(first, s.where(func(row *model.RolloutHostRow) bool {
				return s.stateOf(row) == model.RolloutPending && !slices.Contains(first, row) && order.precedes(row, first...)
			})...)
		}
	}

	return s.in(model.RolloutPending)
}

// isBlocked reports whether a rollout cannot advance until a person acts, a host returns or a window opens. holders are
// the hosts that it waits for.
func (v Viewer) isBlocked(s status, holders []*model.RolloutHostRow) bool {
	if s.planning {
		return false
	}

	if len(holders) == 0 {
		return s.Unreleased && (len(s.Windows) > 0 || s.Halt == model.RolloutPaused)
	}

	gates := newPacer(v.State, s.RolloutRow)
	order := s.fullSequence(v.State)
	for _, row := range holders {
		waitsForTurn := s.stateOf(row) == model.RolloutPending
		switch {
		case s.state() == model.RolloutPaused && v.shownState(s, row) == model.RolloutPending:
		case waitsForTurn && gates.awaitsWindow(row):
		case waitsForTurn && order.waitOf(row).host != nil: // that host is among the holders too
		case s.waitReason(v.State, row) != "" && (isAway(v.State, row) || s.isBehindHalted(v.State, row)):
		default:
			return false
		}
	}

	return true
}

// awaitsWindow reports whether a host cannot start until a maintenance window opens.
func (p pacer) awaitsWindow(row *model.RolloutHostRow) bool {
	places := p.placesOf(row)
	return places != nil && !p.ro.Clearance.AnyTime && places.IsClosedFor(row.HostID)
}

// isAway reports whether a host is paused, or its agent has disconnected. A host that is in the middle of its work does
// not count, because the work itself may disconnect the agent, as an upgrade does. Neither does a new machine whose
// agent has yet to connect.
func isAway(r state.Reader, row *model.RolloutHostRow) bool {
	if first := agents.FirstOpen(r, row.HostID); first != nil {
		if order, sent := state.Get[model.Order](r, first.Order); sent && order.Answered {
			return false
		}
	}

	if host, ok := state.Get[model.HostRow](r, row.HostID); ok && host.Pause != nil {
		return true
	}

	agent, ok := state.Find[model.Agent](r, model.AgentOfHost(row.HostID))
	if !ok {
		return false
	}

	presence, known := state.Get[model.Presence](r, agent.ID)
	return known && !presence.Up
}

// conflicts returns the first hosts whose changes have succeeded but have left them outside their desired state,
// because another application declares one of the resources differently, or because a vulnerability remains.
func (v Viewer) conflicts(s status) (found []model.RolloutFailure) {
	for _, row := range s.in(model.RolloutSucceeded) {
		orderNum, reason := v.conflictOf(s, row)
		if reason == "" {
			continue
		}

		envID, name := v.placeOf(row)
		found = append(found, model.RolloutFailure{
			Environment: environmentName(v.State, envID),
			Host:        name,
			OrderNum:    orderNum,
			Description: v.title(s),
			Error:       reason,
		})

		if len(found) == maxFailures {
			break
		}
	}

	return found
}

// conflictOf returns why a host that has succeeded lacks what the rollout was for, or "", and the number of the change.
func (v Viewer) conflictOf(s status, row *model.RolloutHostRow) (orderNum int, reason string) {
	mayFix := s.mayPatch() && (s.Action == nil || s.Action.CVE != "")
	_, notApplied := state.Get[model.NotAppliedRow](v.State, row.HostID)
	if !mayFix && !notApplied {
		return 0, ""
	}

	for _, c := range agents.ChangesOf(v.State, row) {
		if notApplied && len(c.Warnings) > 0 {
			return c.OrderNum, c.Warnings[0]
		}

		if !mayFix {
			continue
		}

		if reason := agents.UnfixedReason(lookup.WithTasks(v.State, c).Tasks); reason != "" {
			return c.OrderNum, reason
		}
	}

	return 0, ""
}

// maxSiteHistory is how many of a site's finished rollouts are searched for failed health checks.
const maxSiteHistory = 20

// unfinishedOfSite returns the rollouts that keep a site from being fully applied, newest first. These are its open
// rollouts, its canceled ones that a host still has, and those in which a host has failed its health check and has not
// passed a later rollout of the site. Other failures need no such search, because they show in the host's status.
func unfinishedOfSite(r state.Reader, orgID, site string) []*model.RolloutRow {
	unfinished := canceledOfSite(r, orgID, site)
	for _, ro := range mayBeOpen(r, orgID) {
		if isOfSite(r, ro, site) && load(r, ro).state().Open() {
			unfinished = append(unfinished, ro)
		}
	}

	passed := map[string]bool{} // by host ID
	searched := 0
	for ro := range newest(r, orgID, "") {
		if ro.Outcome != "" || !isOfSite(r, ro, site) {
			continue
		}

		s := load(r, ro)
		isFailing := func(row *model.RolloutHostRow) bool {
			_, exists := state.Get[model.HostRow](r, row.HostID)
			return exists && row.Check == model.CheckFailed && !passed[row.HostID]
		}

		if !s.state().Open() && slices.ContainsFunc(s.in(model.RolloutFailed), isFailing) {
			unfinished = append(unfinished, ro)
		}

		for _, row := range s.in(model.RolloutSucceeded) {
			passed[row.HostID] = true
		}

		searched++
		if searched == maxSiteHistory {
			break
		}
	}

	// A canceled rollout is also open until its last host has finished.
	return slices.CompactFunc(newestFirst(unfinished), func(a, b *model.RolloutRow) bool { return a.ID == b.ID })
}

// canceledOfSite returns the rollouts of a site whose canceled revisions are still on some host. It omits the ones
// that an open rollout of the site is about to take off those hosts.
func canceledOfSite(r state.Reader, orgID, site string) (canceled []*model.RolloutRow) {
	var replaced []string
	for _, u := range revision.ListUnreleased(r, orgID) {
		ro, ok := state.Get[model.RolloutRow](r, u.Key())
		switch {
		case !ok || !isOfSite(r, ro, site):
		case u.Open:
			replaced = append(replaced, u.Replaces...)
		case state.Any[model.PositionRow](r, model.AheadWith(u.Rollout)):
			canceled = append(canceled, ro)
		}
	}

	return slices.DeleteFunc(canceled, func(ro *model.RolloutRow) bool { return slices.Contains(replaced, ro.ID) })
}

// isOfSite reports whether a rollout delivers an apply of the named site, which may have joined it, or its revert.
func isOfSite(r state.Reader, ro *model.RolloutRow, site string) bool {
	return slices.ContainsFunc(ro.Revisions, func(id string) bool {
		row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(ro.OrgID, id))

		// A revert has no source of its own.
		for ok && row.Reverts != "" {
			row, ok = state.Get[model.RevisionRow](r, model.RevisionKey(ro.OrgID, row.Reverts))
		}

		return ok && row.Source.Site == site
	})
}

// missed returns the first hosts that were skipped although they needed the rollout's change.
func (v Viewer) missed(s status) (found []model.RolloutFailure) {
	rows := s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutSkipped && !row.Needless && !hadNothingToDo(s.RolloutRow, row)
	})

	for _, row := range rows[:min(len(rows), maxFailures)] {
		envID, name := v.placeOf(row)
		found = append(found, model.RolloutFailure{
			Environment: environmentName(v.State, envID),
			Host:        name,
			OrderNum:    -1,
			Error:       row.Reason,
		})
	}

	return found
}

// hiddenState returns RolloutProgress.Hidden. It reveals neither the hosts, nor their number, nor their errors.
func (v Viewer) hiddenState(all, visible status) model.RolloutState {
	if len(visible.rows) == len(all.rows) {
		return ""
	}

	hidden := all
	hidden.rows = v.permitted(all, func(envID, hostID string) bool { return !v.mayRead(envID, hostID) })
	isOpen := hidden.has(model.RolloutPending) || hidden.has(model.RolloutRunning)
	switch {
	case isOpen && all.state() == model.RolloutStopped:
		return model.RolloutFailed
	case isOpen && !v.isBlocked(all, all.holdingUp(v.State)):
		return model.RolloutRunning
	case hidden.has(model.RolloutFailed), hidden.has(model.RolloutCanceled):
		return model.RolloutFailed
	case len(v.missed(hidden))+len(v.conflicts(hidden)) > 0:
		return model.RolloutFailed
	case isOpen:
		return model.RolloutPending
	}

	return model.RolloutSucceeded
}
