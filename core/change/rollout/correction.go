package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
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
	if row.Reason != "" || s.Waves.Verifies() {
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

// isRecovering reports whether a stopped rollout has yet to decide whether it continues after a retry.
func (s status) isRecovering() bool { return s.Continues && s.Halt == model.RolloutStopped }

// hasRecovered reports whether the hosts that have stopped a rollout have succeeded after all, in a way that speaks for
// the remaining hosts too.
func (s status) hasRecovered(r state.Reader) bool {
	// A rollout that is stopped from the start has joined the one in which the hosts have failed.
	if joined, ok := state.Get[model.RolloutRow](r, model.RolloutKey(s.OrgID, s.Replaces)); ok && s.Wave == 0 {
		return load(r, joined).hasRecovered(r)
	}

	isFailing := func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutFailed && row.Wave > s.Accepted && row.Failing != model.FailingOther
	}
	passed := s.where(func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutSucceeded && row.Wave == s.Wave
	})

	return len(passed) > 0 && !slices.ContainsFunc(s.rows, isFailing) &&
		!slices.ContainsFunc(passed, func(row *model.RolloutHostRow) bool { return hasWorkaround(r, row) })
}

// hasWorkaround reports whether someone has edited a host's own settings by hand after its change in a rollout. They
// may hide the value that has failed.
func hasWorkaround(r state.Reader, row *model.RolloutHostRow) bool {
	isOwn := func(owner model.Owner) bool {
		return owner.Level == model.LevelHost || owner.Level == model.LevelContext
	}
	return slices.ContainsFunc(correctionsOf(r, row), func(ro *model.RolloutRow) bool {
		return ro.Site == "" && (ro.Edit == nil || slices.ContainsFunc(ro.Edit.Owners, isOwn))
	})
}

// followsAnother reports whether a rollout has to wait for one in its After list.
func (s status) followsAnother(r state.Reader) bool {
	return slices.ContainsFunc(s.After, func(id string) bool {
		ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(s.OrgID, id))
		if !ok {
			return false
		}

		other := load(r, ro)
		holders := other.holdingUp(r)
		free := slices.DeleteFunc(slices.Clone(holders), func(row *model.RolloutHostRow) bool {
			return awaitsFollower(r, row.HostID, id)
		})
		isDeadlocked := len(holders) > 0 && len(free) == 0
		return other.state() == model.RolloutRunning && !isDeadlocked && !(Viewer{State: r}).isBlocked(other, free)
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
	applications := map[string]bool{}
	for _, change := range agents.ChangesOf(r, row) {
		for _, task := range lookup.WithTasks(r, change).Tasks {
			applications[task.AppID] = true
		}
	}

	isShared := func(task model.Task) bool { return applications[task.AppID] }
	return func(change *model.Change) bool {
		return slices.ContainsFunc(lookup.WithTasks(r, change).Tasks, isShared)
	}
}

// isCorrected reports whether a stopped, released rollout may continue by itself: all its failed hosts have succeeded,
// and the remaining hosts would receive every repair that this took.
func (s status) isCorrected(r state.Reader) bool {
	if s.Halt != model.RolloutStopped || !s.isReleased() || s.has(model.RolloutFailed) ||
		slices.ContainsFunc(s.rows, s.retries) {
		return false
	}

	// endWithoutWork has put the repaired hosts into the current wave.
	var corrections []string
	for _, row := range s.where(func(row *model.RolloutHostRow) bool { return row.Wave == s.Wave }) {
		for _, repair := range repairsOf(r, row) {
			if !repair.Ended.After(row.Ended) {
				corrections = model.Union(corrections, []string{repair.Rollout}, repair.OtherRollouts)
			}
		}
	}

	isPartial := func(key string) bool { return !s.sharesRemainingHosts(r, key) }
	return len(corrections) > 0 && !slices.ContainsFunc(corrections, isPartial)
}

// sharesRemainingHosts reports whether the rollout with a key has released revisions that are waiting for all pending
// hosts of s. Its request has then passed the permissions and gates of those hosts.
func (s status) sharesRemainingHosts(r state.Reader, key string) bool {
	other, ok := state.Get[model.RolloutRow](r, key)
	switch {
	case ok && other.Outcome == model.RolloutReplaced:
		return s.sharesRemainingHosts(r, model.RolloutKey(other.OrgID, other.ReplacedBy))
	case !ok || !(status{RolloutRow: other}).isReleased() || isPlanning(r, other):
		return false
	}

	return !slices.ContainsFunc(s.in(model.RolloutPending), func(row *model.RolloutHostRow) bool {
		there, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, row.HostID))
		return !ok || !there.State.Open() || len(there.Changes) == 0
	})
}
