package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// actionRun is the action that runs a command.
const actionRun = "run"

// WithRun returns tasks with an additional one, which runs the command with once that task number i stores.
func WithRun(tasks []model.Task, i int) []model.Task {
	stored := tasks[i]
	tasks = slices.Insert(slices.Clone(tasks), i+1, model.Task{
		Description: "Run " + stored.Label(),
		Type:        stored.Type,
		Resource:    stored.Resource,
		Verb:        verbAct,
		Action:      actionRun,
		Notifies:    stored.Notifies,
		Origin:      stored.Origin,
		AppID:       stored.AppID,
		Secret:      stored.Secret,
		Once:        true,
	})

	for num := range tasks {
		task := &tasks[num]
		task.OrderNum = num
		task.Restart = slices.Clone(task.Restart)
		for k, cause := range task.Restart {
			// Storing the command changes nothing, so a service that follows it must follow the run.
			if cause >= i {
				task.Restart[k]++
			}
		}
	}

	return tasks
}

// HasFailedRun reports whether tasks[i] stores a command with once, and the next task has failed to run it.
func HasFailedRun(tasks []model.Task, i int) bool {
	if !tasks[i].Once || i+1 == len(tasks) {
		return false
	}

	next := &tasks[i+1]
	return next.Once && next.Verb == verbAct && next.Status() == model.TaskError
}

// HasInstalled reports whether a host's machine has finished installing some applications.
func HasInstalled(view revision.View, appIDs []string) bool {
	hostID := view.HostID()
	machine, ok := state.Get[model.MachineRow](view, hostID)
	if !ok || machine.Provisioning {
		return false
	}

	lacks := func(appID string) bool {
		_, ok := state.Find[model.InstallationRow](view, model.InstallationOf(hostID, appID))
		return !ok
	}

	isWanted := func(appID string) bool { return slices.Contains(appIDs, appID) }
	installs := func(c *model.Change) bool { return slices.ContainsFunc(c.Installs, isWanted) }
	if slices.ContainsFunc(appIDs, lacks) ||
		slices.ContainsFunc(state.List[model.Change](view, model.OpenChangesOf(hostID)), installs) {
		return false
	}

	for _, f := range Failures(view, machine) {
		change, ok := state.Get[model.Change](view, f.Change)
		if ok && isWanted(f.AppID) && slices.Contains(change.Installs, f.AppID) {
			return false
		}
	}

	return true
}

// Reads reports whether an application may read one of some settings. It renders nothing.
func Reads(r state.Reader, appID string, keys []string) bool {
	app, ok := state.Get[model.ApplicationRow](r, appID)
	return ok && readsAny(r, app, keys)
}
