package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// RetryChange queues a change that finishes what a processed change has left undone, as the desired state has it now.
// Set skipInterrupted if the interrupted task is known to have taken effect. It can fail with a NotFound error, or a
// Conflict error if the change is still open, nothing failed, or the host has no agent.
func RetryChange(tx *state.Tx, orgID, hostID string, num int, skipInterrupted bool) (*model.Change, error) {
	host, old, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return nil, err
	}

	view, err := CurrentView(tx, hostID)
	if err != nil {
		return nil, err
	}

	old = lookup.WithTasks(tx, old)
	if err := decide(tx, host, old, skipInterrupted); err != nil {
		return nil, err
	}

	draft, err := planRetry(view, host, old, skipInterrupted)
	if err != nil {
		return nil, err
	}

	change, err := QueueChange(tx, hostID, draft)
	if err != nil || change != nil {
		return change, err
	}

	// The draft has tasks, so QueueChange declined it because the host has no agent.
	if err := instances.CheckHasAgent(tx, host); err != nil {
		return nil, err
	}

	return nil, document.NoMachine(model.Conflict, host)
}

// decide records that a person wants a change retried, or returns a Conflict error if it can't be.
func decide(tx *state.Tx, host *model.HostRow, old *model.Change, skipInterrupted bool) error {
	switch {
	case !old.Done:
		return model.Errorf(model.Conflict, "change %d is not processed yet: wait for it to end", old.OrderNum)
	case old.Teardown:
		return model.Errorf(model.Conflict, "change %d is part of retiring host %q: run muster host retire again",
			old.OrderNum, host.Name)
	case !old.Failed():
		return nothingToRetry(old)
	case plan.HasUnknownWork(old):
		return model.Errorf(model.Conflict, "change %d can't be retried, because it was too large or a restore has lost "+
			"its tasks: run muster host reapply", old.OrderNum)
	}

	return agents.RecordDecision(tx, old, skipInterrupted)
}

func nothingToRetry(old *model.Change) error {
	return model.Errorf(model.Conflict, "change %d has nothing to retry: all its tasks are done", old.OrderNum)
}

// planRetry plans the retry of one failed change. The draft always has tasks.
func planRetry(view revision.View, host *model.HostRow, old *model.Change, skipInterrupted bool) (plan.Draft, error) {
	if action, isAction := plan.ActionOf(old); isAction {
		draft := action.Retry(view, host, skipInterrupted)
		if len(draft.Tasks) == 0 && !plan.FailedChangeIDs(view, host.ID)[old.ID] {
			return draft, nothingToRetry(old)
		}

		return draft.OrEmptyRetry(old), nil
	}

	work, err := workLeftBy(view, host, old)
	if err != nil {
		return plan.Draft{}, err
	}

	draft := plan.Finish(view, host, work)
	if skipInterrupted {
		draft = draft.WithoutInterrupted(old)
	}

	return draft.OrEmptyRetry(old), checkRemovals(view, host, &draft)
}

// awaitedApplications returns the IDs of the applications with a failed removal that a host only lacks because it has
// yet to take a turn, or to lose a canceled revision.
func awaitedApplications(r state.Reader, host *model.HostRow) (appIDs []string) {
	if applied, ok := state.Get[model.AppliedRow](revision.Untracked(r), host.ID); !ok || len(applied.Removals) == 0 {
		return nil
	}

	latest := revision.Latest(r)
	view := revision.ViewOf(r, host.ID)
	assigned := assignedIn(revision.Head(latest, revision.TrackOfHost(latest, host.ID)), view)
	turns := upcomingTurns(latest, host.OrgID, host.ID)
	for _, removal := range plan.DueRemovals(view, host.ID) {
		if slices.Contains(assigned, removal.AppID) || len(restoringTurns(latest, host.ID, removal.AppID, turns)) > 0 {
			appIDs = append(appIDs, removal.AppID)
		}
	}

	return appIDs
}

// removesAwaited reports whether a change uninstalls one of the awaitedApplications of its host.
func removesAwaited(r state.Reader, change *model.Change) bool {
	host, _ := state.Get[model.HostRow](r, change.HostID) // its changes are deleted with it
	return len(change.Removals) > 0 && slices.ContainsFunc(awaitedApplications(r, host), change.Removes)
}

