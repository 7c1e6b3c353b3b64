package plan

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// finishes reports whether a transition with some parts repeats what a failed change has left undone. An edit of the
// application may have corrected a command with once, but it says nothing about an interrupted action.
func (t *Transition) finishes(change *model.Change, parts []part) bool {
	if !change.Canceled && indexOfPart(parts, FailedTask(change).AppID) >= 0 {
		return !slices.ContainsFunc(change.Tasks, isUncertain)
	}

	return slices.Contains(t.Retry, change.ID) && DecisionReason(t.View, change) == ""
}

// withFailedWork adds to parts what failed changes have left undone.
func (t *Transition) withFailedWork(parts []part) []part {
	if len(parts) == 0 && len(t.Retry) == 0 {
		return nil
	}

	planned := slices.Clone(parts)
	for _, change := range FailedChanges(t.View, t.Host.ID) {
		if !t.finishes(change, parts) {
			continue
		}

		rest := Retry(t.View, t.Host, change, true)
		for _, appID := range applicationsOf(rest.Tasks) {
			// An uninstallation cleans up after failed tasks by itself.
			if !slices.Contains(t.Removed(), appID) {
				parts = t.addRetry(parts, appID, rest, indexOfPart(planned, appID) >= 0)
			}
		}

		if len(parts) > 0 {
			parts[0].Retries = change.ID
		}
	}

	// The order of the applications may have been corrected since the failure. Uninstallations stay in front.
	position := func(p part) int {
		return slices.IndexFunc(t.To, func(in TargetEntry) bool { return in.AppID == p.appID })
	}
	slices.SortStableFunc(parts, func(a, b part) int { return position(a) - position(b) })
	return parts
}

// FailedWork plans what the failed changes with some IDs have left undone. It omits the ones that no longer count.
func FailedWork(view revision.View, host *model.HostRow, changeIDs []string) Draft {
	target, _ := TargetOf(view, host.ID) // without one, the applications keep the order of their changes
	t := Transition{View: view, Host: host, From: target, To: target, Retry: changeIDs}
	return t.Diff()
}

// FailedTask returns the task that has caused the failure of a change, which must have its tasks.
func FailedTask(change *model.Change) *model.Task {
	return &change.Tasks[model.FirstTask(change.Tasks, model.TaskError)]
}

// DecisionReason says why only a user may retry a failed change, which must have its tasks, or returns "".
func DecisionReason(r state.Reader, change *model.Change) string {
	host, _ := state.Get[model.HostRow](r, change.HostID) // its changes are deleted with it
	retry := "muster rollout retry --host " + model.ShellWord(lookup.HostPath(r, host))
	ro, hasRollout := state.Get[model.RolloutRow](r, change.Rollout)
	switch failed := FailedTask(change); {
	case slices.ContainsFunc(change.Tasks, isUncertain):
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

// addRetry adds the tasks of one application from the retry of a failed change. If the application is planned anyway,
// its part applies the failed resources, and only gains the handlers that failed.
func (t *Transition) addRetry(parts []part, appID string, rest Draft, isPlanned bool) []part {
	rest.Retries = ""
	i := indexOfPart(parts, appID)
	if i < 0 {
		i = len(parts)
		parts = append(parts, part{appID: appID})
	}

	// A part that is not planned has the tasks of an older failed change. They go last, because the newer change may
	// install what they need.
	var older Draft
	if !isPlanned {
		older = parts[i].Draft
		parts[i].Draft = Draft{
			Description:      rest.Description,
			Attempt:          rest.Attempt,
			FirstDescription: rest.FirstDescription,
		}
	}

	planned := len(parts[i].Tasks)
	done := doneKeys(parts[i].Tasks)
	parts[i].append(rest, func(task *model.Task) bool {
		if task.AppID != appID || done[doneKey(task)] {
			return false
		}

		if task.Verb != verbAct {
			return !isPlanned || task.Once
		}

		return (!isPlanned || !task.IfNotified) && t.hasAction(task)
	})

	parts[i].advanceRetried(planned, rest)
	done = doneKeys(parts[i].Tasks)
	isNew := func(num int) bool { return !done[doneKey(&older.Tasks[num])] }
	notified := notificationsOf(slices.DeleteFunc(slices.Clone(older.Tasks), func(task model.Task) bool {
		return done[doneKey(&task)]
	}))

	// A handler or service that the newer change has too must still follow the older files.
	parts[i].append(older, func(task *model.Task) bool {
		return !done[doneKey(task)] || notified[task.Handles] || slices.ContainsFunc(task.Restart, isNew)
	})

	return slices.DeleteFunc(parts, func(p part) bool { return len(p.Tasks) == 0 })
}

// doneKeys returns the set of the doneKey of each task.
func doneKeys(tasks []model.Task) map[string]bool {
	keys := map[string]bool{}
	for i := range tasks {
		keys[doneKey(&tasks[i])] = true
	}

	return keys
}

// hasAction reports whether the action of a failed task still makes sense in the later view.
func (t *Transition) hasAction(task *model.Task) bool {
	installed, ok := state.Find[model.InstallationRow](t.View, model.InstallationOf(t.View.HostID(), task.AppID))
	if !ok {
		return true // it belongs to an uninstallation that has yet to succeed
	}

	app, ok := ApplicationOn(t.View, installed)
	if !ok {
		return true
	}

	if task.Type == model.TypeServices {
		service := app.Document.Service(task.Origin.Name)
		return service != nil && mayRun(ServiceOn(installed, service))
	}

	return slices.ContainsFunc(app.Document.Handlers, func(handler model.Handler) bool {
		return slices.ContainsFunc(handler.Do, func(do model.Action) bool {
			kind, name, _ := do.Target()
			if kind == "resource" {
				name = strings.TrimPrefix(name, task.Origin.Type+"/")
			}

			return do.Action == "execute" && name == task.Origin.Name
		})
	})
}

func indexOfPart(parts []part, appID string) int {
	return slices.IndexFunc(parts, func(p part) bool { return p.appID == appID })
}

// applicationsOf returns the IDs of the applications that have tasks, in order.
func applicationsOf(tasks []model.Task) (ids []string) {
	for i := range tasks {
		if id := tasks[i].AppID; id != "" && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}

	return ids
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
