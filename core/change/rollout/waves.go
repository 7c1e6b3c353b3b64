package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// step is the next thing to do for a rollout. It is decided on a view, and then committed by apply. The zero value
// means to wait until something changes.
type step struct {
	// rollout is the updated row to store, or nil to wait.
	rollout *model.RolloutRow
	// rows are the hosts to process.
	rows []*model.RolloutHostRow
	// each processes one host. It receives a copy of the row.
	each func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error
	// write, if it is set, makes the writes that belong to no host of the rollout.
	write func(tx *state.Tx) error
	// finish is set instead of each if an unreleased rollout has no host left that it could start. It receives the hosts
	// that turn out to need a turn too, and returns what to commit, or nil to wait.
	finish func(found []string) func(tx *state.Tx, ro *model.RolloutRow) error
	// at is when to decide again even if nothing changes, or zero.
	at time.Time
}

// next decides the next step of a rollout whose hosts are all known. Health checks that are due come before other work.
// If both have to wait, the earlier wake-up time is returned.
func (w World) next(r state.Reader, s status) step {
	var check step
	if (s.Waves.Verifies() || len(s.Soaks) > 0) && s.Halt != model.RolloutPaused {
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

// nextWork decides the next step of a rollout, apart from starting health checks. It only reads. The turns that have
// started come first, and new turns start only if nothing else is left to do.
func (w World) nextWork(r state.Reader, s status) step {
	if next, ok := s.collectResults(r); ok {
		return next
	}

	if s.checksDependents && s.Halt != model.RolloutPaused {
		return s.nextRound(r)
	}

	if s.Halt == "" && s.hasLostApprover(r) {
		return s.pause("its approver no longer has the permissions for it: resume the rollout, which may need another " +
			"approval, or cancel it")
	}

	if next, ok := w.continueTurns(r, s); ok {
		return next
	}

	if next, ok := w.windDown(r, s); ok {
		return next
	}

	if s.Halt == model.RolloutPaused || s.followsAnother(r) || s.awaitsHostLists(r) {
		return step{} // wait
	}

	return w.startTurns(r, s)
}

// forHosts returns the step that calls each for some hosts of the rollout.
func (s status) forHosts(
	rows []*model.RolloutHostRow, each func(*state.Tx, *model.RolloutRow, *model.RolloutHostRow) error,
) step {
	return step{rollout: new(*s.RolloutRow), rows: rows, each: each}
}

// pause returns the step that pauses the rollout.
func (s status) pause(reason string) step {
	ro := *s.RolloutRow
	ro.Halt = model.RolloutPaused
	ro.Reason = reason
	return step{rollout: &ro}
}

// stop returns the step that stops the rollout.
func (s status) stop(cause model.StopCause, reason string) step {
	ro := *s.RolloutRow
	ro.Stop(cause, reason)
	ro.Continues = false
	return step{rollout: &ro}
}

// deactivate returns the step after which the Runner no longer looks at the rollout.
func (s status) deactivate() step {
	ro := *s.RolloutRow
	ro.Active = false
	ro.Halt = ""
	ro.Reason = ""
	ro.Plan = ""
	return step{rollout: &ro}
}

// collectResults returns the step that records finished work, or false if there is none. A change records its own
// result, but a platform's work on a machine and a health check don't.
func (s status) collectResults(r state.Reader) (step, bool) {
	machineDone := s.where(func(row *model.RolloutHostRow) bool { return isDriverDone(r, row) })
	if len(machineDone) > 0 {
		return s.forHosts(machineDone, endDriverWork), true
	}

	checkDone := s.where(func(row *model.RolloutHostRow) bool { return isExecutionDone(r, row) })
	return s.forHosts(checkDone, afterCheck), len(checkDone) > 0
}

// continueTurns decides for the turns that have several parts, which are retirements and workflows. It returns false
// if they need nothing now.
func (w World) continueTurns(r state.Reader, s status) (step, bool) {
	if retiring := s.dueRetirements(r); len(retiring) > 0 {
		return s.forHosts(retiring, w.continueRetirement), true
	}

	if s.Workflow != nil {
		return w.nextOperation(r, s)
	}

	return step{}, false
}

// windDown decides for a rollout that must not start any more turns. It returns false for any other rollout.
func (w World) windDown(r state.Reader, s status) (step, bool) {
	switch {
	case s.restoredExecutions(r):
		// The cluster was restored from a backup. Hosts that were pending in it may have run the command since, and a command
		// must not run twice, so they fail.
		return s.nextAfterRestore(r), true
	case s.Halt == model.RolloutCanceled:
		return w.cancellation(r, s), true
	case !s.state().Open():
		return s.deactivate(), true
	}

	return step{}, false
}

// startTurns decides which hosts go next. The first three cases add their own way of ending to the waves.
func (w World) startTurns(r state.Reader, s status) step {
	switch {
	case s.Unreleased: // revisions end with their release
		return w.nextUnreleased(r, s)
	case s.action.executes(): // a command gives up on unreachable hosts after a while
		return w.nextExecutions(r, s)
	case s.isScheduled(): // a scheduled workflow ends at its deadline
		return w.nextScheduled(r, s)
	case s.InWaves():
		return w.nextWave(r, s)
	}

	return w.startAll(r, s)
}

// startAll returns the step that starts every pending host that the maintenance windows and the limits on concurrent
// hosts allow.
func (w World) startAll(r state.Reader, s status) step {
	rows := s.admitted(r, s.in(model.RolloutPending))
	if len(rows) == 0 || s.Halt != "" {
		return step{}
	}

	next := s.forHosts(rows, w.startHost)
	next.rollout.Concurrency = s.concurrency()
	return next
}

// cancellation returns the step that withdraws the work of a canceled rollout that no agent has started. When none is
// left, the step clears Halt, so that the rollout ends when its running hosts do.
func (w World) cancellation(r state.Reader, s status) step {
	ro := *s.RolloutRow
	rows := s.where(func(row *model.RolloutHostRow) bool {
		_, waits := unclaimed(r, row)
		return waits || s.stateOf(row) == model.RolloutPending ||
			(row.State == model.RolloutRunning && slices.ContainsFunc(agents.ChangesOf(r, row), isUnsent))
	})

	if len(rows) == 0 {
		ro.Halt = ""
	}

	return step{rollout: &ro, rows: rows, each: w.withdraw}
}

func isUnsent(c *model.Change) bool { return !c.Done && c.Order == "" }

// nextWave decides the next step of a rollout in waves, which are groups of hosts that change together. While hosts of
// the current wave are working, it only fills free places in that wave. Once they are done, it checks their services,
// stops the rollout if too many hosts have failed, and otherwise starts the next wave.
func (w World) nextWave(r state.Reader, s status) step {
	ro := *s.RolloutRow
	wave := s.where(func(row *model.RolloutHostRow) bool { return row.Wave == ro.Wave && ro.Wave > 0 })
	due := s.dueStop(r)

	// Retries go first, and are all that may run once the rollout has stopped or is about to.
	retriesNow := func(row *model.RolloutHostRow) bool { return s.retriesNow(r, row) }
	onlyRetries := due != nil || ro.Halt == model.RolloutStopped || slices.ContainsFunc(s.rows, retriesNow)
	if len(s.awaited(r)) > 0 {
		return w.fillWave(r, s, wave, onlyRetries)
	}

	// The canary and the hosts of the last two waves are still watched after they have succeeded. They fail after all if
	// one of their services has broken since.
	broken := s.where(func(row *model.RolloutHostRow) bool { return s.watches(row) && s.lateFailureReason(r, row) != "" })
	if len(broken) > 0 {
		return step{rollout: &ro, rows: broken, each: s.failLate}
	}

	if rows := s.retriesBehindFailure(r); len(rows) > 0 {
		return step{rollout: &ro, rows: rows, each: w.withdraw}
	}

	if rows := s.excusable(); len(rows) > 0 {
		return s.forHosts(rows, excuse)
	}

	if next := s.stopOrContinue(r, due); next.rollout != nil {
		return next
	}

	return w.startWave(r, s, onlyRetries)
}

// stopOrContinue returns the step that stops a rollout between two waves, or that leads out of a stop, or the zero
// step.
func (s status) stopOrContinue(r state.Reader, due *stop) step {
	repaired := s.where(func(row *model.RolloutHostRow) bool { return s.isRepaired(r, row) || s.hasNewValues(r, row) })
	rebuilt := s.where(func(row *model.RolloutHostRow) bool { return s.isRebuilt(r, row) })
	switch {
	case len(rebuilt) > 0:
		return s.forHosts(rebuilt, failAgain)
	case len(repaired) > 0:
		return s.forHosts(repaired, endWithoutWork)
	case due != nil && s.Halt == "":
		return s.stop(due.cause, due.reason)
	case s.Halt != model.RolloutStopped || slices.ContainsFunc(s.rows, s.retries):
		return step{}
	}

	return s.reviewStop(r, due)
}

// repairedReason is the reason of a stopped rollout that only lacks a request to continue.
const repairedReason = "its failed hosts are repaired: resume it"

// reviewStop returns the step that continues a stopped rollout or updates its reason, or the zero step.
func (s status) reviewStop(r state.Reader, due *stop) step {
	ro := *s.RolloutRow
	ro.Continues = false // a retry gets one chance to continue the rollout
	barReason := sync.OnceValue(func() string { return s.evidence(r).barReason() })
	switch {
	case due != nil && (s.StoppedBy(model.StopUntried) || due.cause == model.StopLostHosts):
		ro.Stop(due.cause, due.reason)
	case due != nil || !s.isPastFailures(r):
	case s.Continues && s.returnedHost(r) != "":
		ro.Waves.Canary = s.returnedHost(r)
		ro.Halt = ""
		ro.Reason = ""
	case barReason() != "":
		ro.Stop(model.StopUntried, barReason())
		if followers := s.followersOfRetry(r); len(followers) > 0 {
			return requeueBehind(&ro, followers)
		}
	case s.isAskedToContinue(r):
		ro.Halt = ""
		ro.Reason = ""
	case s.StoppedBy(model.StopUntried):
		ro.Stop(model.StopFailure, repairedReason)
	}

	if ro.Halt == s.Halt && ro.Reason == s.Reason && !s.Continues {
		return step{}
	}

	return step{rollout: &ro}
}

// fillWave returns a step that adds hosts to the current wave if it has fewer than were planned for it. That happens
// when a wave is too large to start in one commit.
func (w World) fillWave(r state.Reader, s status, wave []*model.RolloutHostRow, onlyRetries bool) step {
	free := s.WaveSize - len(wave)
	if free <= 0 {
		return step{}
	}

	// Judging a host means planning it, so don't judge many more than the step will start.
	evidence := s.evidence(r)
	if evidence.needsVerdicts() {
		free = min(free, commitRows)
	}

	rows := s.candidates(r, onlyRetries, free, wave)
	if strictest, _ := evidence.judgeWave(rows); len(rows) == 0 || strictest != vouched {
		return step{}
	}

	ro := *s.RolloutRow
	return w.startHosts(r, s, &ro, rows)
}

// startWave returns a step that starts the next wave. The step waits if no host is ready, or if a related rollout is in
// the middle of a wave. After a failure, it starts one host or stops the rollout unless the wave is vouched for.
func (w World) startWave(r state.Reader, s status, onlyRetries bool) step {
	ro := *s.RolloutRow
	if standIn := s.canaryStandIn(r); standIn != "" {
		ro.Waves.Canary = standIn
		return step{rollout: &ro}
	}

	if held := s.heldRecoveries(r); len(held) > 0 {
		return s.forHosts(held, losePrecedence)
	}

	rows := s.candidates(r, onlyRetries, len(s.rows), nil)
	if len(rows) > 0 && s.needsCanary(rows[0]) {
		ro.Waves.Canary = rows[0].HostID
		rows = rows[:1]
	}

	if len(rows) == 0 {
		return s.stopForSharedChange(r)
	}

	if s.hasBusySibling(r, rows) {
		return step{}
	}

	// There is no evidence yet while the failed hosts, and the hosts that they follow, are going first.
	if len(s.recovering()) == 0 {
		evidence := s.evidence(r)
		switch strictest, host := evidence.judgeWave(rows); strictest {
		case barred:
			return s.stop(model.StopUntried, evidence.hostBarReason(host))
		case unproven:
			rows = []*model.RolloutHostRow{host}
			if !s.isCanaryWaiting() && host.Failing != model.FailingOther {
				ro.Waves.Canary = host.HostID // so that its failure stops the rollout, whatever the limit
			}
		case vouched:
		}
	}

	ro.Wave++
	ro.WaveSize = len(rows)
	ro.Concurrency = s.concurrency()
	return w.startHosts(r, s, &ro, rows)
}

// hasBusySibling reports whether another run of the same workflow has hosts working on a wave, in an environment
// of the next wave's hosts. Such runs take turns, so that their batch sizes do not add up. Other environments don't
// count, or a run that never ends in Dev would block the runs in Prod.
func (s status) hasBusySibling(r state.Reader, wave []*model.RolloutHostRow) bool {
	if s.Workflow == nil {
		return false
	}

	environments := map[string]bool{}
	for _, row := range wave {
		environments[row.EnvID] = true
	}

	isInTheWay := func(row *model.RolloutHostRow) bool { return environments[row.EnvID] }
	return slices.ContainsFunc(state.List[model.RolloutRow](r, model.ActiveRolloutsOf(s.OrgID)),
		func(ro *model.RolloutRow) bool {
			isSibling := ro.ID != s.ID && ro.Wave > 0 && sameWorkflow(s.RolloutRow, ro)
			return isSibling && slices.ContainsFunc(load(r, ro).in(model.RolloutRunning), isInTheWay)
		})
}

// retriesNow reports whether a failed host is to be retried and can begin. Until then it counts as failed, and delays
// no other host.
func (s status) retriesNow(r state.Reader, row *model.RolloutHostRow) bool {
	return s.retries(row) && s.waitReason(r, row) == ""
}

// retriesBehindFailure returns the hosts whose retry can never begin, because a host that they follow has failed again.
func (s status) retriesBehindFailure(r state.Reader) []*model.RolloutHostRow {
	retries := s.where(s.retries)
	if len(retries) == 0 {
		return nil
	}

	order := s.sequence(r, retries)
	return slices.DeleteFunc(retries, func(row *model.RolloutHostRow) bool { return !order.hasFailed(order.waitOf(row)) })
}

// needsCanary reports whether the next host must go alone, as the canary. Another host stands in for a canary that had
// nothing to do. A host that is failing the rollout's revisions goes before the canary without taking its place.
func (s status) needsCanary(next *model.RolloutHostRow) bool {
	if s.Waves.Canary == "" || (s.isCanaryWaiting() && next.HostID != s.Waves.Canary) {
		return false
	}

	// The hosts that went before the canary have other roles, so they don't replace it.
	isSkippedCanary := func(row *model.RolloutHostRow) bool {
		return row.HostID == s.Waves.Canary && row.State == model.RolloutSkipped
	}
	if s.Ordered && slices.ContainsFunc(s.rows, isSkippedCanary) {
		return true
	}

	return !slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.Wave > 0 && row.State != model.RolloutCanceled
	})
}

