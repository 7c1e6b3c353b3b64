package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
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

	if agents.FirstOpen(r, row.HostID) != nil || !delivery.HasMachine(r, row.HostID) || hasFailures(r, row.HostID) {
		return false
	}

	// A failure with a reason has another cause than a task, such as a health check. It is tested once for each repair.
	isUntested := func(repair *model.Change) bool { return repair.Ended.After(row.Ended) }
	return row.Reason == "" ||
		(s.isReleased() && brokenServiceReason(r, row) == "" && slices.ContainsFunc(repairsOf(r, row), isUntested))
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

	applications := map[string]bool{}
	for _, change := range agents.ChangesOf(r, row) {
		for _, task := range lookup.WithTasks(r, change).Tasks {
			applications[task.AppID] = true
		}
	}

	isShared := func(task model.Task) bool { return applications[task.AppID] }
	for i := range count {
		later, ok := state.Find[model.Change](r, model.ChangeNumbered(row.HostID, slices.Max(row.Changes)+1+i))
		if ok && later.Done && !later.Failed() && slices.ContainsFunc(lookup.WithTasks(r, later).Tasks, isShared) {
			repairs = append(repairs, later)
		}
	}

	return repairs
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
