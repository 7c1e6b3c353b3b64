package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// appliedRow returns a host's record of what was applied, which is empty if there is none.
func appliedRow(r state.Reader, hostID string) *model.AppliedRow {
	// Every result writes this row. The ones that matter here also write the host's failed changes, which are tracked.
	if applied, ok := state.Get[model.AppliedRow](revision.Untracked(r), hostID); ok {
		return applied
	}

	return &model.AppliedRow{}
}

// isInstallationDue reports whether an installation has not succeeded, and no open change is going to finish it.
func isInstallationDue(r state.Reader, hostID, appID string) bool {
	installs := func(change *model.Change) bool { return slices.Contains(change.Installs, appID) }
	return slices.Contains(appliedRow(r, hostID).Unfinished, appID) &&
		!slices.ContainsFunc(state.List[model.Change](revision.Untracked(r), model.OpenChangesOf(hostID)), installs)
}

func isOnlyInstallHandler(app *model.ApplicationRow, handler *model.Handler) bool {
	isOther := func(h model.Handler) bool { return h.Triggers("_install") && h.Name != handler.Name }
	return handler.Triggers("_install") && !slices.ContainsFunc(app.Document.Handlers, isOther)
}

// dueTriggers returns the due triggers of the current application, except for those that an open change handles.
func (p *planner) dueTriggers() []model.DueTrigger {
	return slices.DeleteFunc(slices.Clone(appliedRow(p.r, p.host.ID).Due), func(trigger model.DueTrigger) bool {
		handles := func(task model.Task) bool { return isCausedBy(&task, trigger) }
		isUnderWay := func(change *model.Change) bool {
			return change.OrderNum > trigger.Change && slices.ContainsFunc(lookup.WithTasks(p.r, change).Tasks, handles)
		}

		return trigger.AppID != p.app.ID ||
			slices.ContainsFunc(state.List[model.Change](p.r, model.OpenChangesOf(p.host.ID)), isUnderWay)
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
		} else if !due.Canceled || appliesAll || p.appliesReaderOf(due.Name) {
			triggers = append(triggers, due)
		}
	}

	if isInstallationDue(p.r, p.host.ID, p.app.ID) {
		p.draft.Installs = model.Union(p.draft.Installs, []string{p.app.ID})
		p.handle(installation)
	}

	p.handle(triggers...)
}

// appliesReaderOf reports whether the draft applies a resource of the current application that may read a key.
func (p *planner) appliesReaderOf(key string) bool {
	return slices.ContainsFunc(p.app.Document.Resources(), func(res model.Resource) bool {
		task := p.task(res.Ref(), VerbApply, "")
		_, isPlanned := p.done[doneKey(&task)]
		return isPlanned && p.uses(res).Reads(key)
	})
}

// withDueHandlers adds a part for each other application that has due handlers. Their failed change may be deleted.
func (t *Transition) withDueHandlers(parts []part) []part {
	for _, due := range appliedRow(t.View, t.Host.ID).Due {
		in, _ := t.To.find(due.AppID)
		if due.Canceled || in.hasFailed() || indexOfPart(parts, due.AppID) >= 0 {
			continue
		}

		// Nothing says any longer which resources that change has left unfinished.
		step := t.step(in)
		step.options.Force = true
		parts = append(parts, part{due.AppID, step.draft()})
	}

	return parts
}

// retriedTriggers returns the triggers that a task still handles in a retry of the change old. The retry doesn't
// deliver the value of a later change that was canceled.
func retriedTriggers(r state.Reader, old *model.Change, task *model.Task) []string {
	return slices.DeleteFunc(slices.Clone(task.Triggers), func(name string) bool {
		return slices.ContainsFunc(appliedRow(r, old.HostID).Due, func(due model.DueTrigger) bool {
			return due.AppID == task.AppID && due.Name == name && due.Canceled && due.Change > old.OrderNum
		})
	})
}

// DueAfter returns a host's due triggers after a change has ended, or was deleted before it was sent. It doesn't modify
// due. The result may have triggers with nothing left to do: see StillDue.
func DueAfter(due []model.DueTrigger, change *model.Change) []model.DueTrigger {
	if len(due) == 0 && change.Done && !change.Failed() {
		return nil
	}

	actions := neededActions(change)
	due = slices.Clone(due)
	for _, task := range actions {
		for _, name := range task.Triggers {
			isSame := func(other model.DueTrigger) bool { return other.AppID == task.AppID && other.Name == name }
			if task.Status != model.TaskOK && name != "_uninstall" && !slices.ContainsFunc(due, isSame) {
				due = append(due, model.DueTrigger{AppID: task.AppID, Name: name})
			}
		}
	}

	for i := range due {
		for _, task := range actions {
			// A running change can end after a later one was deleted, and has then handled an older value.
			if isCausedBy(&task, due[i]) && change.OrderNum >= due[i].Change {
				due[i].Change = change.OrderNum
				recordAction(&due[i], &task)
				due[i].Canceled = (change.Canceled || !change.Done) && !model.IsAddress(due[i].Name)
			}
		}
	}

	// Only a user can decide whether an interrupted action must run again, and then retries its change.
	return slices.DeleteFunc(due, func(trigger model.DueTrigger) bool {
		return slices.ContainsFunc(actions, func(task model.Task) bool {
			return task.Interrupted && isCausedBy(&task, trigger)
		})
	})
}

// neededActions returns the actions of the handlers in a change, except for those whose notification never came.
func neededActions(change *model.Change) []model.Task {
	notified := notificationsOf(slices.DeleteFunc(slices.Clone(change.Tasks), func(task model.Task) bool {
		return !task.Changed || task.Undone
	}))

	return slices.DeleteFunc(slices.Clone(change.Tasks), func(task model.Task) bool {
		// A service that is stopped handles its notification without a change.
		isHandled := task.Status == model.TaskOK && (task.Changed || task.Type == model.TypeServices)
		isNeeded := !task.IfNotified || notified[task.Handles] || task.Attempted() || isHandled
		return len(task.Triggers) == 0 || !isNeeded
	})
}

// recordAction updates trigger.Done with the result of a task. An action that was done may fail for a later value.
func recordAction(trigger *model.DueTrigger, task *model.Task) {
	action := targetOf(task).String()
	trigger.Done = slices.DeleteFunc(slices.Clone(trigger.Done), func(done string) bool { return done == action })
	if task.Status == model.TaskOK {
		trigger.Done = append(trigger.Done, action)
	}
}

// StillDue returns the triggers in applied.Due for which the host's applications have an action left.
func StillDue(latest state.Reader, applied *model.AppliedRow) []model.DueTrigger {
	view := revision.ViewOf(latest, applied.HostID)
	return slices.DeleteFunc(slices.Clone(applied.Due), func(trigger model.DueTrigger) bool {
		installed, ok := state.Find[model.ContextRow](view, model.ContextOf(applied.HostID, trigger.AppID))
		if !ok {
			return true
		}

		if trigger.Name == "_install" {
			return !slices.Contains(applied.Unfinished, trigger.AppID)
		}

		p := newPlanner(view, installed)
		if p == nil || p.failed != nil {
			return p == nil
		}

		p.handle(trigger)
		return !slices.ContainsFunc(p.draft.Tasks, func(task model.Task) bool { return task.Verb == verbAct })
	})
}
