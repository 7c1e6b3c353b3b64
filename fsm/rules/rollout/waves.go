package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/state"
)

// canaryWatch is how long a canary is watched after its change, since a service may start and then exit.
const canaryWatch = 5 * time.Second

// step is what a rollout needs next. With the zero value it waits.
type step struct {
	rollout *model.RolloutRow // to store
	rows    []*model.RolloutHostRow
	each    func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error // gets a copy of the row
	at      time.Time                                                                 // when to decide again, even if nothing changes
}

// next decides the next step of a rollout whose hosts are all known.
func (w World) next(r state.Reader, s status) step {
	var check step
	if s.Waves.Verifies() && s.Halt != model.RolloutPaused {
		check = w.nextCheck(r, s)
		if check.rollout != nil {
			return check
		}
	}

	work := w.nextWork(r, s)
	if work.rollout == nil && !check.at.IsZero() && (work.at.IsZero() || check.at.Before(work.at)) {
		return check
	}

	return work
}

// nextWork decides the next step, apart from checks.
func (w World) nextWork(r state.Reader, s status) step {
	ro := *s.RolloutRow
	if rows := s.where(func(row *model.RolloutHostRow) bool { return driverDone(r, row) }); len(rows) > 0 {
		return step{rollout: &ro, rows: rows, each: endDriverWork}
	}

	if rows := s.where(func(row *model.RolloutHostRow) bool { return executionDone(r, row) }); len(rows) > 0 {
		return step{rollout: &ro, rows: rows, each: afterCheck}
	}

	if ro.Orchestration != nil {
		if next, decided := w.nextOperation(r, s); decided {
			return next
		}
	}

	switch {
	case s.restoredExecutions(r):
		return s.nextAfterRestore(r)
	case ro.Halt == model.RolloutCanceled:
		return s.cancellation(r)
	case !s.state().Open():
		ro.Active = false
		ro.Halt = ""
		ro.Reason = ""
		ro.Plan = ""
		return step{rollout: &ro}
	case ro.Halt == model.RolloutPaused:
		return step{}
	case s.action.executes():
		return w.nextExecutions(r, s)
	case ro.InWaves():
		return w.nextWave(r, s)
	}

	if rows := s.admitted(r, s.in(model.RolloutPending)); len(rows) > 0 && ro.Halt == "" {
		return step{rollout: &ro, rows: rows, each: w.release}
	}

	return step{}
}

// cancellation withdraws what was not sent yet.
func (s status) cancellation(r state.Reader) step {
	if successor, ok := state.Get[model.RolloutRow](r, model.RolloutKey(s.OrgID, s.ReplacedBy)); ok &&
		planning(r, successor) {
		return step{} // it takes over changes that would be withdrawn
	}

	ro := *s.RolloutRow
	rows := s.where(func(row *model.RolloutHostRow) bool {
		_, waits := unclaimed(r, row)
		return waits || s.stateOf(row) == model.RolloutPending ||
			(row.State == model.RolloutRunning && slices.ContainsFunc(agents.ChangesOf(r, row), unsent))
	})

	if len(rows) == 0 {
		ro.Halt = ""
	}

	return step{rollout: &ro, rows: rows, each: withdraw}
}

func unsent(c *model.Change) bool { return !c.Done && c.Order == "" }

