package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// backlog is the work that earlier changes of an application left unfinished on a machine, and that the next change
// must catch up on. The zero value is empty.
type backlog struct {
	// keys has the resources whose tasks failed, were skipped or undone, or have not run yet.
	keys map[resourceKey]bool
	// leftovers are resources that the application no longer declares but that the machine may still have.
	leftovers []model.Resource
	// applied has the last applied task of each resource. It is only set if the unfinished change was canceled or deleted,
	// so that its tasks are not in keys. Everything that differs from applied must then run, so that no resource is
	// released without its successor.
	applied map[resourceKey]*model.Task
}

func (o *backlog) empty() bool { return len(o.keys) == 0 && len(o.leftovers) == 0 && o.applied == nil }

// mayInclude reports whether includes may return true for the task of a resource.
func (o *backlog) mayInclude(ref model.ResourceRef) bool {
	return o.applied != nil || o.keys[resourceKey{ref.Type, ref.Key}]
}

// includes reports whether a task must run even though the edit did not change it. The result does not depend on the
// values of secrets.
func (o *backlog) includes(t *model.Task) bool {
	key := keyOfTask(t)
	return o.keys[key] ||
		(o.applied != nil && (t.Secret || len(t.Restart) > 0 || notAppliedReason(o.applied[key], t) != ""))
}

// findBacklog returns the work that earlier changes of the current application left unfinished on the machine, so that
// the next change can catch up on it. previous is the application's document before the edit, or the current document
// if it was not edited. isLastChange means that no later change could make up for an open change that fails, as when
// the application is uninstalled.
//
// In the common case of a host whose changes all succeed, it needs only two reads.
func (p *planner) findBacklog(previous *model.Application, isLastChange bool) *backlog {
	current := &p.app.Document
	failed := p.failedTasks()

	// A NotAppliedRow records that the machine is known to be behind its desired state. appliedUnknown means that the
	// application's templates failed before the edit, so the previous document does not say what the machine has.
	_, behind := state.Get[model.NotAppliedRow](p.r, p.host.ID)
	behind = behind || p.appliedUnknown
	dropsResources := previous != current && len(declaredKeys(previous, current)) > len(declaredKeys(current))
	mustCatchUp := behind || len(failed) > 0 || isLastChange
	if !mustCatchUp && !dropsResources {
		return &backlog{}
	}

	unfinished := slices.Concat(failed, p.openTasks(mustCatchUp))
	if !behind && len(unfinished) == 0 {
		return &backlog{}
	}

	work := &backlog{keys: map[resourceKey]bool{}}
	for _, task := range unfinished {
		work.keys[keyOfTask(task)] = true
	}

	// undeclared has the tasks for resources that neither document declares. The call also sets work.applied if the
	// machine has an undeclared or failed resource that no unfinished task accounts for, as happens after a change was
	// canceled.
	undeclared := p.compareWithApplied(work, unfinished, declaredKeys(previous, current))

	// If nothing has gone wrong, the open changes will probably succeed. Their tasks are repeated only if the edit drops a
	// resource, because one of them may apply the resource that replaces it, such as the same file under a new path.
	if len(failed) == 0 && work.applied == nil && !isLastChange && !p.appliedUnknown {
		if dropsResources {
			return work
		}

		return &backlog{}
	}

	// Leftovers are resources that the machine may still have although they are no longer declared. The next change
	// removes or restores them.
	for _, task := range inOrderOfRun(undeclared) {
		work.leftovers = append(work.leftovers, leftoverOf(task))
	}

	return work
}

// openTasks returns the current application's tasks in the host's open changes. Changes that a rollout holds back may
// never be sent as they are, and are only included if includeHeld is set.
func (p *planner) openTasks(includeHeld bool) (tasks []*model.Task) {
	for _, c := range state.List[model.Change](p.r, model.OpenChangesOf(p.host.ID)) {
		if !c.Held || includeHeld {
			tasks = append(tasks, p.ownTasks(lookup.WithTasks(p.r, c))...)
		}
	}

	return tasks
}

// compareWithApplied returns the unfinished or applied tasks of the current application whose resources are not in
// declared. It sets work.applied if the machine has an undeclared or failed resource that work.keys does not account
// for. That happens when an unfinished change was canceled or deleted, and makes the next change compare every
// resource.
func (p *planner) compareWithApplied(
	work *backlog, unfinished []*model.Task, declared map[resourceKey]bool,
) map[resourceKey]*model.Task {
	applied := appliedTo(p.r, p.host.ID)
	undeclared := map[resourceKey]*model.Task{}
	for _, task := range slices.Concat(unfinished, slices.Collect(maps.Values(applied))) {
		key := keyOfTask(task)
		if !p.owns(task) || (isStray(task) && !declared[key]) {
			continue
		}

		if !declared[key] {
			undeclared[key] = task
		}

		if !work.keys[key] && (!declared[key] || task.Fail != "") {
			work.applied = applied
		}
	}

	return undeclared
}

