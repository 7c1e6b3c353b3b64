package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// failure is the last unresolved failure of one action on one resource.
type failure struct {
	Num     int // of its change
	Change  string
	exec    string // path of the file to run; "": another action
	appID   string // of the application that could not be expanded; "": another task
	handles string // the notification that stays due, or ""
	// Action describes the task if it is an action, such as a restart, of a change that began on the machine. Otherwise it
	// is nil.
	Action *Unapplied
}

// Subject returns the resource of a task, and the part of it that the task concerns: "" for applying the resource, or
// an action.
func Subject(t *model.Task) (thing, part string) {
	if t.Verb == verbAct {
		part = t.Action
	}

	return t.Collection + "\x00" + t.Resource, part
}

// Failures returns the unresolved failures of a host's machine by subject. A failure is resolved by a later task that
// did the same, by one that applied the resource, or by a retry of the change. It does not count any more if it
// concerns the execution of a file that no application declares, an expansion that now succeeds, or an earlier machine
// of the host.
func Failures(r state.Reader, i *model.InstanceRow) map[[2]string]failure {
	left := map[[2]string]failure{}
	first := -1
	for _, c := range state.List[model.Change](r, model.FailedChangesOf(i.HostID)) {
		if c.Created.Before(i.Created) {
			continue
		}

		c = lookup.WithTasks(r, c)
		began := slices.ContainsFunc(c.Tasks, func(t model.Task) bool { return t.Status == model.TaskOK || t.Attempted() })
		for k := range c.Tasks {
			t := &c.Tasks[k]
			what, part := Subject(t)
			if t.Status != model.TaskError || t.Resolved || left[[2]string{what, part}].Num > c.OrderNum {
				continue
			}

			f := failure{Num: c.OrderNum, Change: c.ID, handles: t.Handles}
			if t.Collection == collectionExecutables {
				f.exec = t.Resource
			}

			if t.Collection == collectionApplications {
				f.appID = t.AppID
			}

			if part != "" && began {
				why := fmt.Sprintf("its %s in change %d did not succeed", strings.TrimPrefix(part, ifRunning), c.OrderNum)
				f.Action = &Unapplied{Origin: t.Origin, Title: title(t.Collection, t.Resource), Why: why, Secret: c.Secrets}
			}

			left[[2]string{what, part}] = f
			if first < 0 || c.OrderNum < first {
				first = c.OrderNum
			}
		}
	}

	if len(left) == 0 {
		return nil
	}

	deleteUndeclared(r, i.HostID, left)
	maps.DeleteFunc(left, func(_ [2]string, f failure) bool {
		return f.appID != "" && expansionError(r, i.HostID, f.appID) == nil
	})
	counter, ok := state.Get[model.ChangeCounter](r, i.HostID)
	for n := first + 1; ok && n < counter.Next && len(left) > 0; n++ { // failures are usually resolved soon
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(i.HostID, n)); ok && c.Done {
			resolveFailures(left, lookup.WithTasks(r, c))
		}
	}

	return left
}

// resolveFailures removes the failures that a later change has resolved.
func resolveFailures(left map[[2]string]failure, c *model.Change) {
	if c.Retries != "" {
		maps.DeleteFunc(left, func(_ [2]string, f failure) bool { return f.Change == c.Retries })
	}

	done := map[[2]string]bool{}
	for k := range c.Tasks {
		if t := &c.Tasks[k]; t.Status == model.TaskOK {
			what, part := Subject(t)
			done[[2]string{what, part}] = true
		}
	}

	maps.DeleteFunc(left, func(key [2]string, f failure) bool {
		return f.Num < c.OrderNum && (done[key] || done[[2]string{key[0], ""}])
	})
}

// deleteUndeclared removes failed executions of files that no application of the host declares.
func deleteUndeclared(r state.Reader, hostID string, left map[[2]string]failure) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(left)), func(f failure) bool { return f.exec != "" }) {
		return
	}

	declared := map[string]bool{}
	for _, ctx := range state.List[model.ContextRow](r, model.ContextsOf(hostID)) {
		if app, ok := ApplicationOn(r, ctx); ok {
			for _, f := range app.Document.AllFiles() {
				declared[f.Path] = true
			}
		}
	}

	maps.DeleteFunc(left, func(_ [2]string, f failure) bool { return f.exec != "" && !declared[f.exec] })
}