// nextWave fills the current wave, or begins the next once it has ended, or stops the rollout.
func (w World) nextWave(r state.Reader, s status) step {
	ro := *s.RolloutRow
	wave := s.where(func(row *model.RolloutHostRow) bool { return row.Wave == ro.Wave && ro.Wave > 0 })
	limit := s.limitReached(r)
	retriesNow := func(row *model.RolloutHostRow) bool { return s.retriesNow(r, row) }
	onlyRetries := limit != "" || ro.Halt == model.RolloutStopped || slices.ContainsFunc(s.rows, retriesNow)
	busy := len(s.awaited(r)) > 0
	if free := ro.WaveSize - len(wave); free > 0 && busy {
		if rows := s.candidates(r, onlyRetries, free, wave); len(rows) > 0 {
			return step{rollout: &ro, rows: rows, each: w.release}
		}
	}

	if busy {
		return step{}
	}

	if rows := s.where(func(row *model.RolloutHostRow) bool {
		return s.watches(row) && brokenService(r, row) != ""
	}); len(rows) > 0 {
		return step{rollout: &ro, rows: rows, each: failForService}
	}

	if limit != "" && ro.Halt == "" {
		ro.Halt = model.RolloutStopped
		ro.Reason = limit
		return step{rollout: &ro}
	}

	if len(wave) == 1 && wave[0].HostID == ro.Waves.Canary && !onlyRetries {
		if until := wave[0].Ended.Add(canaryWatch); r.Now().Before(until) {
			return step{at: until}
		}
	}

	rows := s.candidates(r, onlyRetries, len(s.rows), nil)
	if len(rows) > 0 && s.needsCanary() {
		ro.Waves.Canary = rows[0].HostID
		rows = rows[:1]
	}

	if len(rows) == 0 || s.siblingAtWork(r) {
		return step{}
	}

	ro.Wave = ro.Wave + 1
	ro.WaveSize = len(rows)
	return step{rollout: &ro, rows: rows, each: w.release}
}

// sharesEdit reports whether two rollouts edit the same application or setting, take the same edit to hosts, or run the
// same orchestration.
func sharesEdit(a, b *model.RolloutRow) bool {
	inB := func(id string) bool { return id == b.ID || slices.Contains(b.Carries, id) }
	return a.Edit.Overlaps(b.Edit) || inB(a.ID) || slices.ContainsFunc(a.Carries, inB) || sameOrchestration(a, b)
}

// siblingAtWork reports whether hosts are working on a wave of a rollout that shares an edit with s. Such rollouts take
// turns, so that their batches do not add up.
func (s status) siblingAtWork(r state.Reader) bool {
	return slices.ContainsFunc(state.List[model.RolloutRow](r, model.ActiveRolloutsOf(s.OrgID)),
		func(ro *model.RolloutRow) bool {
			if ro.ID == s.ID || ro.Wave == 0 || !sharesEdit(s.RolloutRow, ro) {
				return false
			}

			other := load(r, ro)
			return slices.ContainsFunc(other.in(model.RolloutRunning), func(row *model.RolloutHostRow) bool {
				first := agents.FirstOpen(r, row.HostID)
				return sameOrchestration(s.RolloutRow, ro) || checkWaits(row) != "" ||
					(first != nil && (!unsent(first) || other.Halt == "") && other.waitsFor(r, row) == "")
			})
		})
}

// retriesNow reports whether a failed host is to be retried and can begin. Until then it counts as failed, and delays
// no other host.
func (s status) retriesNow(r state.Reader, row *model.RolloutHostRow) bool {
	return s.retries(row) && s.waitsFor(r, row) == ""
}

// needsCanary reports whether the next host must go alone. Another host stands in for a canary that had nothing to do.
func (s status) needsCanary() bool {
	return s.Waves.Canary != "" && !slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.Wave > 0 && row.State != model.RolloutCanceled
	})
}

// watches reports whether a host that has succeeded can still fail because of its services.
func (s status) watches(row *model.RolloutHostRow) bool {
	recent := row.Wave >= s.Wave-1 || row.HostID == s.Waves.Canary
	return row.State == model.RolloutSucceeded && row.Wave > s.Accepted && len(row.Changes) > 0 && recent
}

// brokenService returns what is wrong with a service that has drifted since a host's turn began, or "".
func brokenService(r state.Reader, row *model.RolloutHostRow) string {
	for _, c := range state.List[model.ComplianceRow](r, model.ComplianceOf(row.HostID)) {
		if c.Type == model.TypeServices && c.Sync == model.SyncDrifted && !c.Since.Before(row.Started) {
			return "after the change, " + c.Message
		}
	}

	return ""
}

// limitReached returns why no further wave may begin, or "".
func (s status) limitReached(r state.Reader) string {
	failed := s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutFailed && row.Wave > s.Accepted && !s.retriesNow(r, row)
	})
	if slices.ContainsFunc(failed, func(row *model.RolloutHostRow) bool { return row.HostID == s.Waves.Canary }) {
		return "the canary failed"
	}

	count := map[string]int{}
	for _, row := range failed {
		group, waves := s.wavesOf(row)
		count[group]++
		if count[group] >= waves.MaxFailures {
			return fmt.Sprintf("the limit of failed hosts (%d) was reached", waves.MaxFailures)
		}
	}

	return ""
}

