package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// appliedRow returns a host's record of what was applied, which is empty if there is none.
func appliedRow(r state.Reader, hostID string) *model.AppliedRow {
	// Every result writes this row. The ones that matter here also write the host's failed changes, which are tracked.
	if applied, ok := state.Get[model.AppliedRow](revision.Untracked(r), hostID); ok {
		return applied
	}

	return &model.AppliedRow{}
}

// responsibleChanges returns the changes of a host whose handlers no other change may take over: the open ones, and the
// failed ones for which a user must decide whether an action runs again.
func responsibleChanges(r state.Reader, hostID string) []*model.Change {
	uncertain := slicesx.Filter(UnresolvedChanges(r, hostID), hasUncertainAction)
	return append(uncertain, state.List[model.Change](r, model.OpenChangesOf(hostID))...)
}

// hasUncertainAction reports whether a person has yet to decide about an interrupted action of a change.
func hasUncertainAction(change *model.Change) bool {
	return !change.Decided && slices.ContainsFunc(change.Tasks, isUncertain)
}

// isUncertain reports whether nobody knows what the action of a task has done.
func isUncertain(task model.Task) bool {
	return task.IsInterrupted() && task.Verb == verbAct && !task.Resolved
}

// isInstallationDue reports whether an installation has not succeeded, and no change is responsible for finishing it.
func isInstallationDue(r state.Reader, hostID, appID string) bool {
	installs := func(change *model.Change) bool { return slices.Contains(change.Installs, appID) }
	return slices.Contains(appliedRow(r, hostID).Unfinished, appID) &&
		!slices.ContainsFunc(responsibleChanges(revision.Untracked(r), hostID), installs)
}

func isOnlyInstallHandler(app *model.ApplicationRow, handler *model.Handler) bool {
	isOther := func(h model.Handler) bool { return h.Triggers("_install") && h.Name != handler.Name }
	return handler.Triggers("_install") && !slices.ContainsFunc(app.Document.Handlers, isOther)
}

// dueTriggers returns the due triggers of the current application, except for _uninstall and for those that another
// change handles.
func (p *planner) dueTriggers() []model.DueTrigger {
	return slices.DeleteFunc(slices.Clone(appliedRow(p.r, p.host.ID).Due), func(trigger model.DueTrigger) bool {
		handles := func(task model.Task) bool { return isCausedBy(&task, trigger) }
		isUnderWay := func(change *model.Change) bool {
			return change.OrderNum >= trigger.Change && slices.ContainsFunc(lookup.WithTasks(p.r, change).Tasks, handles)
		}

		return trigger.AppID != p.app.ID || trigger.Name == onUninstall ||
			slices.ContainsFunc(responsibleChanges(p.r, p.host.ID), isUnderWay)
	})
}

func isCausedBy(task *model.Task, trigger model.DueTrigger) bool {
	return task.AppID == trigger.AppID && slices.Contains(task.Triggers, trigger.Name)
}

// catchUp adds the current application's handlers for some keys, together with those that are still due. An unfinished
// installation goes first, because the other handlers may rely on it. appliesAll is set if the draft has all resources.
func (p *planner) catchUp(keys []string, appliesAll bool) {
	triggers := newTriggers(keys)
	installation := model.DueTrigger{Name: "_install"}
	for _, due := range p.dueTriggers() {
		if due.Name == installation.Name {
			installation = due
		} else if !due.Undelivered || appliesAll || p.delivers(due) {
			triggers = append(triggers, due)
		}
	}

	if isInstallationDue(p.r, p.host.ID, p.app.ID) {
		p.draft.Installs = model.Union(p.draft.Installs, []string{p.app.ID})
		p.handle(installation)
	}

	p.handle(triggers...)
}

// delivers reports whether the draft brings the machine the value of a trigger. It does if it catches up on the failed
// change, or if it applies a resource that may read the key.
func (p *planner) delivers(due model.DueTrigger) bool {
	isOwn := func(change *model.Change) bool { return change.OrderNum == due.Change }
	if slices.ContainsFunc(p.failedChanges(), isOwn) {
		return true
	}

	return slices.ContainsFunc(p.app.Document.Resources(), func(res model.Resource) bool {
		task := p.task(res.Ref(), VerbApply, "")
		_, isPlanned := p.done[doneKey(&task)]
		return isPlanned && p.uses(res).Reads(due.Name)
	})
}

// leavesNothingUnsent reports whether a draft that finishes the current application leaves the machine with all of its
// values: either the backlog has every resource that differs, or the last comparison has found none that is held back.
func (p *planner) leavesNothingUnsent(unfinished *backlog) bool {
	if p.finishing == nil {
		return false
	}

	behind, isBehind := state.Get[model.NotAppliedRow](p.r, p.host.ID)
	isCompared := isBehind && !appliedRow(p.r, p.host.ID).Compare
	return unfinished.applied != nil || (isCompared && !slices.Contains(behind.Unsent, p.app.Name))
}

