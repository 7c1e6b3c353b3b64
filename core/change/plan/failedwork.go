package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// FailedTask returns the task that has caused the failure of a change, which must have its tasks.
func FailedTask(change *model.Change) *model.Task {
	return &change.Tasks[model.FirstTask(change.Tasks, model.TaskError)]
}

// HasUnknownWork reports whether the tasks of a change only stand in for its real ones, which were too large to store
// or were lost in a restore.
func HasUnknownWork(change *model.Change) bool {
	return slices.ContainsFunc(change.Tasks, func(task model.Task) bool { return task.AppID == "" && task.Fail != "" })
}

// DecisionReason says why only a user may retry a failed change, which must have its tasks, or returns "".
func DecisionReason(r state.Reader, change *model.Change) string {
	host, _ := state.Get[model.HostRow](r, change.HostID) // its changes are deleted with it
	retry := "muster rollout retry --host " + model.ShellWord(lookup.HostPath(r, host))
	ro, hasRollout := state.Get[model.RolloutRow](r, change.Rollout)
	switch failed := FailedTask(change); {
	case change.Decided:
	case hasUncertainAction(change):
		return "nobody knows what an interrupted action has done: find out, and then run " + retry +
			", with --skip-interrupted if it has finished"
	case hasRollout && (ro.Outcome == model.RolloutCanceled || ro.Outcome == model.RolloutReverted):
		// The command can only run again if a user repeats the canceled edit, which is a decision.
	case failed.Once && failed.Verb == verbAct && failed.Attempted():
		return "a command with once has failed, and may have done a part of its work: correct it, or run " + retry
	}

	return ""
}

// HostDecisionReason returns the first DecisionReason among the failed changes of a host, or "".
func HostDecisionReason(r state.Reader, hostID string) string {
	for _, change := range UnresolvedChanges(r, hostID) {
		if reason := DecisionReason(r, change); reason != "" {
			return reason
		}
	}

	return ""
}

// ReopenInterrupted makes the interrupted actions of a change due again in applied, because a person has decided that
// they must run. Until then, they count as done.
func ReopenInterrupted(r state.Reader, applied *model.AppliedRow, change *model.Change) {
	isOpen := ownsFailure(r, change)
	applied.Due = slices.Clone(applied.Due)
	for _, task := range slicesx.Filter(change.Tasks, isUncertain) {
		isInterrupted := func(action string) bool { return action == targetOf(&task).String() }
		for i := range applied.Due {
			due := &applied.Due[i]
			if !isCausedBy(&task, *due) || (due.Change != change.OrderNum && !isOpen(&task)) {
				continue
			}

			due.Done = slices.DeleteFunc(slices.Clone(due.Done), isInterrupted)
			if due.Name == "_install" {
				applied.Unfinished = model.Union(applied.Unfinished, []string{due.AppID})
			}
		}
	}
}

// WithoutInterrupted returns the draft without the tasks that were interrupted in a change. It needn't remove the
// actions that only a due trigger causes, because those count as done.
func (d *Draft) WithoutInterrupted(change *model.Change) Draft {
	return d.without(slicesx.Filter(change.Tasks, func(task model.Task) bool {
		return task.IsInterrupted() && (task.Verb != verbAct || task.Handles != "")
	}))
}

// UnresolvedChanges is like FailedChanges, but omits the changes that a user has canceled.
func UnresolvedChanges(r state.Reader, hostID string) []*model.Change {
	return slices.DeleteFunc(FailedChanges(r, hostID), func(change *model.Change) bool { return change.Canceled })
}

// FailedChanges returns, with their tasks and the oldest first, the changes of a host whose failure still counts.
func FailedChanges(r state.Reader, hostID string) (changes []*model.Change) {
	failed := state.List[model.Change](r, model.FailedChangesOf(hostID))
	if len(failed) == 0 {
		return nil
	}

	unresolved := FailedChangeIDs(r, hostID)
	for _, change := range failed {
		if unresolved[change.ID] {
			changes = append(changes, lookup.WithTasks(r, change))
		}
	}

	slices.SortFunc(changes, func(a, b *model.Change) int { return a.OrderNum - b.OrderNum })
	return changes
}