func (s status) isCanaryWaiting() bool {
	return slices.ContainsFunc(s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
		return row.HostID == s.Waves.Canary
	})
}

// watches reports whether a host that has succeeded is still being watched, so that a broken service fails it. That
// applies to the canary and the hosts of the last two waves.
func (s status) watches(row *model.RolloutHostRow) bool {
	recent := row.Wave >= s.Wave-1 || row.HostID == s.Waves.Canary
	hasRevisions := len(row.Changes) > 0 || row.Failing == model.FailingThis
	return row.State == model.RolloutSucceeded && row.Wave > s.Accepted && hasRevisions && recent
}

// lateFailureReason returns why a host has not passed the rollout although its work has succeeded, or "".
func (s status) lateFailureReason(r state.Reader, row *model.RolloutHostRow) string {
	if row.Failing != model.FailingThis || s.undoesFailures(r, row) {
		return newDriftReason(r, row)
	}

	return cmp.Or(newDriftReason(r, row), plan.HostDecisionReason(r, row.HostID))
}

// undoesFailures reports whether a rollout reverts every edit that a host has failed in a replaced rollout. Such a
// revert must not wait for a decision about a script. Any other may take the cause to the remaining hosts.
func (s status) undoesFailures(r state.Reader, row *model.RolloutHostRow) bool {
	isInEffect := func(id string) bool {
		rev, ok := state.Get[model.RevisionRow](r, model.RevisionKey(s.OrgID, id))
		return ok && rev.RevertedBy == ""
	}

	return s.Reverts && !slices.ContainsFunc(plan.UnresolvedChanges(r, row.HostID), func(change *model.Change) bool {
		failed, ok := state.Get[model.RolloutRow](r, change.Rollout)
		return ok && failed.ReplacedBy != "" && (failed.Reverts || slices.ContainsFunc(failed.Revisions, isInEffect))
	})
}

