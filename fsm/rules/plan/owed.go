package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// owed is what earlier changes of an application have left undone on a machine. The zero value is nothing.
type owed struct {
	keys      map[resourceKey]bool // of tasks that failed, were skipped or undone, or still may be
	leftovers []model.Resource     // that the application no longer declares, but the machine may have
	// applied is set if the change that left something undone was canceled or deleted. Then all that differs from it is
	// owed, so that no resource is released without its successor.
	applied map[resourceKey]*model.Task
}

func (o *owed) empty() bool { return len(o.keys) == 0 && len(o.leftovers) == 0 && o.applied == nil }

// mayInclude reports whether includes may return true for the task of a resource.
func (o *owed) mayInclude(ref model.ResourceRef) bool {
	return o.applied != nil || o.keys[resourceKey{ref.Type, ref.Key}]
}

// includes reports whether a task must run although its description is unchanged. The result does not depend on
// secrets.
func (o *owed) includes(t *model.Task) bool {
	key := keyOfTask(t)
	return o.keys[key] || (o.applied != nil && (t.Secret || len(t.Restart) > 0 || whyNotApplied(o.applied[key], t) != ""))
}

// listOwed returns what the machine lacks of the current application. was is the document from which the change is
// planned. last says that no later change can make up for one that is still open. A host whose changes succeed costs
// two reads.
func (p *planner) listOwed(was *model.Application, last bool) *owed {
	o := &owed{}
	failed := p.failedTasks()
	_, behind := state.Get[model.NotAppliedRow](p.r, p.host.ID)
	behind = behind || p.lost
	drops := was != &p.app.Document && len(declaredKeys(was, &p.app.Document)) > len(declaredKeys(&p.app.Document))
	if !behind && len(failed) == 0 && !last && !drops {
		return o
	}

	var open []*model.Task
	for _, c := range state.List[model.Change](p.r, model.OpenChangesOf(p.host.ID)) {
		if !c.Held || behind || len(failed) > 0 || last { // a rollout may still withdraw it
			open = append(open, p.ownTasks(lookup.WithTasks(p.r, c))...)
		}
	}

	if !behind && len(failed)+len(open) == 0 {
		return o
	}

	o.keys = map[resourceKey]bool{}
	for _, t := range slices.Concat(failed, open) {
		o.keys[keyOfTask(t)] = true
	}

	applied := appliedTo(p.r, p.host.ID)
	known := declaredKeys(was, &p.app.Document)
	left := map[resourceKey]*model.Task{}
	for _, t := range slices.Concat(failed, open, slices.Collect(maps.Values(applied))) {
		key := keyOfTask(t)
		if !p.owns(t) {
			continue
		}

		if !known[key] {
			left[key] = t
		}

		if !o.keys[key] && (!known[key] || t.Fail != "") {
			o.applied = applied
		}
	}

	if len(failed) == 0 && o.applied == nil && !last && !p.lost { // the open changes may well succeed
		if drops { // but one of them may have the successor
			return o
		}

		return &owed{}
	}

	for _, t := range inOrderOfRun(left) {
		o.leftovers = append(o.leftovers, leftoverOf(t))
	}

	return o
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

// owns reports whether a task is of the current application, which may have been renamed, or deleted and created again.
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
		if t := &c.Tasks[i]; t.Monitor != nil && p.owns(t) {
			out = append(out, t)
		}
	}

	return out
}

// failedTasks returns the own tasks whose failure is unresolved, except those of canceled changes. If a secret decided
// where a change failed, all its tasks count.
func (p *planner) failedTasks() (out []*model.Task) {
	changes := state.List[model.Change](p.r, model.FailedChangesOf(p.host.ID))
	if len(changes) == 0 {
		return nil
	}

	instance, ok := state.Get[model.InstanceRow](p.r, p.host.ID)
	if !ok {
		return nil
	}

	failures := Failures(p.r, instance)
	unresolved := map[string]bool{}
	for _, f := range failures {
		unresolved[f.Change] = true
	}

	for _, c := range changes {
		if c.Canceled || !unresolved[c.ID] {
			continue
		}

		c = lookup.WithTasks(p.r, c)
		hidden := slices.ContainsFunc(c.Tasks, func(t model.Task) bool { return t.Secret && t.Fail != "" })
		for _, t := range p.ownTasks(c) {
			what, part := Subject(t)
			if _, counts := failures[[2]string{what, part}]; counts || hidden {
				out = append(out, t)
			}
		}
	}

	return out
}

// leftover is a resource that a machine may have and that its application no longer declares. Only what its last task
// says is known.
type leftover struct {
	model.Resource
	ref   model.ResourceRef
	risky *model.Risky
	place model.Place
}

func leftoverOf(t *model.Task) leftover {
	return leftover{
		ref:   model.ResourceRef{Type: t.Collection, Key: t.Resource, Name: t.Origin.Name},
		risky: t.Risky,
		place: t.Place,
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
			return cmp.Or(r.place, (&model.Entry{Collection: r.ref.Type}).Placed())
		}
	}

	return ""
}

// withLeftovers returns resources together with the leftovers, in the order of Application.Resources.
func (o *owed) withLeftovers(resources []model.Resource) []model.Resource {
	if len(o.leftovers) == 0 {
		return resources
	}

	position := func(r model.Resource) int {
		return phase(&model.Task{Collection: r.Ref().Type, Place: placeOf(r), Verb: VerbApply}, false)
	}
	all := slices.Concat(o.leftovers, resources)
	slices.SortStableFunc(all, func(a, b model.Resource) int { return position(a) - position(b) })
	return all
}
