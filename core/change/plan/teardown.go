package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Teardown plans to uninstall all applications of a host, the last one first, although its view still has them. It also
// releases what is left of applications that the host had before. If an earlier teardown has failed, the draft has only
// the remaining work.
func Teardown(view revision.View) Draft {
	installations := InstallationsByPosition(view, view.HostID())
	absent := &state.RowSet{}
	for _, installed := range installations {
		absent.PutAbsent(state.NameOf(installed))
	}

	// Planning toward a view without applications keeps them from handing shared resources over to each other.
	empty := view.Earlier(absent)
	progress := teardownProgressOf(view)
	draft := Draft{Description: "Uninstall all applications"}
	host, ok := state.Get[model.HostRow](view, view.HostID())
	if !ok {
		return draft
	}

	var ends []int // of each application's tasks
	earlier := Transition{View: view, Host: host}
	for _, removal := range DueRemovals(view, host.ID) {
		draft.append(earlier.finishRemoval(removal.AppID), func(*model.Task) bool { return true })
		ends = append(ends, len(draft.Tasks))
	}

	for _, installed := range slices.Backward(installations) {
		if p := newPlanner(view, installed); p != nil {
			p.next = empty
			progress.addApplication(&draft, p)
			ends = append(ends, len(draft.Tasks))
		}
	}

	draft.postponePackages(ends)

	p := &planner{r: view, next: empty, host: host, done: map[string]int{}, draft: Draft{Contents: map[int][]byte{}}}
	p.removeLeftovers(ReleaseStrays)

	planned := map[resourceKey]bool{}
	for i := range draft.Tasks {
		planned[keyOfTask(&draft.Tasks[i])] = true
	}

	draft.append(p.draft, func(task *model.Task) bool { return !planned[keyOfTask(task)] })
	return draft
}

// teardownProgress is what earlier teardowns have done on a machine.
type teardownProgress struct {
	started  map[string]bool             // IDs of the applications of which they have released something
	applied  map[resourceKey]*model.Task // the resources that the machine still has
	cleanups map[cleanup]bool            // the scripts of _uninstall that have succeeded
}

// cleanup identifies an action of an application's _uninstall handlers.
type cleanup struct{ appID, action string }

func cleanupOf(task *model.Task) cleanup { return cleanup{task.AppID, targetOf(task).String()} }

func teardownProgressOf(view revision.View) teardownProgress {
	progress := teardownProgress{started: map[string]bool{}, cleanups: map[cleanup]bool{}}
	applied, ok := state.Get[model.AppliedRow](view, view.HostID())
	if !ok {
		return progress
	}

	progress.applied = lastTasks(view, applied)
	for _, num := range applied.Teardowns {
		change, ok := state.Find[model.Change](view, model.ChangeNumbered(view.HostID(), num))
		if !ok {
			continue
		}

		for _, task := range lookup.WithTasks(view, change).Tasks {
			if task.Verb == VerbRelease && task.Status() == model.TaskOK {
				progress.started[task.AppID] = true
			}

			if hasCleanedUp(&task) {
				progress.cleanups[cleanupOf(&task)] = true
			}
		}
	}

	return progress
}

// addApplication adds the tasks that uninstall the current application of p to a draft.
func (t teardownProgress) addApplication(draft *Draft, p *planner) {
	if p.failed != nil {
		p.fallBackTo(lastWorking(p.r, p.installation))
	}

	if !t.started[p.installation.AppID] {
		isLeft := func(task *model.Task) bool { return !isUninstallAction(task) || !t.cleanups[cleanupOf(task)] }
		draft.append(p.uninstall(model.Removal{}), isLeft)
		return
	}

	// The _uninstall handlers go first, so they have succeeded. They may need files that are gone by now.
	rest := p.uninstall(model.Removal{SkipHandlers: true})

	// The machine can't run a command that it has released.
	isDone := func(task *model.Task) bool {
		return (task.Verb == VerbRelease || task.IfNotified) && t.applied[keyOfTask(task)] == nil
	}
	if slices.ContainsFunc(rest.Tasks, func(task model.Task) bool { return task.Verb == VerbRelease && !isDone(&task) }) {
		draft.append(rest, func(task *model.Task) bool { return !isDone(task) })
	}
}