// newDriftReason describes the first drift that fails a host's turn, or returns "".
func newDriftReason(r state.Reader, row *model.RolloutHostRow) string {
	for _, drift := range state.List[model.DriftRow](r, model.DriftOf(row.HostID)) {
		if failsTurn(r, row, drift) {
			return "after the change, " + drift.Message
		}
	}

	return ""
}

// failsTurn reports whether drift has appeared since a host's turn began, and is either an outage or concerns a
// resource that the turn has applied.
func failsTurn(r state.Reader, row *model.RolloutHostRow, drift *model.DriftRow) bool {
	// The service of a host that was already failing these revisions may have broken in an earlier turn.
	isRecent := !drift.Since.Before(row.Started) || row.Failing == model.FailingThis
	if !isRecent || drift.Sync != model.SyncDrifted {
		return false
	}

	host, _ := state.Get[model.HostRow](r, row.HostID) // its drift is deleted with it
	if host.Observed {
		return false
	}

	isApplied := slices.ContainsFunc(agents.ChangesOf(r, row), func(change *model.Change) bool {
		return lookup.WithTasks(r, change).HasApplied(drift)
	})
	return drift.IsOutage() || (isApplied && toleranceReason(r, host, drift) == "")
}

// stop says why a rollout has to stop.
type stop struct {
	cause  model.StopCause
	reason string
}

