package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A failed change says where to look, and never what to do. This file finds the applications that are unfinished. Their
// tasks come from the host's view, or from the manifest of a removal.

// Finish plans a change that only finishes failed work. It ignores the changes that no longer count or that need a
// decision. If a failure has left nothing to do, the draft has one empty task, so that the failure ends.
func Finish(view revision.View, host *model.HostRow, work model.FailedWork) Draft {
	target, _ := TargetOf(view, host.ID) // a host without one has never had an application
	t := Transition{View: view, Host: host, From: target, To: target, Finish: work}
	return t.Diff()
}

// unfinishedWork is the failed work that a transition takes over.
type unfinishedWork struct {
	changes []*model.Change
	// apps has, by the ID of each application, the change that has left it unfinished, or nil if there is none.
	apps map[string]*model.Change
}

// findUnfinished returns the work that the transition was asked to finish, or that belongs with the edited parts.
func (t *Transition) findUnfinished(edited []part) unfinishedWork {
	work := unfinishedWork{apps: map[string]*model.Change{}}
	if t.ByMachine || (len(edited) == 0 && t.Finish.IsZero()) {
		return work
	}

	for _, appID := range slices.Concat(t.Finish.AppIDs, predecessorsOf(t.View, t.Host.ID, edited)) {
		work.apps[appID] = nil
	}

	// The applications of one change can lead to another change, so start over after each.
	isTakenOver := func(change *model.Change) bool { return t.takesOver(change, edited, work) }
	failed := FailedChanges(t.View, t.Host.ID)
	for i := slices.IndexFunc(failed, isTakenOver); i >= 0; i = slices.IndexFunc(failed, isTakenOver) {
		for _, appID := range t.leftUnfinishedBy(failed[i]) {
			work.apps[appID] = failed[i]
		}

		work.changes = append(work.changes, failed[i])
		failed = slices.Delete(failed, i, i+1)
	}

	maps.DeleteFunc(work.apps, func(appID string, _ *model.Change) bool { return slices.Contains(t.Awaited, appID) })
	return work
}

// takesOver reports whether a transition that has some edits, and that finishes work, also finishes a failed change.
func (t *Transition) takesOver(change *model.Change, edited []part, work unfinishedWork) bool {
	// No view has the tasks of an action, and only another retirement may continue a teardown.
	if change.Kind == model.ChangeAction || change.Teardown || HasUnknownWork(change) || hasUncertainAction(change) {
		return false
	}

	if slices.ContainsFunc(t.Awaited, change.Removes) {
		return false
	}

	isWanted := slices.Contains(t.Finish.Changes, change.ID)
	for _, appID := range t.suspectsOf(change) {
		// An edit of the application may have corrected a command with once, so that needs no other decision.
		if indexOfPart(edited, appID) >= 0 {
			return true
		}

		_, isFinished := work.apps[appID]
		isWanted = isWanted || isFinished
	}

	return isWanted && DecisionReason(t.View, change) == ""
}

// OverlooksFailure reports whether an unsent change was queued behind one that has then failed, and would finish that
// work if it were planned now. awaited is as in Transition.
func OverlooksFailure(view revision.View, host *model.HostRow, change *model.Change, awaited []string) bool {
	t := Transition{View: view, Host: host, Awaited: awaited}
	var edited []part
	for _, task := range lookup.WithTasks(view, change).Tasks {
		if task.AppID != "" && indexOfPart(edited, task.AppID) < 0 {
			edited = append(edited, part{appID: task.AppID})
		}
	}

	return slices.ContainsFunc(FailedChanges(view, host.ID), func(failed *model.Change) bool {
		// A change that was planned after the failure has left it alone on purpose, as one for new facts does.
		isNews := !failed.Ended.Before(change.Created) && !slices.Contains(change.Retries, failed.ID)

		// An edit that was written before a command with once failed must not make that command run again.
		return isNews && !awaitsOnceDecision(view, failed) && t.takesOver(failed, edited, unfinishedWork{})
	})
}

// suspectsOf returns the IDs of the applications that may have made a change fail. After a rollback, that is all of
// them, because a mistake in one application can crash the service of another.
func (t *Transition) suspectsOf(change *model.Change) []string {
	switch {
	case change.Canceled:
		return nil
	case change.UndoneSummary() != "":
		return t.leftUnfinishedBy(change)
	}

	return []string{FailedTask(change).AppID}
}

// leftUnfinishedBy returns the IDs of the applications in which a change has left a failure or a due handler that no
// later change has taken over. The applications of a rollback belong together even if one has failed again since.
func (t *Transition) leftUnfinishedBy(change *model.Change) (appIDs []string) {
	isOpen := ownsFailure(t.View, change)
	if change.UndoneSummary() != "" {
		isOpen = t.isStillFailing(change)
	}

	for i := range change.Tasks {
		if task := &change.Tasks[i]; task.AppID != "" && task.Status() == model.TaskError && isOpen(task) {
			appIDs = append(appIDs, task.AppID)
		}
	}

	for _, due := range appliedRow(t.View, t.Host.ID).Due {
		if due.Change == change.OrderNum {
			appIDs = append(appIDs, due.AppID)
		}
	}

	return model.Union(appIDs)
}

