package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// maxLaterChanges bounds the search for a host's repairs. After more changes, only a person continues its rollout.
const maxLaterChanges = 20

// isRepaired reports whether a host has failed in a stopped rollout, and a later change has since resolved all the
// host's failures. That may have been a reapply, or a correction in another object.
func (s status) isRepaired(r state.Reader, row *model.RolloutHostRow) bool {
	isStoppedEdit := s.Halt == model.RolloutStopped && s.Edit != nil

	// Most failed hosts have no later change, which is much cheaper to find out than their failures.
	if !isStoppedEdit || s.stateOf(row) != model.RolloutFailed || countLaterChanges(r, row) == 0 {
		return false
	}

	if agents.FirstOpen(r, row.HostID) != nil || !s.hasTarget(r, row) || hasFailures(r, row.HostID) {
		return false
	}

	// A failure with a reason has another cause than a task, such as a health check. It is tested once for each repair.
	isUntested := func(repair *model.Change) bool { return repair.Ended.After(row.Ended) }
	return row.Reason == "" ||
		(s.isReleased() && newDriftReason(r, row) == "" && slices.ContainsFunc(repairsOf(r, row), isUntested))
}

// hasTarget reports whether a host has a machine whose view includes the rollout's revisions. A rebuilt host has lost
// the unreleased ones.
func (s status) hasTarget(r state.Reader, row *model.RolloutHostRow) bool {
	hasRevisions := !s.Unreleased || slices.Contains(revision.PositionOf(r, row.HostID), s.ID)
	return hasRevisions && delivery.HasMachine(r, row.HostID)
}

// isObsolete reports whether a host's failure is only history: later changes have repaired the host, and nothing waits
// for it. A retry would turn that record into a success without trying what has failed.
func (s status) isObsolete(r state.Reader, row *model.RolloutHostRow) bool {
	isAwaited := s.Unreleased || s.Halt != ""
	if !s.converges() || isAwaited || countLaterChanges(r, row) == 0 || hasFailures(r, row.HostID) {
		return false
	}

	// A check still has to pass, unless it was for an earlier version.
	if row.Reason != "" || s.VerifiesIn(row.EnvID) {
		return len(correctionsOf(r, row)) > 0
	}

	_, isBehind := state.Get[model.NotAppliedRow](r, row.HostID)
	return !isBehind
}

// converges reports whether a rollout brings hosts to their desired state, as opposed to running some other action.
func (s status) converges() bool { return s.Edit != nil || isRepair(s.RolloutRow) }

func (s status) hasRetriable(r state.Reader) bool {
	return slices.ContainsFunc(s.in(model.RolloutFailed), func(row *model.RolloutHostRow) bool {
		return !s.isObsolete(r, row)
	})
}

// correctionsOf returns the rollouts of the revisions that have caused the repairsOf a host.
func correctionsOf(r state.Reader, row *model.RolloutHostRow) (corrections []*model.RolloutRow) {
	for _, repair := range repairsOf(r, row) {
		if ro, ok := state.Get[model.RolloutRow](r, repair.Rollout); ok && len(ro.Revisions) > 0 {
			corrections = append(corrections, ro)
		}
	}

	return corrections
}

// canaryStandIn returns the ID of the host that must replace the canary, or "". If a stopped rollout holds the canary
// back, its correction has to start on another host, preferably one that has failed there. The two would otherwise wait
// for each other.
func (s status) canaryStandIn(r state.Reader) string {
	isHeldCanary := func(row *model.RolloutHostRow) bool { return row.HostID == s.Waves.Canary && s.isHeldBack(r, row) }
	if !s.Unreleased || s.Halt != "" || !slices.ContainsFunc(s.rows, isHeldCanary) {
		return ""
	}

	holders := s.stoppedHoldersOf(r, s.Waves.Canary)
	for _, holder := range holders {
		stopped := load(r, holder)
		corrects := func(row *model.RolloutHostRow) bool { return s.mayCorrect(r, stopped, row) }
		if rows := s.where(corrects); len(rows) > 0 {
			return slices.MinFunc(rows, inTurnOrder).HostID
		}
	}

	for _, holder := range holders {
		if hostID := s.standInForSpared(r, holder); hostID != "" {
			return hostID
		}
	}

	return ""
}

