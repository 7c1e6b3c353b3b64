package rollout

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Nobody watches a scheduled run, so it must not wait for a host indefinitely. It would block the next run for all
// hosts, and the host would patch or reboot at whatever hour it returns.
const (
	// reconnectGrace is how long a run waits before it skips the unreachable hosts that remain. After a restart of the
	// server, all agents are offline for a moment.
	reconnectGrace = 45 * time.Second
	// returnGrace is how long a step waits for a host that is lost in the middle of its turn. An earlier step may have
	// powered it on.
	returnGrace = 15 * time.Minute
)

// isScheduled reports whether a schedule has started the rollout.
func (s status) isScheduled() bool { return s.Workflow != nil && s.Workflow.Scheduled }

// isOutOfReach reports whether a host can't continue until it reconnects or a person acts.
func (s status) isOutOfReach(r state.Reader, row *model.RolloutHostRow) bool {
	return s.waitReason(r, row) != "" && s.isAbsent(r, row)
}

// nextScheduled is like nextWave for a scheduled run. When only unreachable hosts remain, it skips them.
func (w World) nextScheduled(r state.Reader, s status) step {
	next := w.nextWave(r, s)
	if next.rollout != nil || !next.at.IsZero() {
		return next
	}

	if s.has(model.RolloutRunning) {
		return s.failLostHosts(r)
	}

	// A host may still return before its maintenance window opens.
	gates := newPacer(r, s.RolloutRow)
	mayStartLater := func(row *model.RolloutHostRow) bool { return !s.isOutOfReach(r, row) || gates.waitReason(row) != "" }
	pending := s.where(func(row *model.RolloutHostRow) bool { return row.State == model.RolloutPending })
	if s.Halt != "" || len(pending) == 0 || slices.ContainsFunc(pending, mayStartLater) {
		return step{}
	}

	ro := *s.RolloutRow
	switch {
	case ro.Expires.IsZero():
		ro.Expires = r.Now().Add(reconnectGrace)
		return step{rollout: &ro}
	case r.Now().Before(ro.Expires):
		return step{at: ro.Expires}
	}

	skipAndReport := func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
		if err := skipHost(tx, row, skip(s.waitReason(r, row))); err != nil {
			return err
		}

		// Report once for the run. The notice names no hosts, because its readers may not see them all.
		if row.HostID != pending[len(pending)-1].HostID {
			return nil
		}

		return notify.Problem(tx, ro.OrgID, "workflow "+ro.Workflow.Name,
			ro.Title+" has skipped hosts that are offline or paused: see muster rollout show "+ro.ID)
	}

	return step{rollout: &ro, rows: pending, each: skipAndReport}
}

// failLostHosts returns the step that withdraws the unsent changes of the hosts that have been unreachable in their
// turn for returnGrace. These hosts fail instead of being skipped, because the workflow itself may have broken them.
func (s status) failLostHosts(r state.Reader) (next step) {
	var lost []*model.RolloutHostRow
	for _, row := range s.in(model.RolloutRunning) {
		isWaiting := row.Turn != nil && row.Turn.Last() != nil && slices.ContainsFunc(agents.ChangesOf(r, row), isUnsent)
		if !isWaiting || !s.isOutOfReach(r, row) {
			continue
		}

		deadline := row.Turn.Last().Started.Add(returnGrace)
		if !r.Now().Before(deadline) {
			lost = append(lost, row)
		} else if next.at.IsZero() || deadline.Before(next.at) {
			next.at = deadline
		}
	}

	if len(lost) == 0 {
		return next
	}

	failHost := func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
		reason := "the step did not start: " + s.waitReason(r, row)
		if err := delivery.DropChanges(tx, ro, row); err != nil {
			return err
		}

		row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
		row.Turn.Last().Reason = reason
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, reason)
	}

	return step{rollout: new(*s.RolloutRow), rows: lost, each: failHost}
}