const lostHostsReason = "more than one host went silent during its turn, so the change may cut hosts off: " +
	"revert it, or resume the rollout if they were shut down"

// dueStop returns why no further wave may begin, or nil.
func (s status) dueStop(r state.Reader) *stop {
	if len(s.lostHosts()) > 1 && s.hasUnacceptedLoss() {
		return &stop{cause: model.StopLostHosts, reason: lostHostsReason}
	}

	failed := s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutFailed && row.Wave > s.Accepted && !s.retriesNow(r, row)
	})
	if slices.ContainsFunc(failed, func(row *model.RolloutHostRow) bool { return row.HostID == s.Waves.Canary }) {
		return &stop{reason: "the canary failed"}
	}

	count := map[string]int{}
	for _, row := range failed {
		if row.Failing == model.FailingThis {
			return &stop{reason: "a host that had failed an earlier attempt has failed again"}
		}

		if row.Failing == model.FailingOther {
			continue
		}

		group, waves := s.wavesOf(row)
		count[group]++
		if count[group] >= waves.MaxFailures {
			return &stop{reason: fmt.Sprintf("the limit of failed hosts (%d) was reached", waves.MaxFailures)}
		}
	}

	return s.orderStop(r, failed)
}

// orderStop returns why the order of the hosts stops a rollout that tolerates its failed hosts, or nil.
func (s status) orderStop(r state.Reader, failed []*model.RolloutHostRow) *stop {
	if s.hasFailedUnlisting(r) {
		return &stop{
			cause: model.StopUnlisting,
			reason: "a host cannot leave its host lists, because a list is broken, or a host that reads it has failed or " +
				"is waiting for a stopped rollout",
		}
	}

	if !s.Ordered || len(failed) == 0 {
		return nil
	}

	for _, row := range failed {
		for _, change := range agents.ChangesOf(r, row) {
			if name := agents.UncertainCommand(r, change); name != "" {
				return &stop{reason: "the outcome of the command " + name + " is unknown"}
			}
		}
	}

	if role := s.fullSequence(r).failedRole(); role != "" {
		return &stop{reason: "a host of the role " + role + " has failed, and other hosts wait for it"}
	}

	return nil
}

