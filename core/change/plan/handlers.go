package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// handlers adds the actions of the handlers for any of the keys, in order. Repeated tasks are added once; a restart or
// reload moves behind a later update.
func (p *planner) handlers(keys ...string) { p.handle(newTriggers(keys)...) }

func newTriggers(names []string) []model.DueTrigger {
	return slicesx.Map(names, func(name string) model.DueTrigger { return model.DueTrigger{Name: name} })
}

// handle is like handlers, but omits the actions that are done for all of their triggers.
func (p *planner) handle(triggers ...model.DueTrigger) {
	for i := range p.app.Document.Handlers {
		handler := &p.app.Document.Handlers[i]
		own := triggersOf(handler, triggers)
		for _, do := range handler.Do {
			if causes := causesOf(do, own); len(causes) > 0 {
				p.action(handler, do, func(task *model.Task) { task.Triggers = causes })
			}
		}
	}
}

// maxTriggers is how many of a handler's triggers each action records, so that a change doesn't grow with the product
// of both counts. Any one of them keeps the action due.
const maxTriggers = 32

// triggersOf returns up to maxTriggers of the triggers that a handler has.
func triggersOf(handler *model.Handler, triggers []model.DueTrigger) (own []model.DueTrigger) {
	for _, trigger := range triggers {
		if len(own) < maxTriggers && handler.Triggers(trigger.Name) {
			own = append(own, trigger)
		}
	}

	return own
}

// causesOf returns the sorted names of the triggers for which an action is not done.
func causesOf(do model.Action, triggers []model.DueTrigger) (names []string) {
	for _, trigger := range triggers {
		if _, isDone := slices.BinarySearch(trigger.Done, handlerTarget{do.Action, do.Resource}.String()); !isDone {
			names = append(names, trigger.Name)
		}
	}

	return model.Union(names)
}

// action adds the tasks for one action of a handler, such as updating a file, running a command or restarting a
// service. Actions other than "update" skip a service that should be stopped, and pass their task to edit before it is
// added. The tasks inherit the handler's "risky" setting, which makes the agent undo a change that cuts the machine
// off.
func (p *planner) action(handler *model.Handler, do model.Action, edit func(*model.Task)) {
	act := func(task model.Task) {
		edit(&task)
		p.act(task)
	}

	kind, name, _ := do.Target()
	file := p.app.Document.File(name)
	service := p.app.Document.Service(name)
	switch {
	case kind == "file" && file != nil && do.Action == "update":
		p.apply(file)
	case kind == "file" && file != nil && do.Action == "execute":
		act(p.execute(file))
	case kind == "file":
		// Validation rejects unknown files, except in an uploaded directory tree, whose content may change later.
		task := p.execute(&model.File{Name: name, Path: "/" + name})
		task.Fail = "a handler names the file " + name +
			", which is not in its tree: upload the tree with this file, or change the handler"
		act(task)
	case kind == "resource" && do.Action == "execute":
		act(p.runCommand(p.app.Document.Entry(name)))
	case kind == "resource":
		p.apply(p.app.Document.Entry(name))
	case kind == "tree":
		for _, r := range p.app.Document.Tree(name).Resources() {
			p.apply(r)
		}
	case kind == "service" && service != nil && do.Action == "update":
		p.apply(service)
	case kind == "service" && service != nil && mayRun(ServiceOn(p.installation, service)):
		act(p.serviceHandler(ServiceOn(p.installation, service), do.Action))
	}

	p.markAction(handler.Risky, do)
}

func (p *planner) execute(f *model.File) model.Task {
	t := p.taskFor(f, verbAct, "Run file "+f.Path)
	t.Type = typeExecutables
	t.Action = "run"
	t.Args = model.ToJSON(map[string]any{"argv": []string{f.Path}})
	return t
}

// runCommand returns the task that runs a command. The agent has its attributes from the task that applied it.
func (p *planner) runCommand(e *model.Entry) model.Task {
	t := p.taskFor(e, verbAct, "Run "+e.Ref().Label())
	t.Action = "run"
	return t
}

// ifRunning begins the actions of services that do nothing if the service is stopped.
const ifRunning = "try-"

// serviceHandler returns the task with which a handler restarts or reloads a service. Unless the service is declared as
// running, the task leaves it stopped.
func (p *planner) serviceHandler(s *model.Service, action string) model.Task {
	t := p.serviceAction(s, action)
	if s.Runs() == nil {
		t.Action = ifRunning + action
		t.Description += " if it runs"
	}

	return t
}

func (p *planner) serviceAction(s *model.Service, action string) model.Task {
	t := p.taskFor(s, verbAct, strings.ToUpper(action[:1])+action[1:]+" service "+s.Name)
	t.Action = action
	return t
}

// act adds a task for an action, unless the draft already has it. In that case the two are merged: the action is
// conditional only if both are. An existing restart or reload moves to the end if a resource is applied after it, so
// that the service sees the update.
func (p *planner) act(t model.Task) {
	// A task handles only the triggers of its own application, even if another one shares its service.
	isForOther := func(old *model.Task) bool { return old.AppID != t.AppID && len(old.Triggers) > 0 && !old.IfNotified }
	before, ok := p.done[doneKey(&t)]
	if !ok || isForOther(&p.draft.Tasks[before]) {
		p.add(t)
		return
	}

	old := &p.draft.Tasks[before]
	t.Handles = cmp.Or(t.Handles, old.Handles)
	if t.IfNotified {
		t.IfNotified = old.IfNotified
		t.Description = old.Description
	}

	t.Triggers = model.Union(t.Triggers, old.Triggers)
	old.Triggers = t.Triggers
	old.Handles = t.Handles
	old.IfNotified = t.IfNotified
	old.Description = t.Description
	updated := slices.ContainsFunc(p.draft.Tasks[before+1:], func(o model.Task) bool { return o.Verb == VerbApply })
	if t.Type == model.TypeServices && updated {
		p.removeTask(before)
		p.add(t)
	}
}

// removeTask removes the task with the number num from the draft, and renumbers the later tasks and every reference to
// them. Nothing may refer to the removed task.
func (p *planner) removeTask(num int) {
	shift := func(n int) int {
		if n > num {
			return n - 1
		}

		return n
	}

	p.draft.Tasks = slices.Delete(p.draft.Tasks, num, num+1)
	contents := map[int][]byte{}
	for n, c := range p.draft.Contents {
		contents[shift(n)] = c
	}

	p.draft.Contents = contents

	// p.done indexes the tasks by number, so it has to be rebuilt.
	clear(p.done)
	for i := range p.draft.Tasks {
		t := &p.draft.Tasks[i]
		t.OrderNum = i
		for j := range t.Restart {
			t.Restart[j] = shift(t.Restart[j])
		}

		p.done[doneKey(t)] = i
	}

	for i := range p.files {
		p.files[i] = shift(p.files[i])
	}
}
