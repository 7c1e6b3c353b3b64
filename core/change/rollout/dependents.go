package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Limits of the health checks of dependent roles.
const (
	maxAskedHosts = 5                // of one role in one environment
	healthExpires = 90 * time.Second // for an agent to start the checks, even if it has to find a new leader
	healthLimit   = 3 * time.Minute  // for running them
)

const checkingDependents = "the roles that come after the changed ones are running their health checks"

// isRoundDue reports whether a round of the dependent roles' health checks is running, or has to start. A round starts
// once the rollout has changed more hosts, and only waits for hosts that are away, or for none.
func (s status) isRoundDue(r state.Reader) bool {
	switch d := s.Dependents; {
	case d == nil || !s.Active || s.Outcome != "" || len(d.Broken) > 0:
		return false
	case !d.Since.IsZero():
		return true
	}

	isInTheWay := func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutFailed || (row.State.Open() && !isAway(r, row))
	}

	isQuiet := !s.planning && !slices.ContainsFunc(s.rows, isInTheWay)
	return isQuiet && len(s.in(model.RolloutSucceeded)) > s.Dependents.Covered
}

// nextRound returns the step that starts or ends a round of health checks, or waits for its hosts.
func (s status) nextRound(r state.Reader) step {
	ro := *s.RolloutRow
	ro.Dependents = new(*s.Dependents)
	ro.Dependents.Roles = slices.Clone(s.Dependents.Roles)
	if s.Dependents.Since.IsZero() {
		hostIDs := s.startRound(r, ro.Dependents)
		return step{rollout: &ro, write: func(tx *state.Tx) error { return askForHealth(tx, &ro, hostIDs) }}
	}

	for _, role := range s.Dependents.Roles {
		for _, e := range s.healthExecutions(r, role) {
			if !e.Done && r.Now().Before(e.Deadline()) && inventory.Online(r, e.HostID) {
				return step{at: e.Deadline()}
			}
		}
	}

	s.endRound(r, ro.Dependents)
	return step{rollout: &ro}
}

// startRound records a new round in d, and returns the IDs of the hosts to ask.
func (s status) startRound(r state.Reader, d *model.Dependents) (hostIDs []string) {
	succeeded := s.in(model.RolloutSucceeded)
	slices.SortStableFunc(succeeded, func(a, b *model.RolloutHostRow) int { return a.Ended.Compare(b.Ended) })
	isChanged := map[string]bool{} // by environment ID
	d.Since = r.Now()
	for _, row := range succeeded[d.Covered:] {
		isChanged[row.EnvID] = true
		if start := workStart(r, row); start.Before(d.Since) {
			d.Since = start
		}
	}

	d.Covered = len(succeeded)
	roster := delivery.NewRoster(r, s.OrgID)
	for i := range d.Roles {
		role := &d.Roles[i]
		if !isChanged[role.EnvID] {
			continue
		}

		// The order is always the same, so a revert asks the hosts that have reported the failure.
		role.Unchecked = true
		for _, host := range roster.HostsOfRole(role.EnvID, role.RoleID) {
			if len(role.Asked) < maxAskedHosts && len(hostIDs) < commitRows && canCheckHealth(r, host) {
				role.Asked = append(role.Asked, host.ID)
				hostIDs = append(hostIDs, host.ID)
			}
		}
	}

	return model.Union(hostIDs)
}

// workStart returns when a host's work in a rollout started. Without waves, its row starts even if it is offline.
func workStart(r state.Reader, row *model.RolloutHostRow) time.Time {
	var sent time.Time
	if changes := agents.ChangesOf(r, row); len(changes) > 0 {
		sent = changes[0].Started
	}

	return cmp.Or(sent, row.Started, r.Now())
}

// canCheckHealth reports whether a host may be asked for its health. Someone may be working on a paused host.
func canCheckHealth(r state.Reader, host *model.HostRow) bool {
	isPaused := host.Pause != nil || agents.LocalPause(r, host.ID) != ""
	return !host.Observed && !isPaused && inventory.Online(r, host.ID)
}

// askForHealth makes the agents of some hosts run their health checks now. That requires neither a permission nor a
// maintenance window, because they run the same checks all the time.
func askForHealth(tx *state.Tx, ro *model.RolloutRow, hostIDs []string) error {
	for _, host := range state.GetAll[model.HostRow](tx.Untracked(), hostIDs) {
		// The host has no turn, so its row is not stored.
		err := agents.StartExecution(tx, delivery.NewRolloutHost(ro, host), model.ExecutionSpec{
			Name:    model.ExecuteHealth,
			Kind:    model.ExecuteHealth,
			Payload: []byte("{}"),
			Limit:   healthLimit,
			Expires: healthExpires,
		})
		if err != nil {
			return err
		}
	}

	return nil
}

