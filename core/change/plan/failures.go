package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// failure is the last unresolved failure of one action on one resource.
type failure struct {
	Num         int // number of its change
	Change      string
	AppID       string      // id of the application that its task belongs to
	runs        resourceKey // the file or command that a handler runs in the task, if any
	isExpansion bool        // the application could not be rendered
	mustRun     bool        // it is a handler's run of a command, which applying the command doesn't make up for
	isUncertain bool        // it is an interrupted run of a command, which a new version doesn't resolve
	isRemoval   bool        // its change was to uninstall the application
	isTeardown  bool
	handles     string // the notification that stays due, or ""
	// Action describes the task if it is an action, such as a restart, of a change that began on the machine. Otherwise it
	// is nil.
	Action *Unapplied
}

// Subject identifies what a task is about, so that a later task can be matched with an earlier one that has failed.
type Subject struct {
	Type, Resource string
	Action         string // such as "restart", or "" if the task applies or releases the resource
}

// SubjectOf returns the subject of a task.
func SubjectOf(t *model.Task) Subject {
	subject := Subject{Type: t.Type, Resource: t.Resource}
	if t.Verb == verbAct {
		subject.Action = t.Action
	}

	return subject
}

// FailureSet has the last unresolved failure of each subject.
type FailureSet map[Subject]failure

// Of returns the failure with the same subject as a task, or the zero value.
func (s FailureSet) Of(t *model.Task) failure { return s[SubjectOf(t)] }

// Has reports whether there is a failure with the same subject as a task.
func (s FailureSet) Has(t *model.Task) bool {
	_, ok := s[SubjectOf(t)]
	return ok
}

// Failures returns the unresolved task failures of a machine.
//
// A failure is resolved by a later successful task that does the same thing or applies the resource, by a retry of its
// change, and by uninstalling its application. It also stops counting if it concerns running a file or command that is
// gone, or an expansion that now succeeds. Applying a command doesn't run it, so that doesn't resolve a handler's
// unconditional run.
func Failures(r state.Reader, i *model.MachineRow) FailureSet {
	left, oldest := recordedFailures(r, i)
	if len(left) == 0 {
		return nil
	}

	view := revision.ViewOf(r, i.HostID)
	deleteUndeclared(view, i.HostID, left)
	isInstalled := func(f failure) bool {
		return state.Any[model.InstallationRow](view, model.InstallationOf(i.HostID, f.AppID))
	}
	maps.DeleteFunc(left, func(key Subject, f failure) bool {
		switch {
		case f.isRemoval && key.Action != "": // it is due only while the application is absent
			return isInstalled(f)
		case f.isUncertain:
			return !isInstalled(f)
		}

		return f.isExpansion && expansionError(view, i.HostID, f.AppID) == nil
	})

	counter, ok := state.Get[model.ChangeCounter](r, i.HostID)
	if !ok {
		return left
	}

	// Failures are usually resolved soon, so going forward from the oldest reads few changes.
	for n := oldest + 1; n < counter.Next && len(left) > 0; n++ {
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(i.HostID, n)); ok && c.Done {
			resolveFailures(left, lookup.WithTasks(r, c))
		}
	}

	return left
}

// HostFailures returns the Failures of a host's machine, or nil if the host has no machine.
func HostFailures(r state.Reader, hostID string) FailureSet {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return nil
	}

	return Failures(r, machine)
}

// FailedChangeIDs returns the set of the IDs of a host's changes that have HostFailures.
func FailedChangeIDs(r state.Reader, hostID string) map[string]bool {
	ids := map[string]bool{}
	for _, f := range HostFailures(r, hostID) {
		ids[f.Change] = true
	}

	return ids
}

