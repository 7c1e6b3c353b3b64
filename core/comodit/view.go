package comodit

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// View is one of the collections in which ComodIT's routes show workflows. Its value is the name of the type in
// spec.ComoditTypes.
type View string

// The views. A scheduled workflow with steps or stages appears in two of them.
const (
	Orchestrations View = "orchestration" // the workflows with steps
	Pipelines      View = "pipeline"      // the workflows with stages
	Jobs           View = "job"           // the workflows with a schedule
)

// viewOf returns the view that shows what a workflow does.
func viewOf(w *model.WorkflowRow) View {
	switch w.Kind {
	case model.WithSteps:
		return Orchestrations
	case model.WithStages:
		return Pipelines
	}

	return Jobs
}

// filter returns the workflows of a range that the view shows.
func (v View) filter(r state.Reader, inRange string) []*model.WorkflowRow {
	return slicesx.Filter(state.List[model.WorkflowRow](r, inRange), func(w *model.WorkflowRow) bool {
		return viewOf(w) == v || (v == Jobs && w.HasSchedule())
	})
}

// List returns an organization's workflows in the view, sorted by their names there.
func (v View) List(r state.Reader, orgID string) []*model.WorkflowRow {
	return lookup.SortedByName(v.filter(r, model.ObjectsOf(orgID)), (*model.WorkflowRow).ComoditName)
}

// Find returns the workflow that has a name in the view, or a NotFound error.
func (v View) Find(r state.Reader, orgID, name string) (*model.WorkflowRow, error) {
	found := v.filter(r, model.Namesakes(orgID, name))
	if len(found) == 0 {
		return nil, model.Errorf(model.NotFound, "%s %q not found", v, name)
	}

	return found[0], nil
}

// nextVersion returns a copy of a workflow to edit, which has a name in the view. If a workflow outside of the view has
// that name, Muster's name for the copy gets a suffix. It can return an Invalid or Conflict error.
func (v View) nextVersion(r state.Reader, old *model.WorkflowRow, name string) (*model.WorkflowRow, error) {
	if err := model.CheckName(string(v), name); err != nil {
		return nil, err
	}

	w := new(*old)
	w.Version++
	if name == old.ComoditName() {
		return w, nil
	}

	if _, err := v.Find(r, w.OrgID, name); err == nil {
		return nil, model.NameTaken(string(v), name)
	}

	w.Name = name
	w.Alias = ""
	if other, err := lookup.ByName[model.WorkflowRow](r, w.OrgID, name); err == nil && other.ID != w.ID {
		w.Name = name + "-" + strings.ToLower(w.ID[:6])
		w.Alias = name
	}

	return w, nil
}

// Clone copies an orchestration with its handlers, or a pipeline. The copy has no schedule. It can return a NotFound,
// Invalid or Conflict error.
func (v View) Clone(tx *state.Tx, orgID, id, name string) (*model.WorkflowRow, error) {
	original, err := lookup.ByID[model.WorkflowRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	unnamed := *original
	unnamed.Object = workflow.New(orgID, original.Kind).Object
	unnamed.Alias = ""
	unnamed.Schedule = model.Schedule{}
	w, err := v.nextVersion(tx, &unnamed, name)
	if err != nil {
		return nil, err
	}

	if v == Orchestrations {
		handlers := Handlers(w)
		for i := range handlers {
			handlers[i].UUID = model.NewID()
			handlers[i].Version = 1
		}

		w.Comodit = model.ToJSON(handlers)
	}

	return w, workflow.Put(tx, w)
}

// stored decodes what this package has stored in a row. It returns the zero value if that is nothing.
func stored[T any](raw json.RawMessage) (value T) {
	_ = json.Unmarshal(raw, &value) // it fails only if raw is empty
	return value
}

// inOrder returns a copy of items that is sorted by position. Items with equal positions keep their order.
func inOrder[T any](items []T, position func(T) int) []T {
	return slices.SortedStableFunc(slices.Values(items), func(a, b T) int { return cmp.Compare(position(a), position(b)) })
}

func hostgroupNames(groups []spec.OrderedHostgroup) (names []string) {
	for _, group := range inOrder(groups, func(group spec.OrderedHostgroup) int { return group.Position }) {
		names = append(names, group.Hostgroup.Name)
	}

	return names
}