// wavesOf returns the waves of a host, and the id of the environment whose own they are, or "".
func (s status) wavesOf(row *model.RolloutHostRow) (group string, waves model.Waves) {
	if own, ok := s.Environments[row.EnvID]; ok {
		return row.EnvID, own
	}

	return "", s.Waves
}

// awaited returns the running hosts that the next wave waits for: all but the unreachable ones that a resume has
// accepted.
func (s status) awaited(r state.Reader) []*model.RolloutHostRow {
	return s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutRunning && (row.Wave > s.Accepted || s.waitsFor(r, row) == "")
	})
}

// stalled reports whether the next wave waits only for hosts that have become unreachable. The change may be the cause.
func (s status) stalled(r state.Reader) bool {
	if !s.InWaves() || !s.has(model.RolloutPending) {
		return false
	}

	rows := s.awaited(r)
	return len(rows) > 0 && !slices.ContainsFunc(rows, func(row *model.RolloutHostRow) bool {
		return s.waitsFor(r, row) == ""
	})
}

// candidates returns up to n pending hosts that can begin now, by name, and that fit their batches beside those in a
// wave. A pending canary is the only candidate.
func (s status) candidates(
	r state.Reader, onlyRetries bool, n int, wave []*model.RolloutHostRow,
) (rows []*model.RolloutHostRow) {
	pending := s.in(model.RolloutPending)
	if onlyRetries {
		pending = s.where(s.retries)
	}

	goesFirst := func(row *model.RolloutHostRow) bool {
		return row.HostID == s.Waves.Canary && (row.State == model.RolloutPending || s.retriesNow(r, row))
	}
	if i := slices.IndexFunc(pending, goesFirst); i >= 0 {
		pending = pending[i : i+1]
	}

	slices.SortStableFunc(pending, inTurnOrder)

	// A share counts only the hosts that have work.
	working := s.countByWaves(s.where(func(row *model.RolloutHostRow) bool {
		return !row.Idle && row.State != model.RolloutSkipped
	}))
	all := s.countByWaves(s.rows)
	taken := s.countByWaves(wave)
	gates := newPacer(r, s.RolloutRow)
	for _, row := range pending {
		// No host passes another.
		if row.Turn != nil &&
			(len(rows) == n || len(rows) == s.Waves.Size(len(s.rows)) || s.waitsFor(r, row) != "" || gates.waits(row) != "") {
			break
		}

		if group, waves := s.wavesOf(row); len(rows) < n && taken[group] < waves.Size(cmp.Or(working[group], all[group])) &&
			s.waitsFor(r, row) == "" && gates.take(row) {
			rows = append(rows, row)
			taken[group]++
		}
	}

	return rows
}

// countByWaves counts hosts by the groups of wavesOf.
func (s status) countByWaves(rows []*model.RolloutHostRow) map[string]int {
	count := map[string]int{}
	for _, row := range rows {
		group, _ := s.wavesOf(row)
		count[group]++
	}

	return count
}

// waitsFor returns why a host cannot work on the rollout now, or "".
func (s status) waitsFor(r state.Reader, row *model.RolloutHostRow) string {
	h, ok := state.Get[model.HostRow](r, row.HostID)
	if !ok || (s.action.noAgent && !row.Follows) || !hasMachine(r, h.ID) ||
		instances.IsAgentless(r, h) || isRebooting(r, row) {
		return ""
	}

	switch {
	case s.action.executes() && h.Pause != nil: // it is skipped
		return ""
	case s.action.executes():
		return agents.HostWaits(r, h.ID)
	case h.Pause != nil:
		return h.Pause.String()
	}

	for _, c := range agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(h.ID))) {
		if c.Rollout == s.Key() {
			break
		}

		replaced := row.State == model.RolloutPending && !row.Follows && s.Action.Replaces(c.Keys)
		if why := agents.Withheld(r, c); why != "" && unsent(c) && !replaced {
			return fmt.Sprintf("behind change %d: %s", c.OrderNum, why)
		}
	}

	return agents.HostWaits(r, h.ID)
}