// wavesOf returns the wave settings that apply to a host. If its environment has its own, group is the environment's
// ID. Otherwise group is "".
func (s status) wavesOf(row *model.RolloutHostRow) (group string, waves model.Waves) {
	if own, ok := s.Environments[row.EnvID]; ok {
		return row.EnvID, own
	}

	return "", s.Waves
}

// awaited returns the running hosts that the next wave must wait for. It omits unreachable hosts that a user has
// accepted by resuming the rollout.
func (s status) awaited(r state.Reader) []*model.RolloutHostRow {
	return s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutRunning && (row.Wave > s.Accepted || s.waitReason(r, row) == "")
	})
}

// isStalled reports whether the next wave waits only for hosts that have become unreachable. The change may be the
// cause.
func (s status) isStalled(r state.Reader) bool {
	if !s.InWaves() || !s.has(model.RolloutPending) {
		return false
	}

	if s.stuckRole(r) != "" {
		return true
	}

	rows := s.awaited(r)
	if len(rows) == 0 {
		rows = s.nextToRecover(r)
	}

	return len(rows) > 0 && !slices.ContainsFunc(rows, func(row *model.RolloutHostRow) bool {
		return s.waitReason(r, row) == "" || (row.State == model.RolloutPending && !s.isAbsent(r, row))
	})
}

