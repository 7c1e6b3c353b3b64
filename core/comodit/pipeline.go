package comodit

import (
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// outline is what a workflow keeps of a pipeline's stage or step, besides what it runs.
type outline struct {
	Name        string    `json:"name"`
	Description string    `json:"description,omitempty"`
	Order       int       `json:"order,omitempty"`
	Steps       []outline `json:"steps,omitempty"`
}

// outlineOf returns the outline with a name, or a new one. Its order is at least the order of the part before it,
// because the workflow's stages may have been rearranged. previous is nil for the first part.
func outlineOf(all []outline, name string, previous *int) outline {
	i := slices.IndexFunc(all, func(o outline) bool { return o.Name == name })
	found := outline{Name: name}
	if i >= 0 {
		found = all[i]
	}

	if previous != nil && (i < 0 || found.Order < *previous) {
		found.Order = OrderAfter(*previous)
	}

	return found
}

// OrderAfter returns the order for a stage or step that follows another. It doesn't overflow.
func OrderAfter(order int) int { return max(order, order+1) }

// Pipeline returns a workflow with stages as a pipeline. Each group of the workflow's stages is one stage of the
// pipeline. It includes only the names of host groups, so it contains no secrets.
func Pipeline(r state.Reader, w *model.WorkflowRow) spec.Pipeline {
	native := document.Workflow(r, w)
	outlines := stored[[]outline](w.Comodit)

	// A stage without steps exists only in the outlines.
	names := slicesx.Map(w.Stages, func(row model.StageRow) string { return row.Group })

	names = slices.Compact(names)
	for i, stage := range outlines {
		if len(stage.Steps) == 0 && !slices.Contains(names, stage.Name) {
			names = slices.Insert(names, min(i, len(names)), stage.Name)
		}
	}

	stages := []spec.Stage{}
	var previous *int
	for _, name := range names {
		stage := outlineOf(outlines, name, previous)
		previous = &stage.Order
		stages = append(stages, spec.Stage{
			Name:        name,
			Description: stage.Description,
			Order:       stage.Order,
			Steps:       stepsOf(r, w, native, stage),
		})
	}

	return spec.Pipeline{
		UUID:         w.ID,
		Version:      w.Version,
		Name:         w.ComoditName(),
		Description:  w.Description,
		Organization: native.Organization,
		Stages:       stages,
	}
}

// stepsOf returns the steps of a pipeline's stage. native is the document of w.
func stepsOf(r state.Reader, w *model.WorkflowRow, native model.Workflow, stage outline) []spec.Step {
	steps := []spec.Step{}
	var previous *int
	for i, row := range w.Stages {
		if row.Group != stage.Name {
			continue
		}

		own := outlineOf(stage.Steps, row.Name, previous)
		previous = &own.Order
		step := spec.Step{
			Name:        row.Name,
			Description: own.Description,
			Order:       own.Order,
			Webhook:     native.Stages[i].Webhook,
			Selector:    row.Selector,
		}

		if target, ok := state.Get[model.WorkflowRow](r, row.WorkflowID); ok {
			step.Orchestration = target.ComoditName()
		}

		for position, name := range native.Stages[i].Hostgroups {
			group := model.Hostgroup{Name: name, Hosts: []model.GroupedHost{}, Settings: []model.Setting{}}
			step.Hostgroups = append(step.Hostgroups, spec.OrderedHostgroup{Position: position, Hostgroup: group})
		}

		steps = append(steps, step)
	}

	return steps
}

// PutPipeline stores a pipeline as the next version of a workflow with stages, which may come from workflow.New. It
// keeps the schedule. It can return an Invalid or Conflict error.
func PutPipeline(tx *state.Tx, old *model.WorkflowRow, doc spec.Pipeline) (*model.WorkflowRow, error) {
	w, err := Pipelines.nextVersion(tx, old, doc.Name)
	if err != nil {
		return nil, err
	}

	native := model.Workflow{Name: w.Name, Description: doc.Description}
	var outlines []outline
	for i, stage := range inOrder(doc.Stages, func(stage spec.Stage) int { return stage.Order }) {
		if err := model.CheckName("stage", stage.Name); err != nil {
			return nil, err
		}

		if i == model.MaxStages || slices.ContainsFunc(outlines, func(o outline) bool { return o.Name == stage.Name }) {
			return nil, model.Errorf(model.Invalid,
				"stage %q: a pipeline has at most %d stages, each with its own name", stage.Name, model.MaxStages)
		}

		own := outline{Name: stage.Name, Description: stage.Description, Order: stage.Order}
		for _, step := range inOrder(stage.Steps, func(step spec.Step) int { return step.Order }) {
			converted, err := stageOf(tx, w.OrgID, stage.Name, step)
			if err != nil {
				return nil, err
			}

			native.Stages = append(native.Stages, converted)
			own.Steps = append(own.Steps, outline{Name: step.Name, Description: step.Description, Order: step.Order})
		}

		outlines = append(outlines, own)
	}

	if err := workflow.Define(tx, w, native); err != nil {
		return nil, err
	}

	w.Comodit = model.ToJSON(outlines)
	return w, workflow.Put(tx, w)
}

// stageOf converts the step of a pipeline to the stage of a workflow.
func stageOf(r state.Reader, orgID, group string, step spec.Step) (model.WorkflowStage, error) {
	stage := model.WorkflowStage{
		Name:       group + "/" + step.Name,
		Hosts:      step.Selector,
		Hostgroups: hostgroupNames(step.Hostgroups),
		Webhook:    step.Webhook,
	}

	if (step.Webhook == "") == (step.Orchestration == "") {
		return stage, model.Errorf(model.Invalid, "step %.80q: specify either orchestration or webhook", step.Name)
	}

	if step.Orchestration != "" {
		target, err := Orchestrations.Find(r, orgID, step.Orchestration)
		if err != nil {
			return stage, model.Errorf(model.Invalid,
				"step %.80q names the orchestration %.80q, which does not exist: create it first", step.Name, step.Orchestration)
		}

		stage.Workflow = target.Name
	}

	return stage, model.CheckName("step", step.Name)
}