// DueAfter returns a host's due triggers after a change has ended, or was deleted before it was sent. It doesn't modify
// due. The result may have triggers with nothing left to do: see StillDue.
func DueAfter(due []model.DueTrigger, change *model.Change) []model.DueTrigger {
	if len(due) == 0 && change.Done && !change.Failed() {
		return nil
	}

	actions := neededActions(change)
	due = slices.Clone(due)
	for _, id := range slices.SortedFunc(maps.Keys(actions), compareTriggers) {
		at := slices.IndexFunc(due, func(other model.DueTrigger) bool { return id == triggerID{other.AppID, other.Name} })
		isUnfinished := slices.ContainsFunc(actions[id], func(task *model.Task) bool { return task.Status() != model.TaskOK })

		// An installation can fail after its handlers have succeeded, and must then not repeat them.
		if at < 0 && (isUnfinished || (id.name == "_install" && change.Failed())) {
			at = len(due)
			due = append(due, model.DueTrigger{AppID: id.appID, Name: id.name})
		}

		// A running change can end after a later one was deleted, and has then handled an older value.
		if at >= 0 && change.OrderNum >= due[at].Change {
			recordActions(&due[at], change, actions[id])
		}
	}

	return due
}

// triggerID identifies a trigger on a host.
type triggerID struct{ appID, name string }

func compareTriggers(a, b triggerID) int { return cmp.Compare(a.appID+a.name, b.appID+b.name) }

// neededActions returns the actions of the handlers in a change by trigger, unless their notification never came.
func neededActions(change *model.Change) map[triggerID][]*model.Task {
	notified := map[string]bool{}
	actions := map[triggerID][]*model.Task{}
	for i := range change.Tasks {
		task := &change.Tasks[i]

		// A service that is stopped handles its notification without a change.
		isHandled := task.Status() == model.TaskOK && (task.Changed || task.Type == model.TypeServices)
		isNeeded := !task.IfNotified || notified[task.Handles] || task.Attempted() || isHandled
		for _, name := range task.Triggers {
			// A teardown keeps track of the applications that the view still has.
			if id := (triggerID{task.AppID, name}); isNeeded && (name != onUninstall || change.Removes(task.AppID)) {
				actions[id] = append(actions[id], task)
			}
		}

		// A handler can occur twice, and its first run then uses up the notification.
		notified[task.Handles] = notified[task.Handles] && task.Status() != model.TaskOK
		for _, key := range task.Notifies {
			notified[key] = notified[key] || (task.Changed && task.Outcome != model.OutcomeUndone)
		}
	}

	return actions
}

// recordActions updates a trigger with the results of its actions in a change. An action that was done may fail for a
// later value.
func recordActions(trigger *model.DueTrigger, change *model.Change, actions []*model.Task) {
	isDone := map[string]bool{}
	for _, action := range trigger.Done {
		isDone[action] = true
	}

	// Only a user can decide whether an interrupted action must run again: see ReopenInterrupted.
	for _, task := range actions {
		isDone[targetOf(task).String()] = task.Status() == model.TaskOK || task.IsInterrupted() || hasCleanedUp(task)
	}

	isMissing := func(task model.Task) bool {
		return task.AppID == trigger.AppID && task.Verb == VerbApply && task.Status() != model.TaskOK
	}

	isCutShort := change.Canceled || !change.Done || slices.ContainsFunc(change.Tasks, isMissing)
	trigger.Undelivered = isCutShort && !model.IsAddress(trigger.Name)
	trigger.Change = change.OrderNum
	trigger.Done = slices.DeleteFunc(slices.Sorted(maps.Keys(isDone)), func(action string) bool { return !isDone[action] })
}

// StillDue returns the triggers in applied.Due for which the host's applications have an action left. An
// application whose removal has failed keeps all of them, because it may yet leave or return. After its return, it
// keeps _uninstall until it is installed again: see hasFailedToUninstall.
func StillDue(latest state.Reader, applied *model.AppliedRow) []model.DueTrigger {
	view := revision.ViewOf(latest, applied.HostID)
	return slices.DeleteFunc(slices.Clone(applied.Due), func(trigger model.DueTrigger) bool {
		if isLeaving := indexOfRemoval(applied.Removals, trigger.AppID) >= 0; isLeaving || trigger.Name == onUninstall {
			return !isLeaving && !slices.Contains(applied.Unfinished, trigger.AppID)
		}

		p := plannerOf(view, trigger.AppID)
		if p != nil && trigger.Name == "_install" {
			return !slices.Contains(applied.Unfinished, trigger.AppID)
		}

		if p == nil || p.failed != nil {
			return p == nil
		}

		return len(p.actionsFor(trigger)) == 0
	})
}

// actionsFor returns the actions that the current application has left for a trigger. It doesn't modify the draft.
func (p *planner) actionsFor(trigger model.DueTrigger) []model.Task {
	scratch := *p
	scratch.draft = Draft{Contents: map[int][]byte{}}
	scratch.done = map[string]int{}
	scratch.handle(trigger)
	return slicesx.Filter(scratch.draft.Tasks, func(task model.Task) bool { return task.Verb == verbAct })
}

// WithUndecided returns applied.Due, and the triggers in earlier that a decision about an interrupted action can make
// due again. Only they say which other actions have succeeded.
func WithUndecided(r state.Reader, applied *model.AppliedRow, earlier []model.DueTrigger) []model.DueTrigger {
	if len(earlier) == len(applied.Due) {
		return earlier
	}

	var uncertain []model.Task
	for _, change := range slicesx.Filter(FailedChanges(r, applied.HostID), hasUncertainAction) {
		uncertain = append(uncertain, slicesx.Filter(change.Tasks, isUncertain)...)
	}

	return slicesx.Filter(earlier, func(trigger model.DueTrigger) bool {
		isSame := func(due model.DueTrigger) bool { return due.AppID == trigger.AppID && due.Name == trigger.Name }
		handles := func(task model.Task) bool { return isCausedBy(&task, trigger) }
		return slices.ContainsFunc(applied.Due, isSame) || slices.ContainsFunc(uncertain, handles)
	})
}