// stuckRole returns the name of a role that no reachable host can provide although hosts wait for it, or "".
func (s status) stuckRole(r state.Reader) string {
	if !s.Ordered || len(s.awaited(r)) > 0 {
		return ""
	}

	return s.fullSequence(r).stuckRole()
}

// recovering returns the hosts that were failing the rollout's revisions and have yet to finish their turn.
func (s status) recovering() []*model.RolloutHostRow {
	return s.where(func(row *model.RolloutHostRow) bool {
		return row.Failing == model.FailingThis && row.State.Open() && (row.Wave == 0 || row.Wave > s.Accepted)
	})
}

// nextToRecover returns the recovering hosts that go first. A host whose earlier turn was only unfinished may be
// healthy, so it waits for the hosts that have really failed.
func (s status) nextToRecover(r state.Reader) []*model.RolloutHostRow {
	failed := slices.DeleteFunc(s.recovering(), func(row *model.RolloutHostRow) bool {
		return !delivery.HasFailedReplaced(r, s.RolloutRow, row.HostID)
	})
	if len(failed) > 0 {
		return failed
	}

	return s.recovering()
}

// candidates returns up to limit pending hosts that can join a wave of the rollout now, in order of name or of position
// in a workflow. Together with the hosts already in wave, they stay within the batch size of their environment or
// rollout, and the gates (maintenance windows and limits on concurrent hosts) admit them. If onlyRetries is set, only
// hosts that are to be retried qualify. If the canary, the host that goes first, has yet to run, it is the only
// candidate.
func (s status) candidates(
	r state.Reader, onlyRetries bool, limit int, wave []*model.RolloutHostRow,
) (rows []*model.RolloutHostRow) {
	pending := s.queue(r, onlyRetries)

	own := s.newBatch(wave)
	others := newOtherBatches(r, s.RolloutRow)
	gates := newPacer(r, s.RolloutRow)
	for _, row := range pending {
		// A scheduled run passes unreachable hosts. They get their turn if they return before it ends.
		if s.isScheduled() && s.isOutOfReach(r, row) {
			continue
		}

		// Otherwise, in a workflow no host may overtake another, so stop at the first one that cannot start.
		if row.Turn != nil {
			full := len(rows) == limit || len(rows) == s.Waves.Size(len(s.rows))
			if full || s.waitReason(r, row) != "" || gates.waitReason(row) != "" {
				break
			}
		}

		if len(rows) == limit || !own.hasRoom(row) || s.waitReason(r, row) != "" {
			continue
		}

		if others.admit(row, gates) {
			rows = append(rows, row)
			own.add(row)
		}
	}

	return rows
}