// HasFailuresToFinish reports whether a host has failures for which a turn in ro must answer. That excludes the
// applications in another rollout's failed removal while one of them is returning. Only the returning rollout finishes
// that removal, and it may need ro first.
func HasFailuresToFinish(r state.Reader, ro *model.RolloutRow, hostID string) bool {
	ownRollouts := []string{ro.Key()}
	if own, ok := state.Get[model.UnreleasedRow](r, ro.Key()); ok {
		for _, id := range own.Replaces {
			ownRollouts = append(ownRollouts, model.RolloutKey(ro.OrgID, id))
		}
	}

	waiting := slicesx.Filter(plan.FailedChanges(r, hostID), func(change *model.Change) bool {
		return !slices.Contains(ownRollouts, change.Rollout) && removesAwaited(r, change)
	})
	for _, failure := range plan.HostFailures(r, hostID) {
		if !slices.ContainsFunc(waiting, func(change *model.Change) bool { return change.Removes(failure.AppID) }) {
			return true
		}
	}

	return false
}

// checkRemovals returns a Conflict error if a retry would uninstall one of the awaitedApplications.
func checkRemovals(r state.Reader, host *model.HostRow, retry *plan.Draft) error {
	awaited := awaitedApplications(r, host)
	for _, task := range retry.Tasks {
		if slices.Contains(awaited, task.AppID) {
			return model.Errorf(model.Conflict, "the removal of application %q can't be retried, because it is assigned "+
				"again: let that rollout reach the host, or apply or promote again if the removal was canceled",
				task.Origin.Application)
		}
	}

	return nil
}

// workLeftBy returns the unfinished work of a failed change. Later changes may have taken it over, and failed too. It
// returns a Conflict error if only such a change is left, and needs a decision.
func workLeftBy(r state.Reader, host *model.HostRow, old *model.Change) (work model.FailedWork, _ error) {
	failures := plan.HostFailures(r, host.ID)
	decision := ""
	for _, change := range plan.FailedChanges(r, host.ID) {
		isLeftThere := func(task model.Task) bool {
			return task.Status() == model.TaskError && failures.Of(&task).Change == change.ID
		}

		switch reason := plan.DecisionReason(r, change); {
		case !slices.ContainsFunc(old.Tasks, isLeftThere):
		case reason != "":
			decision = reason
		default:
			work.Changes = append(work.Changes, change.ID)
		}
	}

	work.AppIDs = slicesx.Filter(plan.UnfinishedWithoutFailure(r, host), func(appID string) bool {
		return slices.ContainsFunc(old.Tasks, func(task model.Task) bool { return task.AppID == appID })
	})
	if work.IsZero() && decision != "" {
		return work, model.Errorf(model.Conflict, "a later change has taken over from change %d: %s", old.OrderNum, decision)
	}

	return work, nil
}

// RetryChanges is like RetryChange for several changes. One change finishes all of them that are not actions.
// Interrupted tasks run again.
func RetryChanges(tx *state.Tx, host *model.HostRow, failed []*model.Change) error {
	view, err := CurrentView(tx, host.ID)
	if err != nil {
		return err
	}

	failed = slicesx.Map(failed, func(old *model.Change) *model.Change { return lookup.WithTasks(tx, old) })
	for _, old := range failed {
		if err := decide(tx, host, old, false); err != nil {
			return err
		}
	}

	var all model.FailedWork
	for _, old := range failed {
		work, err := workLeftBy(view, host, old)
		if err != nil {
			return err
		}

		all = all.With(work)
	}

	return QueueFailedWork(tx, host, all)
}

// QueueFailedWork queues one change that finishes failed work, and then a retry of each failed action in that work. It
// ignores the changes that no longer count or that need a decision. The host must have caught up on all writes. It
// returns a Conflict error if the work would remove an application that is on its way back.
func QueueFailedWork(tx *state.Tx, host *model.HostRow, work model.FailedWork) error {
	draft := plan.Finish(revision.ViewOf(tx, host.ID), host, work)
	if err := checkRemovals(tx, host, &draft); err != nil {
		return err
	}

	if _, err := QueueChange(tx, host.ID, draft); err != nil {
		return err
	}

	return retryActions(tx, host, work)
}

// retryActions queues a retry of each failed action in some work.
func retryActions(tx *state.Tx, host *model.HostRow, work model.FailedWork) error {
	for _, old := range plan.FailedChanges(tx, host.ID) {
		action, isAction := plan.ActionOf(old)
		if !isAction || !slices.Contains(work.Changes, old.ID) || plan.DecisionReason(tx, old) != "" {
			continue
		}

		draft := action.Retry(revision.ViewOf(tx, host.ID), host, false)
		if _, err := QueueChange(tx, host.ID, draft.OrEmptyRetry(old)); err != nil {
			return err
		}
	}

	return nil
}