// standInForSpared returns the ID of a host that can start now if s corrects a holder whose failed hosts were spared,
// or "". It prefers a host that would try the correction.
func (s status) standInForSpared(r state.Reader, holder *model.RolloutRow) string {
	ready := slicesx.Filter(s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
		return s.waitReason(r, row) == ""
	})
	if len(ready) == 0 || !s.correctsUntried(r, holder) {
		return ""
	}

	slices.SortFunc(ready, inTurnOrder)
	suspects := load(r, holder).evidence(r).suspects()
	for _, row := range ready {
		if s.editsAnyOf(r, row.HostID, suspects) {
			return row.HostID
		}
	}

	return ready[0].HostID
}

// heldRecoveries returns the failed hosts that should go first, but that a stopped rollout holds back. That rollout may
// need this correction on its own failed hosts, so they go later, unless no other host may go without them.
func (s status) heldRecoveries(r state.Reader) []*model.RolloutHostRow {
	held := slicesx.Filter(s.recovering(), func(row *model.RolloutHostRow) bool {
		return s.isHeldBack(r, row) && len(s.stoppedHoldersOf(r, row.HostID)) > 0
	})
	if len(held) == 0 || s.Halt != "" || s.evidence(r).barReason() != "" {
		return nil
	}

	return held
}

// isHeldBack reports whether a host can't take its turn until another rollout continues.
func (s status) isHeldBack(r state.Reader, row *model.RolloutHostRow) bool {
	return row.State == model.RolloutPending && (s.isBehindHalted(r, row) || s.isBehindReturn(r, row))
}

func losePrecedence(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	row.Failing = ""
	return state.Put(tx, row)
}

// stoppedHoldersOf returns the stopped rollouts that a host's unsent changes are waiting for.
func (s status) stoppedHoldersOf(r state.Reader, hostID string) []*model.RolloutRow {
	isStopped := func(ro *model.RolloutRow) bool { return ro.Halt == model.RolloutStopped }
	return slicesx.Filter(s.holdersOf(r, hostID), isStopped)
}

// holdersOf returns the rollouts of a host's unsent changes, and the ones whose returns it awaits.
func (s status) holdersOf(r state.Reader, hostID string) []*model.RolloutRow {
	var keys []string
	for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		if isUnsent(change) {
			keys = append(keys, change.Rollouts()...)
		}
	}

	for _, id := range s.awaitedReturns(r, hostID) {
		keys = append(keys, model.RolloutKey(s.OrgID, id))
	}

	return state.GetAll[model.RolloutRow](r, keys)
}

// mayCorrect reports whether a host can take its turn now, and that turn changes an application with which the host
// has failed in a stopped rollout. A host that has been spared since counts only if no other host is still failing.
func (s status) mayCorrect(r state.Reader, stopped status, row *model.RolloutHostRow) (isShared bool) {
	there, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(stopped.Key(), row.HostID))
	if !ok || row.State != model.RolloutPending {
		return false
	}

	hasFailed := there.State == model.RolloutFailed || (len(there.FailedWith) > 0 && !stopped.hasFailingHosts())
	if !hasFailed || s.waitReason(r, row) != "" {
		return false
	}

	err := state.DryRun(state.Committed(r), s.Actor).Try(func(tx *state.Tx) error {
		if err := delivery.TakeTurn(tx, s.RolloutRow, row.HostID, nil); err != nil {
			return err
		}

		isShared = slices.ContainsFunc(changesOfTurn(tx, row), sharesApplication(tx, there))
		return nil
	})
	return err == nil && isShared
}

// correctsHolder reports whether a released rollout holds hosts back because of untried values, and s edits those
// values. The failed hosts have been spared, so none of them can try s. The two would wait for each other unless s is
// released untried. One of the held hosts then goes alone.
func (s status) correctsHolder(r state.Reader) bool {
	if s.has(model.RolloutFailed) { // it may be no better
		return false
	}

	seen := map[string]bool{}
	for _, row := range s.in(model.RolloutPending) {
		for _, holder := range s.stoppedHoldersOf(r, row.HostID) {
			if !seen[holder.ID] && s.correctsUntried(r, holder) {
				return true
			}

			seen[holder.ID] = true
		}
	}

	return false
}