// batch counts the hosts of a rollout that work together. An environment with its own waves is a separate group, with
// its own batch size.
type batch struct {
	s                   status
	all, working, taken map[string]int // by group
	isClosed            bool           // it takes no more hosts
	evidence            *evidence      // only from currentBatch
}

// newBatch returns the batch that consists of the hosts in taken.
func (s status) newBatch(taken []*model.RolloutHostRow) *batch {
	// A batch that is a percentage counts only the hosts that have something to do.
	working := s.where(func(row *model.RolloutHostRow) bool { return !row.Idle && row.State != model.RolloutSkipped })
	return &batch{s: s, all: s.countByWaves(s.rows), working: s.countByWaves(working), taken: s.countByWaves(taken)}
}

func (b *batch) hasRoom(row *model.RolloutHostRow) bool {
	group, waves := b.s.wavesOf(row)
	return !b.isClosed && b.taken[group] < waves.Size(cmp.Or(b.working[group], b.all[group]))
}

func (b *batch) add(row *model.RolloutHostRow) {
	group, _ := b.s.wavesOf(row)
	b.taken[group]++
}

// queue returns the hosts that are waiting for their turn, in order. Hosts that were failing the rollout's revisions go
// first and by themselves, and then the canary does. Hosts that are failing another rollout go last. It omits the hosts
// that have to follow others.
func (s status) queue(r state.Reader, onlyRetries bool) []*model.RolloutHostRow {
	pending := s.in(model.RolloutPending)
	if onlyRetries {
		pending = s.where(s.retries)
	}

	// A host that is retried has had its turn, so it need not wait for the hosts that go first.
	if first := s.nextToRecover(r); len(first) > 0 && !onlyRetries {
		pending = s.recoveryQueue(r, pending, first)
	}

	order := s.sequence(r, pending)
	goesFirst := func(row *model.RolloutHostRow) bool {
		return row.HostID == s.Waves.Canary && (row.State == model.RolloutPending || s.retriesNow(r, row))
	}
	if i := slices.IndexFunc(pending, goesFirst); i >= 0 {
		canary := pending[i]
		if !order.isWaiting(canary) {
			return pending[i : i+1]
		}

		pending = slices.DeleteFunc(pending, func(row *model.RolloutHostRow) bool { return !order.precedes(row, canary) })
	}

	pending = slices.DeleteFunc(pending, order.isWaiting)
	slices.SortStableFunc(pending, inTurnOrder)
	slices.SortStableFunc(pending, func(a, b *model.RolloutHostRow) int { return rank(a) - rank(b) })
	return pending
}

// rank sorts a queue. A host that has left its host lists keeps its place in the next wave.
func rank(row *model.RolloutHostRow) int {
	switch {
	case row.Leaving:
		return -1
	case row.Failing == model.FailingOther:
		return 1
	}

	return 0
}