// isStillFailing is like ownsFailure, but also accepts the later failures that anyone may finish.
func (t *Transition) isStillFailing(change *model.Change) func(*model.Task) bool {
	counts := map[string]bool{change.ID: true}
	for _, later := range UnresolvedChanges(t.View, t.Host.ID) {
		if !later.Teardown && DecisionReason(t.View, later) == "" {
			counts[later.ID] = true
		}
	}

	failures := HostFailures(t.View, t.Host.ID)
	return func(task *model.Task) bool { return counts[failures.Of(task).Change] }
}

// withUnfinished returns parts with a new plan for each unfinished application, in the order in which they run.
func (t *Transition) withUnfinished(parts []part, work unfinishedWork) []part {
	for _, appID := range slices.Sorted(maps.Keys(work.apps)) {
		_, wasSent := t.From.find(appID)
		_, isWanted := t.To.find(appID)
		if wasSent != isWanted { // an installation or an uninstallation has all that is left to do
			continue
		}

		draft := t.finishApplication(appID, work)
		if i := indexOfPart(parts, appID); i >= 0 {
			parts[i].Draft = draft
			continue
		}

		if change := work.apps[appID]; change != nil {
			draft.describeRetryOf(change)
		}

		parts = append(parts, part{appID, draft})
	}

	// Earlier removals go first, then the new ones, and then the applications in the order that they have now.
	removals := appliedRow(t.View, t.Host.ID).Removals
	position := func(p part) int {
		if i := slices.IndexFunc(t.To, func(in TargetEntry) bool { return in.AppID == p.appID }); i >= 0 {
			return len(removals) + 1 + i
		}

		if i := indexOfRemoval(removals, p.appID); i >= 0 {
			return i
		}

		return len(removals)
	}
	slices.SortStableFunc(parts, func(a, b part) int { return position(a) - position(b) })
	return parts
}

// finishApplication plans an application that both targets have, or that both lack.
func (t *Transition) finishApplication(appID string, work unfinishedWork) Draft {
	in, isWanted := t.To.find(appID)
	if !isWanted {
		return t.finishRemoval(appID)
	}

	if plannerOf(t.View, appID) == nil { // a deferred plan is about to remove it
		return Draft{}
	}

	s := t.step(in)
	s.finishing = &work
	return s.draft()
}

func indexOfPart(parts []part, appID string) int {
	return slices.IndexFunc(parts, func(p part) bool { return p.appID == appID })
}

// OrEmptyRetry returns the draft, which retries a change. If nothing is left to do, it gains an empty task, because
// only a change ends the failure.
func (d *Draft) OrEmptyRetry(change *model.Change) Draft {
	retry := *d
	if len(retry.Tasks) == 0 {
		retry.Tasks = EmptyDraft(nothingLeft).Tasks
		retry.describeRetryOf(change)
	}

	return retry
}

const nothingLeft = "Nothing is left to do"

// describeRetryOf names the draft as the next attempt at a change.
func (d *Draft) describeRetryOf(change *model.Change) {
	d.Attempt = max(change.Attempt, 1) + 1
	d.FirstDescription = cmp.Or(change.FirstDescription, change.Description)
	d.Description = d.describeAttempt()
}

// describeAttempt returns the description for the retry of a change, such as "Apply site shop (attempt 3)".
func (d *Draft) describeAttempt() string {
	if d.Attempt == 0 {
		return d.FirstDescription
	}

	return fmt.Sprintf("%s (attempt %d)", d.FirstDescription, d.Attempt)
}

// UnfinishedWithoutFailure returns the IDs of a host's applications that are unfinished although no failed change says
// so, for example because it was dismissed. It renders only those that the host's records name.
func UnfinishedWithoutFailure(r state.Reader, host *model.HostRow) []string {
	applied := appliedRow(r, host.ID)
	behind, isBehind := state.Get[model.NotAppliedRow](r, host.ID)
	if !isBehind || len(applied.Teardowns) > 0 {
		return nil
	}

	view := revision.ViewOf(r, host.ID)
	var appIDs []string
	for _, installed := range InstallationsByPosition(view, host.ID) {
		isDue := slices.ContainsFunc(applied.Due, func(due model.DueTrigger) bool { return due.AppID == installed.AppID })
		if isDue || slices.Contains(behind.Broken, lookup.ApplicationName(view, installed.AppID)) {
			appIDs = append(appIDs, installed.AppID)
		}
	}

	for _, removal := range applied.Removals {
		appIDs = append(appIDs, removal.AppID)
	}

	hasFailure := map[string]bool{}
	for _, f := range HostFailures(r, host.ID) {
		hasFailure[f.AppID] = true
	}

	// No task helps with some differences, such as a conflict between two applications.
	return slices.DeleteFunc(model.Union(appIDs), func(appID string) bool {
		return hasFailure[appID] || len(Finish(view, host, model.FailedWork{AppIDs: []string{appID}}).Tasks) == 0
	})
}