func declaredKeys(docs ...*model.Application) map[resourceKey]bool {
	keys := map[resourceKey]bool{}
	for _, doc := range docs {
		for _, r := range doc.Resources() {
			keys[resourceKey{r.Ref().Type, r.Ref().Key}] = true
		}
	}

	return keys
}

// owns reports whether a task belongs to the current application. It normally compares IDs, which survive a rename. It
// also accepts the task of a deleted application with the same name.
func (p *planner) owns(t *model.Task) bool {
	if t.AppID == p.app.ID || t.Origin.Application != p.app.Name {
		return t.AppID == p.app.ID
	}

	_, other := state.Get[model.ApplicationRow](p.r, t.AppID)
	return !other
}

// ownTasks returns the tasks of a change that apply or release resources of the current application.
func (p *planner) ownTasks(c *model.Change) (out []*model.Task) {
	for i := range c.Tasks {
		// The task of a shared service may not manage it, but still has to restart it.
		t := &c.Tasks[i]
		appliesService := t.Type == model.TypeServices && t.Verb == VerbApply
		if (t.ManagesResource() || appliesService) && p.owns(t) {
			out = append(out, t)
		}
	}

	return out
}

// failedChanges returns the failed changes on which the draft catches up. A canceled change is among them only if the
// draft was asked to finish it.
func (p *planner) failedChanges() []*model.Change {
	return slices.DeleteFunc(FailedChanges(p.r, p.host.ID), func(change *model.Change) bool {
		isSame := func(other *model.Change) bool { return other.ID == change.ID }
		return change.Canceled && (p.finishing == nil || !slices.ContainsFunc(p.finishing.changes, isSame))
	})
}

// failedTasks returns the current application's tasks in failedChanges whose failure is still unresolved.
// If a change failed to render something that reads a secret, all of the application's tasks in it are returned, so
// that the next plan does not reveal where it failed.
func (p *planner) failedTasks() (out []*model.Task) {
	changes := p.failedChanges()
	if len(changes) == 0 {
		return nil
	}

	// A failure is unresolved until a later change applies the same resource or retries it.
	failures := HostFailures(p.r, p.host.ID)
	for _, change := range changes {
		secretFailed := slices.ContainsFunc(change.Tasks, func(task model.Task) bool {
			return task.Secret && task.Fail != ""
		})
		for _, task := range p.ownTasks(change) {
			_, runFailed := failures[Subject{Type: task.Type, Resource: task.Resource, Action: actionRun}]
			if failures.Has(task) || secretFailed || (task.Once && runFailed) {
				out = append(out, task)
			}
		}
	}

	return out
}

// leftover is a resource that a machine may still have but that its application no longer declares. It is reconstructed
// from its last task, so only Ref and Handled may be called.
type leftover struct {
	model.Resource
	ref      model.ResourceRef
	risky    *model.Risky
	place    model.Place
	notifies []string
}

func leftoverOf(t *model.Task) leftover {
	return leftover{
		ref:      model.ResourceRef{Type: t.Type, Key: t.Resource, Name: t.Origin.Name},
		risky:    t.Risky,
		place:    t.Place,
		notifies: t.Notifies,
	}
}

func (l leftover) Ref() model.ResourceRef { return l.ref }

func (l leftover) Handled() model.Handling { return model.Handling{Risky: l.risky} }

// placeOf returns the place of an entry, and "" for other resources.
func placeOf(r model.Resource) model.Place {
	switch r := r.(type) {
	case *model.Entry:
		return r.Placed()
	case leftover:
		if model.IsEntryType(r.ref.Type) {
			return cmp.Or(r.place, (&model.Entry{Type: r.ref.Type}).Placed())
		}
	}

	return ""
}

// withLeftovers returns resources together with the leftovers, in the order of Application.Resources.
func (o *backlog) withLeftovers(resources []model.Resource) []model.Resource {
	if len(o.leftovers) == 0 {
		return resources
	}

	all := slices.Concat(o.leftovers, resources)
	slices.SortStableFunc(all, func(a, b model.Resource) int { return phase(a) - phase(b) })
	return all
}