// correctsUntried reports whether a released rollout has stopped because of untried values, and s changes a suspect
// application on a host that it bars.
func (s status) correctsUntried(r state.Reader, holder *model.RolloutRow) bool {
	if holder.Unreleased || !holder.StoppedBy(model.StopUntried) {
		return false
	}

	isOwn := map[string]bool{}
	for _, row := range s.rows {
		isOwn[row.HostID] = true
	}

	other := load(r, holder).evidence(r)
	suspects := other.suspects()
	return slices.ContainsFunc(other.s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
		return isOwn[row.HostID] && other.verdictOn(row) == barred && s.editsAnyOf(r, row.HostID, suspects)
	})
}

// editsAnyOf reports whether a host's turn would change one of the applications with some IDs.
func (s status) editsAnyOf(r state.Reader, hostID string, appIDs []string) bool {
	next, err := s.foresee(r, hostID)
	if err != nil {
		return false
	}

	edited := differingApplications(targetValues(r, s.OrgID, hostID), next.to)
	return slices.ContainsFunc(edited, func(appID string) bool { return slices.Contains(appIDs, appID) })
}

// isRecovering reports whether a stopped rollout has yet to decide whether it continues after a retry.
func (s status) isRecovering() bool { return s.Continues && s.Halt == model.RolloutStopped }

// hasFailingHosts reports whether hosts have failed in a way that keeps a stopped rollout from continuing.
func (s status) hasFailingHosts() bool {
	return slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutFailed && row.Wave > s.Accepted && row.Failing != model.FailingOther
	})
}

// isPastFailures reports whether the hosts that have stopped a rollout have succeeded after all, or can be replaced by
// other hosts. Only the evidence says whether that is safe for the remaining hosts.
func (s status) isPastFailures(r state.Reader) bool {
	if s.hasFailingHosts() {
		return false
	}

	hasPassed := slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutSucceeded && row.Wave == s.Wave
	})
	return hasPassed || (s.has(model.RolloutPending) && s.evidence(r).hasDoubts())
}

// hasNewValues reports whether a host that has recovered in a stopped rollout has since applied other values, for
// example because its exception was removed. It vouches for them only after it has passed the rollout's checks again.
func (s status) hasNewValues(r state.Reader, row *model.RolloutHostRow) bool {
	// A retry is skipped if another rollout's change has taken over its work, and that change may have failed too.
	hasRecovered := row.State == model.RolloutSucceeded && row.PassedWith != ""
	wasSkipped := row.State == model.RolloutSkipped && len(row.FailedWith) > 0
	if !s.StoppedBy(model.StopUntried) || (!hasRecovered && !wasSkipped) {
		return false
	}

	isSettled := agents.FirstOpen(r, row.HostID) == nil && s.hasTarget(r, row) && !hasFailures(r, row.HostID)
	return isSettled && row.Wave > s.Accepted && agents.Baseline(r, row.HostID) != row.PassedWith
}

// isRebuilt reports whether a stopped rollout has skipped the retry of a host that had no machine, and now has one.
func (s status) isRebuilt(r state.Reader, row *model.RolloutHostRow) bool {
	wasSkipped := s.StoppedBy(model.StopUntried) && row.State == model.RolloutSkipped && len(row.FailedWith) > 0
	return wasSkipped && delivery.HasMachine(r, row.HostID) && !s.hasTarget(r, row)
}

// failAgain makes a rebuilt host count as failed, so that the next retry gives it a turn.
func failAgain(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	row.State = model.RolloutFailed
	row.Reason = "its new machine has yet to try the change"
	row.Needless = false
	return state.Put(tx, row)
}

// returnedHost returns the ID of a host that has failed a replaced rollout, and can now try the correction, or "". It
// may become the witness that a stopped rollout lacks.
func (s status) returnedHost(r state.Reader) string {
	if !s.StoppedBy(model.StopUntried) {
		return ""
	}

	hasFailed := s.evidence(r).hasFailed
	for _, row := range s.in(model.RolloutPending) {
		if hasFailed[row.HostID] && s.waitReason(r, row) == "" {
			return row.HostID
		}
	}

	return ""
}

