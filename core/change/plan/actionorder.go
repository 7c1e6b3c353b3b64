package plan

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// isAfterServices reports whether a task applies a resource whose place is after the services.
func isAfterServices(t model.Task) bool {
	return t.Verb == VerbApply && (t.Place == model.AfterServices || t.Placed == model.AfterServices)
}

// advanceActions moves the actions that make the current application's new files take effect in front of its resources
// after the services, which expect the services to run with those files.
func (p *planner) advanceActions() {
	first := slices.IndexFunc(p.draft.Tasks, func(t model.Task) bool { return t.AppID == p.app.ID && isAfterServices(t) })
	if first >= 0 {
		p.advance(first, p.findAdvancing(first))
	}
}

// advance moves a set of tasks in front of the task with the number first. An action that one of the overtaken tasks
// may notify also stays where it was, and runs there only if it has been notified again.
func (p *planner) advance(first int, advancing map[int]bool) {
	tasks := p.draft.Tasks
	notifiedEarly := notificationsOf(tasks[:first])
	notifiedLate := notificationsOf(tasks[first:])
	var early, late []int
	for num := first; num < len(tasks); num++ {
		task := &tasks[num]
		staysLate := !advancing[num] || notifiedLate[task.Handles]
		onlyLate := staysLate && task.IfNotified && !notifiedEarly[task.Handles]
		if advancing[num] && !onlyLate {
			early = append(early, num)
		}

		if staysLate {
			late = append(late, num)
		}
	}

	p.draft.reorder(first, slices.Concat(early, late))
	clear(p.done)
	for num := range p.draft.Tasks {
		task := &p.draft.Tasks[num]
		if before, repeats := p.done[doneKey(task)]; repeats && before >= first && task.Handles != "" {
			task.IfNotified = true
		}

		p.done[doneKey(task)] = num
	}
}

// notificationsOf returns the set of notifications that tasks may send.
func notificationsOf(tasks []model.Task) map[string]bool {
	all := map[string]bool{}
	for i := range tasks {
		for _, key := range tasks[i].Notifies {
			all[key] = true
		}
	}

	return all
}

// findAdvancing returns the set of tasks, from the number first on, that should run with the services. These are the
// restarts, the reloads, the commands that resources notify, and whatever precedes one of them in its handler.
func (p *planner) findAdvancing(first int) map[int]bool {
	numbers := map[handlerTarget][]int{}
	for num := first; num < len(p.draft.Tasks); num++ {
		if task := &p.draft.Tasks[num]; task.Verb == verbAct || task.AppID == p.app.ID {
			numbers[targetOf(task)] = append(numbers[targetOf(task)], num)
		}
	}

	advancing := map[int]bool{}
	for i := range p.app.Document.Handlers {
		for _, num := range p.advancingTasks(&p.app.Document.Handlers[i], numbers) {
			advancing[num] = true
		}
	}

	return advancing
}

// advancingTasks is findAdvancing for one handler. numbers has the tasks that may move.
func (p *planner) advancingTasks(handler *model.Handler, numbers map[handlerTarget][]int) []int {
	var tasks []int
	end := 0
	for _, do := range handler.Do {
		nums := numbers[handlerTarget{do.Action, do.Resource}]
		if len(nums) == 0 {
			continue
		}

		// The handler's later actions must keep following this one.
		task := &p.draft.Tasks[nums[0]]
		if p.needsLateResources(handler, do, task) {
			break
		}

		tasks = append(tasks, nums...)
		if task.IfNotified || (task.Verb == verbAct && task.Type == model.TypeServices) {
			end = len(tasks)
		}
	}

	return tasks[:end]
}

// needsLateResources reports whether an action of a handler must follow the resources after the services: its target
// is one of them, or it is a script that completes the installation.
func (p *planner) needsLateResources(handler *model.Handler, do model.Action, task *model.Task) bool {
	if do.Action == "execute" && !task.IfNotified && handler.Triggers("_install") && len(p.draft.Installs) > 0 {
		return true
	}

	return isPlacedAfterServices(p.app.Document.Resource(task.Origin.Type, task.Origin.Name))
}

// isPlacedAfterServices reports whether a file or an entry is applied after the services.
func isPlacedAfterServices(res model.Resource) bool {
	switch target := res.(type) {
	case *model.File:
		return target.Place == model.AfterServices
	case *model.Entry:
		return target.Placed() == model.AfterServices
	}

	return false
}

// handlerTarget is an action of a handler and the address of its target.
type handlerTarget struct{ action, address string }

func (t handlerTarget) String() string { return t.action + " " + t.address }

// targetOf returns the action with which a handler would cause a task. It is zero if there is none.
func targetOf(t *model.Task) handlerTarget {
	action := strings.TrimPrefix(t.Action, ifRunning)
	switch {
	case t.Verb == VerbApply:
		action = "update"
	case t.Verb != verbAct:
		return handlerTarget{}
	case action == actionRun:
		action = "execute"
	}

	if model.IsEntryType(t.Origin.Type) {
		return handlerTarget{action, "resource://" + t.Origin.Type + "/" + t.Origin.Name}
	}

	if tree, inTree := model.TreeOf(t.Origin.Name); inTree && action == "update" {
		return handlerTarget{action, "tree://" + tree}
	}

	return handlerTarget{action, strings.TrimSuffix(t.Origin.Type, "s") + "://" + t.Origin.Name}
}

// reorder replaces the tasks from the number first on with the tasks whose numbers are in order, and renumbers them
// and their contents. A number may appear twice.
func (d *Draft) reorder(first int, order []int) {
	tasks := slices.Clone(d.Tasks[:first])
	contents := map[int][]byte{}
	renumbered := map[int]int{}
	for num := range first {
		renumbered[num] = num
		if content, ok := d.Contents[num]; ok {
			contents[num] = content
		}
	}

	for _, old := range order {
		task := d.Tasks[old]
		task.OrderNum = len(tasks)
		task.Restart = keepRenumbered(task.Restart, renumbered)
		renumbered[old] = task.OrderNum
		tasks = append(tasks, task)
		if content, ok := d.Contents[old]; ok {
			contents[task.OrderNum] = content
		}
	}

	d.Tasks = tasks
	d.Contents = contents
}
