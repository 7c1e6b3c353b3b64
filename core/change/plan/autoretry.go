package plan

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// AwaitsRetry reports whether a change has an automatic retry that nothing has called off or superseded.
func AwaitsRetry(r state.Reader, change *model.Change) bool {
	// After a restore, the change may have been canceled or corrected in the time that was lost.
	if change.RetryAt.IsZero() || change.Epoch != r.Epoch() {
		return false
	}

	// The run of a workflow has further steps, and only a person may continue it.
	for _, key := range change.Rollouts() {
		if ro, ok := state.Get[model.RolloutRow](r, key); ok && (ro.Outcome != "" || ro.Workflow != nil) {
			return false
		}
	}

	// A change of another rollout can carry the values of a canceled revision too, so ask about the host.
	host, ok := state.Get[model.HostRow](r, change.HostID)
	if !ok || revision.CanceledRolloutOf(r, host) != "" {
		return false
	}

	failed := lookup.WithTasks(r, change).NextRetry().Task
	return failed != nil && ownsFailure(r, change)(failed)
}

// RetryTime returns the formatted time of a change's automatic retry, or "" if it has none.
func RetryTime(r state.Reader, change *model.Change) string {
	if !AwaitsRetry(r, change) {
		return ""
	}

	return model.FormatTime(change.RetryAt)
}

// ownsFailure returns a function that reports whether a failed task of a change is still unresolved, and no later
// change has tried the same thing.
func ownsFailure(r state.Reader, change *model.Change) func(*model.Task) bool {
	failures := HostFailures(r, change.HostID)
	return func(task *model.Task) bool { return failures.Of(task).Change == change.ID }
}

// AutoRetry plans the retry of a change for which AwaitsRetry is true. The change must have its tasks.
//
// Nobody reviews an automatic retry, so it may only repeat what the change was allowed to do. It omits the tasks that
// other changes have taken over. It returns false if the failed resource is no longer declared, or if a task would now
// differ, for example because a value was saved without being sent.
func AutoRetry(r revision.View, host *model.HostRow, old *model.Change) (Draft, bool) {
	var draft Draft
	if action, isAction := ActionOf(old); isAction {
		draft = action.Retry(r, host, false)
	} else {
		draft = Finish(r, host, model.FailedWork{Changes: []string{old.ID}})
	}

	failures := HostFailures(r, host.ID)
	draft = draft.without(slicesx.Filter(draft.Tasks, func(task model.Task) bool {
		return failures.Has(&task) && failures.Of(&task).Change != old.ID
	}))

	retry := old.NextRetry()
	draft.Retries = []string{old.ID}
	draft.describeRetryOf(old)
	draft.Attempt = old.Attempt // automatic retries have their own count
	draft.Description = fmt.Sprintf("%s (automatic retry %d of %d)", draft.describeAttempt(), old.AutoRetry+1, retry.Limit)
	return draft, doneKeys(draft.Tasks)[doneKey(retry.Task)] && staysWithin(r, &draft, old)
}

// staysWithin reports whether a draft does nothing that a change wasn't going to do.
func staysWithin(r state.Reader, draft *Draft, old *model.Change) bool {
	planned := map[string]model.Task{}
	for _, task := range old.Tasks {
		planned[doneKey(&task)] = task
	}

	lastApplied := LastApplied(r, old.HostID)
	isNew := func(task model.Task) bool {
		first, wasPlanned := planned[doneKey(&task)]
		if task.Verb != VerbApply {
			return !wasPlanned && !task.IfNotified
		}

		isRepeated := wasPlanned && isSameWork(first, &task)
		return !isRepeated && notAppliedReason(lastApplied(&task), &task) != ""
	}

	return !slices.ContainsFunc(draft.Tasks, isNew) &&
		!slices.ContainsFunc(draft.Installs, func(appID string) bool { return !slices.Contains(old.Installs, appID) }) &&
		!slices.ContainsFunc(draft.Removals, func(removal model.Removal) bool { return !old.Removes(removal.AppID) })
}

// isSameWork reports whether a task that was planned again would do what it was first planned to do.
func isSameWork(first model.Task, again *model.Task) bool {
	if first.Fail != "" {
		return again.Fail != ""
	}

	// Compare what the two tasks apply, and not what the agent watches afterward.
	first.Watch = nil
	return notAppliedReason(&first, again) == ""
}
