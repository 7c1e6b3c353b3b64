package rollout

import (
	"cmp"
	"slices"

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

	if s.checksDependents {
		return s.Halt == model.RolloutPaused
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
		case s.isBehindReturn(v.State, row) && s.waitReason(v.State, row) != "":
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
		// A risky change can cut the agent off before it has answered.
		order, sent := state.Get[model.Order](r, first.Order)
		if sent && (order.Answered || lookup.RiskyTimeout(r, first) > 0) {
			return false
		}
	}

	if host, ok := state.Get[model.HostRow](r, row.HostID); ok && host.Pause != nil {
		return true
	}

	presence, known := lookup.PresenceOf(r, row.HostID)
	return known && !presence.Up
}

// conflicts returns the first hosts whose changes have succeeded but have left them outside their desired state,
// because another application declares one of the resources differently, or because a vulnerability remains.
func (v Viewer) conflicts(s status) (found []model.RolloutFailure) {
	for _, row := range s.in(model.RolloutSucceeded) {
		reason, unfixed := v.conflictOf(s, row)
		if reason == "" {
			continue
		}

		envID, name := v.placeOf(row)
		found = append(found, model.RolloutFailure{
			Environment: lookup.EnvironmentName(v.State, envID),
			Host:        name,
			Error:       reason,
			Unfixed:     unfixed,
		})

		if len(found) == maxFailures {
			break
		}
	}

	return found
}

// conflictOf returns why a host that has succeeded lacks what the rollout was for, or "". unfixed is true if the
// reason is a vulnerability.
func (v Viewer) conflictOf(s status, row *model.RolloutHostRow) (reason string, unfixed bool) {
	mayFix := s.mayPatch() && (s.Action == nil || s.Action.CVE != "")
	_, notApplied := state.Get[model.NotAppliedRow](v.State, row.HostID)
	if !mayFix && !notApplied {
		return "", false
	}

	for _, c := range agents.ChangesOf(v.State, row) {
		if notApplied && len(c.Warnings) > 0 {
			return c.Warnings[0], false
		}

		if !mayFix {
			continue
		}

		if reason := agents.UnfixedReason(lookup.WithTasks(v.State, c).Tasks); reason != "" {
			return reason, true
		}
	}

	return "", false
}

// maxCheckHistory is how many rollouts FailedChecks searches.
const maxCheckHistory = 20

// FailedChecks returns, by host ID, the rollout whose health check each failed host has yet to pass. It searches the
// newest rollouts that isIncluded accepts. A failure ends when the host succeeds in a later one of those, or passes a
// later check. Other failures need no such search, because they show in the host's status.
func FailedChecks(r state.Reader, orgID string, isIncluded func(*model.RolloutRow) bool) map[string]*model.RolloutRow {
	failing := map[string]*model.RolloutRow{}
	var later []string
	searched := 0
	for ro := range newest(r, orgID, "") {
		switch {
		case searched == maxCheckHistory:
			return failing
		case isRepair(ro) && !ro.Waves.Verifies(): // it doesn't make up for a check
		case ro.Outcome == "" && isIncluded(ro):
			for _, row := range state.List[model.RolloutHostRow](r, model.FailedHostsOf(ro.Key())) {
				if ro.VerifiesIn(row.EnvID) && !hasSucceededIn(r, row.HostID, later) &&
					!(status{RolloutRow: ro}).isObsolete(r, row) {
					failing[row.HostID] = cmp.Or(failing[row.HostID], ro)
				}
			}

			searched++
			later = append(later, ro.Key())
		case ro.Waves.Verifies():
			later = append(later, ro.Key())
		}
	}

	return failing
}

// hasSucceededIn reports whether a host has succeeded in one of the rollouts with some keys.
func hasSucceededIn(r state.Reader, hostID string, keys []string) bool {
	return slices.ContainsFunc(keys, func(key string) bool {
		row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, hostID))
		return ok && row.State == model.RolloutSucceeded
	})
}

// Unfinished is an open rollout with the hosts that have not finished it.
type Unfinished struct {
	*model.RolloutRow
	State     model.RolloutState
	IsSoaking bool                // one of its hosts is in its soak
	IsBlocked bool                // see model.RolloutProgress.Blocked
	Waiting   []model.RolloutHost // only the hosts of a blocked rollout have more than their ID

	// HasRecovered means that it was stopped by hosts that have succeeded since, so a repair would continue it.
	HasRecovered bool
}

// ListUnfinished returns the open rollouts that change hosts, newest first. Unlike the other methods, it includes the
// hosts that the caller may not read.
func (v Viewer) ListUnfinished() (all []Unfinished) {
	for _, ro := range mayBeOpen(v.State, v.OrgID) {
		s := v.load(ro)
		if !s.state().Open() || s.action.executes() {
			continue
		}

		open := Unfinished{
			RolloutRow:   ro,
			State:        s.state(),
			IsSoaking:    s.isSoaking(),
			IsBlocked:    v.isBlocked(s, s.holdingUp(v.State)),
			HasRecovered: s.Halt == model.RolloutStopped && !s.NeedsDecision() && s.isPastFailures(v.State),
		}
		rows := append(s.in(model.RolloutPending), s.in(model.RolloutRunning)...)
		if open.IsBlocked {
			open.Waiting = v.hosts(s, rows)
		} else {
			for _, row := range rows {
				open.Waiting = append(open.Waiting, model.RolloutHost{UUID: row.HostID})
			}
		}

		all = append(all, open)
	}

	return all
}

// isCatchingUp returns model.Rollout.CatchingUp for an open rollout.
func (s status) isCatchingUp(r state.Reader) bool {
	isDelivering := s.isReleased() && s.Halt == "" && !s.planning && !s.checksDependents
	return isDelivering && !slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		if !s.stateOf(row).Open() {
			return false
		}

		agent, ok := state.Find[model.Agent](r, model.AgentOfHost(row.HostID))
		return !ok || !agents.IsOffline(r, agent)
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
			Environment: lookup.EnvironmentName(v.State, envID),
			Host:        name,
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