// recordedFailures returns the latest failure of each subject (a resource and an action on it) in a machine's failed
// changes, without looking at what happened afterwards. oldest is the number of a change at or before all of these
// failures, or -1 if there are none.
func recordedFailures(r state.Reader, machine *model.MachineRow) (failures FailureSet, oldest int) {
	failures = FailureSet{}
	oldest = -1
	for _, change := range state.List[model.Change](r, model.FailedChangesOf(machine.HostID)) {
		if change.Created.Before(machine.Created) { // it ran on an earlier machine of the host
			continue
		}

		change = lookup.WithTasks(r, change)
		started := slices.ContainsFunc(change.Tasks, func(task model.Task) bool {
			return task.Status() == model.TaskOK || task.Attempted()
		})
		for k := range change.Tasks {
			task := &change.Tasks[k]
			key := SubjectOf(task)
			if task.Status() != model.TaskError || task.Resolved || failures[key].Num > change.OrderNum {
				continue
			}

			failures[key] = newFailure(change, task, key.Action, started)
			if oldest < 0 || change.OrderNum < oldest {
				oldest = change.OrderNum
			}
		}
	}

	return failures, oldest
}

// newFailure describes the failed task t of change c. started says whether the agent ran any task of the change.
func newFailure(c *model.Change, t *model.Task, action string, started bool) failure {
	f := failure{Num: c.OrderNum, Change: c.ID, AppID: t.AppID, handles: t.Handles}
	f.isRemoval = c.Removes(t.AppID)
	f.isTeardown = c.Teardown
	switch t.Type {
	case typeExecutables:
		f.runs = resourceKey{model.TypeFiles, t.Resource}
	case resourcetype.Commands:
		f.mustRun = action != "" && !t.IfNotified && !t.Once
		f.isUncertain = isUncertain(*t) && !t.Once
		if action != "" && !t.Once && !f.isUncertain {
			f.runs = keyOfTask(t)
		}
	case typeApplications:
		f.isExpansion = true
	}

	if action != "" && started {
		why := fmt.Sprintf("its %s in change %d did not succeed", strings.TrimPrefix(action, ifRunning), c.OrderNum)
		f.Action = &Unapplied{Origin: t.Origin, Title: ResourceTitle(t.Type, t.Resource), Why: why, Secret: c.Secrets}
	}

	return f
}

// resolveFailures removes the failures that a later change has resolved.
func resolveFailures(left FailureSet, c *model.Change) {
	isRemoved := map[string]bool{}
	for _, removal := range c.Removals {
		isRemoved[removal.AppID] = hasRemoved(c, removal.AppID)
	}

	maps.DeleteFunc(left, func(_ Subject, f failure) bool {
		return slices.Contains(c.Retries, f.Change) || (f.Num < c.OrderNum && isRemoved[f.AppID])
	})

	done := map[Subject]string{} // the verb of each task that has succeeded, by its subject
	for k := range c.Tasks {
		if t := &c.Tasks[k]; t.Status() == model.TaskOK {
			done[SubjectOf(t)] = t.Verb
		}
	}

	maps.DeleteFunc(left, func(key Subject, f failure) bool {
		_, isRepeated := done[key]
		verb, isReplaced := done[Subject{Type: key.Type, Resource: key.Resource}]
		isNeedless := isReplaced && !f.isUncertain && (!f.mustRun || verb == VerbRelease)
		return f.Num < c.OrderNum && (isRepeated || isNeedless)
	})
}

// deleteUndeclared removes the failed runs of files and commands that no application of the host declares, because
// nothing could resolve them. The failure of a command counts until the machine has released it.
func deleteUndeclared(r revision.View, hostID string, left FailureSet) {
	applied := sync.OnceValue(func() map[resourceKey]*model.Task { return appliedTo(r, hostID) })
	declared := sync.OnceValue(func() map[resourceKey]bool {
		var docs []*model.Application
		for _, installation := range state.List[model.InstallationRow](r, model.InstallationsOf(hostID)) {
			if app, ok := ApplicationOn(r, installation); ok {
				docs = append(docs, &app.Document)
			}
		}

		return declaredKeys(docs...)
	})

	maps.DeleteFunc(left, func(_ Subject, f failure) bool {
		isOnMachine := f.runs.resourceType == resourcetype.Commands && applied()[f.runs] != nil
		return f.runs != resourceKey{} && !isOnMachine && !declared()[f.runs]
	})
}