// recoveryQueue returns the pending hosts that may start while the hosts in first have yet to pass.
func (s status) recoveryQueue(r state.Reader, pending, first []*model.RolloutHostRow) []*model.RolloutHostRow {
	order := s.sequence(r, pending)
	evidence := sync.OnceValue(func() *evidence { return s.evidence(r) })
	return slices.DeleteFunc(pending, func(row *model.RolloutHostRow) bool {
		// A host that has failed again is not in first, but may be retried.
		if slices.Contains(first, row) || (row.Failing == model.FailingThis && s.retries(row)) {
			return false
		}

		// The correction for a web server may be on its database. That host can go first if it has had a turn before.
		if !order.precedes(row, first...) || !delivery.HasReplaced(r, s.RolloutRow, row.HostID) {
			return true
		}

		// It may still lack a value that has failed, and then it has to wait like any other host.
		return evidence().verdictOn(row) == barred
	})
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

// waitReason returns why a host cannot work on the rollout now, or "" if it can. The host may be paused, its agent may
// be unreachable, or an earlier change that another rollout holds back may be in the way. Maintenance windows and
// limits on concurrent hosts are not considered, because pacer handles them.
func (s status) waitReason(r state.Reader, row *model.RolloutHostRow) string {
	host, ok := state.Get[model.HostRow](r, row.HostID)

	// A deleted host has nothing to wait for. Neither does an action that does not involve the agent, such as setting a
	// label, unless row.Follows says that the host's turn delivers queued changes instead of running the action.
	if !ok || (s.action.noAgent && !row.Follows) || isAtPowerOperation(s.RolloutRow, row) {
		return ""
	}

	// There is no agent to wait for, or it is expected to be offline.
	if !delivery.HasMachine(r, host.ID) || instances.IsAgentless(r, host) || isRebooting(r, row) {
		return ""
	}

	switch {
	case s.action.executes() && host.Pause != nil: // a command skips a paused host instead of waiting
		return ""
	case s.action.executes():
		// A command does not queue behind the host's changes.
		return agents.HostWaitReason(r, host.ID)
	case host.Pause != nil:
		return host.Pause.String()
	}

	return cmp.Or(s.queueWaitReason(r, row), agents.HostWaitReason(r, host.ID),
		agents.OnceWaitReason(r, host.ID, row.Once))
}

// queueWaitReason returns which of a host's changes is in the way of the rollout, or "".
func (s status) queueWaitReason(r state.Reader, row *model.RolloutHostRow) string {
	changes := agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(row.HostID)))
	reason, endsWait := s.hostWait(r, row)
	if reason != "" && !endsWait {
		return reason
	}

	for _, change := range changes {
		if holder := agents.HaltedHolder(r, change, s.RolloutRow); holder != nil && isUnsent(change) {
			return fmt.Sprintf("behind change %d: rollout %s is %s", change.OrderNum, holder.ID, holder.HaltIn(r.Epoch()))
		}

		why := agents.WithheldReason(r, change)
		isHeld := why != "" && isUnsent(change)
		switch takesTurn := s.Unreleased && row.State != model.RolloutRunning; {
		case endsWait && (change.Waits != "" || delivery.AwaitsReturn(r, change)):
			// This turn may end the wait, and no other rollout can send the change until then.
			return ""
		case isHeld && row.State != model.RolloutRunning && delivery.IsHeldByOther(r, change, s.RolloutRow):
			// The turn would send the other rollout's values too, beyond that rollout's batch size.
			return fmt.Sprintf("behind change %d: %s", change.OrderNum, why)
		case takesTurn && isHeld && change.IsUnsentConfiguration():
			return "" // the turn plans that change again
		case takesTurn, isRepair(s.RolloutRow) && row.State == model.RolloutPending && !row.Follows:
			// The turn creates the order or depends on the results of all changes, so the host must be free.
			return fmt.Sprintf("behind change %d: %s", change.OrderNum, agents.ChangeWaitReason(r, nil, change))
		case slices.Contains(change.Rollouts(), s.Key()):
			return ""
		case isHeld && (!change.IsUnsentConfiguration() || !s.action.reversible):
			return fmt.Sprintf("behind change %d: %s", change.OrderNum, why)
		}
	}

	return ""
}