// lostHosts returns the hosts that went silent during their turn, and were retired.
func (s status) lostHosts() []*model.RolloutHostRow {
	return s.where(func(row *model.RolloutHostRow) bool { return row.Lost })
}

// hasUnacceptedLoss reports whether a host was lost since a user last resumed the rollout.
func (s status) hasUnacceptedLoss() bool {
	return slices.ContainsFunc(s.lostHosts(), func(row *model.RolloutHostRow) bool { return row.Wave > s.Accepted })
}

// excusable returns the lost host that need not count as failed, because other hosts try the change in its place. Only
// one is excused, or a change that cuts hosts off would go through all of them.
func (s status) excusable() []*model.RolloutHostRow {
	lost := s.lostHosts()
	hasOthers := s.has(model.RolloutPending) || s.has(model.RolloutSucceeded)
	if len(lost) != 1 || lost[0].State == model.RolloutSkipped || !hasOthers {
		return nil
	}

	return lost
}

func excuse(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	return skipHost(tx, row, needless("it went silent during its turn, and was retired"))
}

// followsAnother reports whether a rollout has to wait for one in its After list.
func (s status) followsAnother(r state.Reader) bool {
	return slices.ContainsFunc(s.After, func(id string) bool {
		ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(s.OrgID, id))
		if !ok {
			return false
		}

		other := load(r, ro)
		if other.isAboutToRelease(r) { // that changes what the held hosts would receive
			return true
		}

		if other.canaryStandIn(r) != "" { // it only seems to be blocked
			return true
		}

		holders := other.holdingUp(r)
		isHeld := func(hostID string) bool { return awaitsFollower(r, hostID, id) }
		free := slices.DeleteFunc(slices.Clone(holders), func(row *model.RolloutHostRow) bool { return isHeld(row.HostID) })
		isDeadlocked := (len(holders) > 0 && len(free) == 0) || slices.ContainsFunc(other.awaitedReaders(r), isHeld)
		return other.state() == model.RolloutRunning && !isDeadlocked && !(Viewer{State: r}).isBlocked(other, free)
	})
}

// followersOfRetry returns the IDs of the running rollouts that wait for a retry of s which has just turned out to lack
// a witness. It returns none if that was known before, so that two rollouts can't keep yielding to each other.
func (s status) followersOfRetry(r state.Reader) (ids []string) {
	if !s.Continues || s.StoppedBy(model.StopUntried) {
		return nil
	}

	for _, other := range state.List[model.RolloutRow](r, model.ActiveRolloutsOf(s.OrgID)) {
		if slices.Contains(other.After, s.ID) && load(r, other).state() == model.RolloutRunning {
			ids = append(ids, other.ID)
		}
	}

	return ids
}

// requeueBehind returns the step that lets the followers of a retried rollout go first, because they may bring a host
// the values that none has passed. The rollout keeps its chance to continue until they are done.
func requeueBehind(ro *model.RolloutRow, followers []string) step {
	ro.Continues = true
	ro.After = model.Union(ro.After, followers)
	return step{rollout: ro, write: func(tx *state.Tx) error {
		for _, id := range followers {
			follower, ok := state.Edit[model.RolloutRow](tx, model.RolloutKey(ro.OrgID, id))
			if !ok {
				continue
			}

			follower.After = slicesx.Filter(follower.After, func(earlier string) bool { return earlier != ro.ID })
			if err := state.Put(tx, follower); err != nil {
				return err
			}
		}

		return nil
	}}
}

// awaitsHostLists reports whether a repair that follows edits has to wait for a host list. A list follows its members
// with a delay, and its old value may be the reason why a host has failed.
func (s status) awaitsHostLists(r state.Reader) bool {
	isAboutToRetry := (isRepair(s.RolloutRow) && s.Wave == 0) || slices.ContainsFunc(s.rows, s.retries)
	if len(s.After) == 0 || !isAboutToRetry {
		return false
	}

	readers := delivery.NewRoster(r, s.OrgID).ReadersOfOutdatedLists()
	return slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return readers[row.HostID] && hasFailures(r, row.HostID)
	})
}