func (s status) healthExecutions(r state.Reader, role model.DependentRole) []*model.ExecutionRow {
	var keys []string
	for _, hostID := range role.Asked {
		keys = append(keys, model.ExecutionKey(s.Key(), hostID, model.ExecuteHealth))
	}

	return state.GetAll[model.ExecutionRow](r, keys)
}

// endRound records the results of the current round in d. An agent reports its drift before it answers.
func (s status) endRound(r state.Reader, d *model.Dependents) {
	for i := range d.Roles {
		role := &d.Roles[i]
		for _, e := range s.healthExecutions(r, *role) {
			role.Unchecked = role.Unchecked && agents.ExecutionState(e) != model.RolloutSucceeded
		}

		for _, host := range state.GetAll[model.HostRow](r, role.Asked) {
			d.Broken = append(d.Broken, brokenServices(r, host, role.AppIDs, d.Since)...)
		}

		role.Asked = nil
	}

	d.Broken = d.Broken[:min(len(d.Broken), maxFailures)]
	d.Since = time.Time{}
}

// brokenServices returns the services that have a health check in one of some applications, and that have stopped
// working on a host at or after a time.
func brokenServices(
	r state.Reader, host *model.HostRow, appIDs []string, since time.Time,
) (broken []model.BrokenService) {
	for _, drift := range state.List[model.DriftRow](r, model.DriftOf(host.ID)) {
		if !drift.IsOutage() || drift.Since.Before(since) || toleranceReason(r, host, drift) != "" {
			continue
		}

		// The drift may belong to another application that declares the same service.
		hasCheck := slices.ContainsFunc(agents.Applications(r, host.ID), func(app *model.ApplicationRow) bool {
			return slices.Contains(appIDs, app.ID) && delivery.HasHealthCheck(app.Document.Resource(drift.Type, drift.Name))
		})
		if hasCheck {
			title := plan.ResourceTitle(drift.Type, drift.Title())
			broken = append(broken, model.BrokenService{HostID: host.ID, Title: title, Drift: drift.Key(), Since: drift.Since})
		}
	}

	return broken
}

// BrokenReason says which services of dependent roles a rollout has broken and what to do, or returns "".
func (v Viewer) BrokenReason(ro *model.RolloutRow) string {
	var names []string
	for _, broken := range ro.BrokenDependents() {
		switch host, ok := state.Get[model.HostRow](v.State, broken.HostID); {
		case !ok:
			names = append(names, "a service on a deleted host")
		case !v.mayRead(host.EnvID(), host.ID):
			names = append(names, "a service on a host that you may not see")
		default:
			names = append(names, broken.Title+" on "+lookup.HostPath(v.State, host))
		}
	}

	if len(names) == 0 {
		return ""
	}

	return model.SomeNames(model.Union(names)) + " stopped working after this change, which was not rolled back: " +
		"correct or revert the change"
}

// UncheckedReason names the dependent roles whose health checks no host has run, or returns "".
func (v Viewer) UncheckedReason(ro *model.RolloutRow) string {
	if ro.Dependents == nil || !ro.Dependents.Since.IsZero() {
		return ""
	}

	var names []string
	for _, role := range ro.Dependents.Roles {
		if role.Unchecked && v.mayRead(role.EnvID, "") {
			names = append(names, "the role "+role.Name+" in "+lookup.EnvironmentName(v.State, role.EnvID))
		}
	}

	if len(names) == 0 {
		return ""
	}

	return "no host of " + model.SomeNames(names) + " could run its health checks after this change"
}

// maxBreakerSearch is how many rollouts BreakerOf searches.
const maxBreakerSearch = 100

// DependencyAdvice follows the message of an outage that has a breaker; see BreakerOf.
const DependencyAdvice = " (correct or revert the change to a role that it depends on)"

// BreakerOf returns the key of the recent rollout that has failed because a service of a dependent role fails its
// health check, or "". A stopped service has no breaker, because it would stay down after a revert, and needs a repair.
func BreakerOf(r state.Reader, outage *model.DriftRow) string {
	observed, _ := resourcetype.ParseObject(outage.Observed) // it is empty if it was too large
	if observed[resourcetype.Unhealthy] == nil {
		return ""
	}

	isSame := func(b model.BrokenService) bool { return b.Drift == outage.Key() && b.Since.Equal(outage.Since) }
	searched := 0
	for ro := range newest(r, outage.OrgID, "") {
		if slices.ContainsFunc(ro.BrokenDependents(), isSame) {
			return ro.Key()
		}

		searched++
		if searched == maxBreakerSearch {
			break
		}
	}

	return ""
}
