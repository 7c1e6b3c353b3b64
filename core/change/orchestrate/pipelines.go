package orchestrate

import (
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreatePipeline creates a pipeline with its stages and steps. It returns a NotFound error if the organization does not
// exist, an Invalid error if the document is invalid or names missing objects, and a Conflict error if the name is
// taken.
func CreatePipeline(tx *state.Tx, orgID string, doc model.Pipeline) (*model.PipelineRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	p := &model.PipelineRow{Object: model.NewObject(orgID, orgID, "")}
	return p, putPipeline(tx, p, doc)
}

// putPipeline validates a document, resolves the objects that its steps name to ids, and stores the result in pipeline.
// A pipeline runs orchestrations and webhooks one after the other, as steps in stages. If the name changes, the jobs
// that run the pipeline are updated. It can fail with an Invalid error, or a Conflict error if the name is taken.
func putPipeline(tx *state.Tx, pipeline *model.PipelineRow, doc model.Pipeline) error {
	if err := doc.Validate(); err != nil {
		return err
	}

	if doc.Name != pipeline.Name {
		old := pipeline.Name
		pipeline.Name = doc.Name
		if err := checkNameFree(tx, pipeline); err != nil {
			return err
		}

		if err := renameInJobs(tx, pipeline.OrgID, "pipelines", old, pipeline.Name); err != nil {
			return err
		}
	}

	pipeline.Description = doc.Description

	// The document replaces all stages.
	pipeline.Stages = nil
	for _, stage := range doc.Stages {
		row := model.StageRow{Name: stage.Name, Description: stage.Description, Order: stage.Order}
		for _, step := range stage.Steps {
			resolved, err := stepRow(tx, pipeline.OrgID, step)
			if err != nil {
				return err
			}

			row.Steps = append(row.Steps, resolved)
		}

		pipeline.Stages = append(pipeline.Stages, row)
	}

	pipeline.Sort()
	return state.Put(tx, pipeline)
}

// stepRow converts a pipeline step to its stored form, with ids in place of names. It returns an Invalid error if the
// step names an object that does not exist.
func stepRow(r state.Reader, orgID string, step model.Step) (row model.StepRow, err error) {
	row = model.StepRow{Name: step.Name, Description: step.Description, Order: step.Order, Selector: step.Selector}
	if step.Webhook != "" {
		hook, err := lookup.ByName[model.WebhookRow](r, orgID, step.Webhook)
		if err != nil {
			return row, model.Errorf(model.Invalid, "step %q names the webhook %.80q, which does not exist: create it first",
				step.Name, step.Webhook)
		}

		row.WebhookID = hook.ID
		return row, nil
	}

	o, err := lookup.ByName[model.OrchestrationRow](r, orgID, step.Orchestration)
	if err != nil {
		return row, model.Errorf(model.Invalid,
			"step %q names the orchestration %.80q, which does not exist: create it first", step.Name, step.Orchestration)
	}

	row.WorkflowID = o.ID
	row.Hostgroups, err = hostgroupIDs(r, orgID, "orderedHostGroups", step.Hostgroups)
	return row, err
}

// UpdatePipeline applies a JSON patch to a pipeline. It returns the same errors as CreatePipeline.
func UpdatePipeline(tx *state.Tx, orgID, id string, patch []byte) (*model.PipelineRow, error) {
	return EditPipeline(tx, orgID, id, func(doc *model.Pipeline) (err error) {
		*doc, err = model.Merge(*doc, patch)
		return err
	})
}

// EditPipeline calls edit with a pipeline's document, and stores the result. It returns edit's error, or the same
// errors as CreatePipeline.
func EditPipeline(tx *state.Tx, orgID, id string, edit func(*model.Pipeline) error) (*model.PipelineRow, error) {
	found, err := lookup.ByID[model.PipelineRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	p := *found
	doc := document.Pipeline(tx, found)
	if err := edit(&doc); err != nil {
		return nil, err
	}

	p.Version++
	return &p, putPipeline(tx, &p, doc)
}

// ClonePipeline copies a pipeline. It can fail with a NotFound, Invalid or Conflict error.
func ClonePipeline(tx *state.Tx, orgID, id, name string) (*model.PipelineRow, error) {
	found, err := lookup.ByID[model.PipelineRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	doc := document.Pipeline(tx, found)
	doc.Name = name
	return CreatePipeline(tx, orgID, doc)
}

// DeletePipeline deletes a pipeline. It can fail with a NotFound error, or a Conflict error if it has an open run,
// which nobody could cancel afterwards.
func DeletePipeline(tx *state.Tx, orgID, id string) error {
	p, err := lookup.ByID[model.PipelineRow](tx, orgID, id)
	if err != nil {
		return err
	}

	for _, run := range state.List[model.StagedRunRow](tx, model.ActiveRolloutsOf(orgID)) {
		if run.WorkflowID == id {
			return model.Errorf(model.Conflict, "run %s of workflow %q is still open: let it end, or cancel it", run.ID, p.Name)
		}
	}

	state.Delete[model.PipelineRow](tx, id)
	return nil
}

// checkNotInPipeline returns Conflict if pipelines refer to an object. The error lists them.
func checkNotInPipeline(r state.Reader, id, kind, name string) error {
	using := lookup.SortedByName(state.List[model.PipelineRow](r, model.Naming(id)),
		func(p *model.PipelineRow) string { return p.Name })
	if len(using) == 0 {
		return nil
	}

	e := model.Errorf(model.Conflict, "%s %q is used by %s: change them first",
		kind, name, model.Quantity(len(using), "workflow"))
	for _, p := range using {
		e.Messages = append(e.Messages, p.Name)
	}

	return e
}