// awaitsFollower reports whether a host's next change is waiting for a rollout that has id in its After list.
func awaitsFollower(r state.Reader, hostID, id string) bool {
	first := agents.FirstOpen(r, hostID)
	return first != nil && isUnsent(first) && slices.ContainsFunc(first.Rollouts(), func(key string) bool {
		ro, ok := state.Get[model.RolloutRow](r, key)
		return ok && slices.Contains(ro.After, id)
	})
}

// endWithoutWork reports the work of a failed host as done. If the rollout has a health check, the host must still pass
// that.
func endWithoutWork(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	markRunning(row, ro)
	row.Check = ""
	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
}

// countLaterChanges returns how many changes a host has had after its changes in a rollout, or 0 if it had none there.
func countLaterChanges(r state.Reader, row *model.RolloutHostRow) int {
	counter, ok := state.Get[model.ChangeCounter](r, row.HostID)
	if !ok || len(row.Changes) == 0 {
		return 0
	}

	return max(counter.Next-slices.Max(row.Changes)-1, 0)
}

// repairsOf returns the successful changes that have followed a host's changes in a rollout, and share an application
// with them.
func repairsOf(r state.Reader, row *model.RolloutHostRow) (repairs []*model.Change) {
	count := countLaterChanges(r, row)
	if count == 0 || count > maxLaterChanges {
		return nil
	}

	isShared := sharesApplication(r, row)
	for i := range count {
		later, ok := state.Find[model.Change](r, model.ChangeNumbered(row.HostID, slices.Max(row.Changes)+1+i))
		if ok && later.Done && !later.Failed() && isShared(later) {
			repairs = append(repairs, later)
		}
	}

	return repairs
}

// sharesApplication returns a function that reports whether a change has an application in common with a host's changes
// in a rollout.
func sharesApplication(r state.Reader, row *model.RolloutHostRow) func(*model.Change) bool {
	applications := changedApplications(r, row)
	isShared := func(task model.Task) bool { return applications[task.AppID] }
	return func(change *model.Change) bool {
		return slices.ContainsFunc(lookup.WithTasks(r, change).Tasks, isShared)
	}
}

// changedApplications returns the set of the IDs of the applications in a host's changes in a rollout.
func changedApplications(r state.Reader, row *model.RolloutHostRow) map[string]bool {
	applications := map[string]bool{}
	for _, change := range agents.ChangesOf(r, row) {
		for _, task := range lookup.WithTasks(r, change).Tasks {
			applications[task.AppID] = true
		}
	}

	return applications
}

// isAskedToContinue reports whether a stopped rollout may continue now, if that is safe. Someone must have asked for
// the remaining hosts to change. Otherwise a timer or a drift correction could start them days later.
func (s status) isAskedToContinue(r state.Reader) bool {
	if s.Continues || !s.has(model.RolloutPending) {
		return true
	}

	// A correction cannot join a released rollout, so it waits behind it.
	if !s.isReleased() {
		return false
	}

	// endWithoutWork has put the repaired hosts into the current wave.
	var corrections []string
	for _, row := range s.where(func(row *model.RolloutHostRow) bool { return row.Wave == s.Wave }) {
		for _, repair := range repairsOf(r, row) {
			if !repair.Ended.After(row.Ended) {
				corrections = model.Union(corrections, repair.Rollouts())
			}
		}
	}

	return slices.ContainsFunc(corrections, func(key string) bool { return s.isAwaitedBy(r, key) })
}

// isAwaitedBy reports whether the rollout with a key has released revisions that are waiting for all pending
// hosts of s. Its request has then passed the permissions and gates of those hosts.
func (s status) isAwaitedBy(r state.Reader, key string) bool {
	other, ok := state.Get[model.RolloutRow](r, key)
	switch {
	case ok && other.Outcome == model.RolloutReplaced:
		return s.isAwaitedBy(r, model.RolloutKey(other.OrgID, other.ReplacedBy))
	case !ok || !(status{RolloutRow: other}).isReleased() || isPlanning(r, other):
		return false
	}

	return !slices.ContainsFunc(s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
		there, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, row.HostID))
		return !ok || !there.State.Open() || len(there.Changes) == 0
	})
}
