package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Action is a change with particular tasks that a person has asked for, such as a restart or a patch. The desired state
// doesn't say what those are, so an Action is the only thing whose tasks are ever copied. One that applies resources
// again, as the repair of drift does, only keeps which resources those are.
type Action struct{ change *model.Change }

// ActionOf returns a change, which must have its tasks, as an Action. It returns false for any other kind of change.
func ActionOf(change *model.Change) (Action, bool) {
	if change.Kind != model.ChangeAction {
		return Action{}, false
	}

	return Action{change}, true
}

// Retry repeats the unsuccessful tasks of the action, except the interrupted one if skipInterrupted is set.
func (a Action) Retry(view revision.View, host *model.HostRow, skipInterrupted bool) Draft {
	failures := HostFailures(view, host.ID)
	draft := a.repeat(view, host, func(task *model.Task) bool {
		isHandled := len(task.Triggers) > 0 && !failures.Has(task)
		return task.Status() != model.TaskOK && !isHandled && !a.isOverruled(view, task)
	})
	if skipInterrupted {
		draft = draft.without(slicesx.Filter(a.change.Tasks, func(task model.Task) bool { return task.IsInterrupted() }))
	}

	draft.Retries = []string{a.change.ID}
	draft.describeRetryOf(a.change)
	return draft
}

// isOverruled reports whether a task is about a service to which the desired state has given another state since.
func (a Action) isOverruled(view revision.View, task *model.Task) bool {
	if task.Type != model.TypeServices || (task.Verb == verbAct && !isStopped(view, task)) {
		return false
	}

	overrules := func(later model.Task) bool {
		return later.ManagesResource() && keyOfTask(&later) == keyOfTask(task) && string(later.Want) != string(task.Want)
	}
	return slices.ContainsFunc(state.List[model.Change](view, model.ChangesOf(view.HostID())), func(c *model.Change) bool {
		return c.OrderNum > a.change.OrderNum && slices.ContainsFunc(lookup.WithTasks(view, c).Tasks, overrules)
	})
}

// isStopped reports whether a task is about a service that a view declares as stopped.
func isStopped(view revision.View, task *model.Task) bool {
	p := plannerOf(view, task.AppID)
	if p == nil {
		return false
	}

	service := p.app.Document.Service(task.Origin.Name)
	return service != nil && !mayRun(ServiceOn(p.installation, service))
}

// repeat plans the selected tasks of the action again. It omits those whose resources the view doesn't declare.
func (a Action) repeat(view revision.View, host *model.HostRow, isSelected func(*model.Task) bool) Draft {
	p := newHostPlanner(view, host)
	p.draft.Kind = model.ChangeAction
	for i := range a.change.Tasks {
		task := &a.change.Tasks[i]
		switch {
		case !isSelected(task):
		case task.AppID == "":
			p.add(task.Planned())
		case p.selectApplication(task.AppID):
			p.repeat(task.Planned())
		}
	}

	p.draft.Installs = slicesx.Filter(a.change.Installs, func(appID string) bool {
		return slices.Contains(appliedRow(view, host.ID).Unfinished, appID)
	})
	p.addReactions()
	return p.draft
}

// selectApplication makes an application the current one. It returns false if the host doesn't have it.
func (p *planner) selectApplication(appID string) bool {
	if p.installation != nil && p.installation.AppID == appID {
		return true
	}

	installed, ok := state.Find[model.InstallationRow](p.r, model.InstallationOf(p.host.ID, appID))
	return ok && p.setInstallation(installed)
}

// repeat adds a task of an action, for the version of its resource that the current application declares now.
func (p *planner) repeat(task model.Task) {
	res := p.app.Document.Resource(task.Origin.Type, task.Origin.Name)
	switch {
	case p.failed != nil:
		p.act(p.failureTask(p.failed))
	case res == nil, task.IfNotified && !p.stillReactsWith(&task, res):
	case task.Verb == verbAct && !task.Once:
		p.act(p.withCurrentScript(task, res))
	case task.Watch != nil: // a person has chosen the version of a package, or the state of a service
		p.add(task)
	default:
		num := p.plan(res).OrderNum
		fresh := &p.draft.Tasks[num]
		fresh.Notifies = model.Union(fresh.Notifies, task.Notifies)
	}
}

// stillReactsWith reports whether the current application still runs a conditional task when a resource changes.
func (p *planner) stillReactsWith(task *model.Task, res model.Resource) bool {
	service, isService := res.(*model.Service)
	switch {
	case isService && !mayRun(ServiceOn(p.installation, service)):
		return false
	case isService && task.Action == ifRunning+"restart" && p.followsFiles(service): // see addRestarts
		return true
	}

	return slices.ContainsFunc(p.reactions().All, func(reaction Reaction) bool {
		return targetOf(task) == handlerTarget{reaction.do.Action, reaction.do.Resource}
	})
}

// withCurrentScript makes a task that runs a command or a file refer to the version res.
func (p *planner) withCurrentScript(task model.Task, res model.Resource) model.Task {
	task.Resource = res.Ref().Key
	if file, ok := res.(*model.File); ok {
		task.Args = p.execute(file).Args
		task.Fail = ""
	}

	return task
}

// refresh plans an unsent action again after the host's view has moved from was to is. A task that deliberately differs
// from the desired state, such as stopping a service, stays as it is.
func (a Action) refresh(was, is revision.View, host *model.HostRow) Draft {
	draft := a.repeat(is, host, func(task *model.Task) bool {
		isRestart := task.Type == model.TypeServices && task.Verb == verbAct
		return !isRestart || isStopped(was, task) || !isStopped(is, task)
	})
	draft.Retries = a.change.Retries
	for i := range draft.Tasks {
		task := &draft.Tasks[i]
		if task.Verb != VerbApply || task.Content != "" {
			continue
		}

		want := DeclaredTask(is, task).Want
		if want != nil && string(DeclaredTask(was, task).Want) == string(task.Want) {
			task.Want = want
			task.Watch = nil
		}
	}

	return draft
}

// Refresh plans a change that waits behind a configuration change again, after the host's view has moved from was to
// is. The change must have its tasks, and must not be stored meanwhile, or its work would seem to be under way. The
// draft for a teardown is empty, because only a retirement may plan one.
func Refresh(was, is revision.View, change *model.Change) (draft Draft) {
	host, _ := state.Get[model.HostRow](is, is.HostID())
	switch action, isAction := ActionOf(change); {
	case isAction:
		draft = action.refresh(was, is, host)
	case change.Kind == model.ChangeReapply:
		draft = Reapply(is, host.ID, strayPolicyOf(is, change))
	case change.Switch == model.ModeManaged:
		draft = Manage(is)
	case change.Switch == model.ModeObserved:
		draft = Observe()
	case change.IsUnsentRetry():
		draft = Finish(is, host, change.Finishes)
	}

	draft.Description = change.Description
	draft.Attempt = change.Attempt
	draft.FirstDescription = change.FirstDescription
	return draft
}
