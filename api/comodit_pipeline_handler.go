package api

import (
	"maps"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// pipelineEndpoints returns the endpoints that define, run and control pipelines. A pipeline runs orchestrations and
// webhooks in stages. ComodIT calls its runs contexts.
func pipelineEndpoints() map[string]endpoint {
	all := viewObjects(comodit.Pipelines, model.WithStages,
		func(_ *call, r state.Reader, _ scope, w *model.WorkflowRow) spec.Pipeline {
			return comodit.Pipeline(r, w)
		},
		func(_ *call, tx *state.Tx, w *model.WorkflowRow, doc spec.Pipeline) (*model.WorkflowRow, error) {
			return comodit.PutPipeline(tx, w, doc)
		}).endpoints()

	all["pipelines.run"] = acting(model.PermOperate, noSecrets, inView(comodit.Pipelines, runPipeline))
	all["pipelines.contexts.list"] = listContexts(comodit.Pipelines, comodit.PipelineContext)
	all["pipelines.contexts.show"] = reading(model.PermView, noSecrets,
		inView(comodit.Pipelines, func(c *call, r state.Reader, at scope, p *model.WorkflowRow) (any, error) {
			viewer := c.rolloutViewer(r, at)
			run, err := viewer.GetStagedRun(p.ID, c.params["ctx"])
			if err != nil {
				return nil, err
			}

			return pipelineContext(viewer, run), nil
		}))

	addControls(all, "pipelines.contexts.", model.PermOperate, controlPipeline)
	maps.Copy(all, stageParts().endpoints("pipelines.stages"))
	maps.Copy(all, stepParts().endpoints("pipelines.stages.steps"))
	return all
}

func runPipeline(c *call, tx *state.Tx, at scope, p *model.WorkflowRow) (any, error) {
	run, err := startStages(c, tx, at, p)
	if err != nil {
		return nil, err
	}

	return pipelineContext(c.rolloutViewer(tx.Untracked(), at), run), nil
}

// controlPipeline applies a verb, such as pause or resume, to the pipeline run in the path, and returns the run's
// document.
//
// A pipeline runs orchestrations and webhooks in stages. It returns a Forbidden error if the caller may not apply the
// verb.
func controlPipeline(c *call, tx *state.Tx, at scope, verb string) (any, error) {
	p, err := comodit.Pipelines.Find(tx, at.org.ID, c.params["pipe"])
	if err != nil {
		return nil, err
	}

	run, err := c.rolloutViewer(tx.Before(), at).GetStagedRun(p.ID, c.params["ctx"])
	if err != nil {
		return nil, err
	}

	if run, err = controlStagedRun(c, tx, at, run, verb); err != nil {
		return nil, err
	}

	// These reads only build the response, so they need not conflict with concurrent writes.
	return pipelineContext(c.rolloutViewer(tx.Untracked(), at), run), nil
}

func pipelineContext(v rollout.Viewer, run *model.StagedRunRow) spec.PipelineContext {
	return comodit.PipelineContext(v, v.StagedSummary(run))
}

// stageParts describes the stages of a pipeline.
func stageParts() workflowParts[spec.Stage] {
	return workflowParts[spec.Stage]{
		view:  comodit.Pipelines,
		param: "stage",
		name:  func(stage spec.Stage) string { return stage.Name },
		after: func(last spec.Stage) spec.Stage { return spec.Stage{Order: comodit.OrderAfter(last.Order)} },
		list: func(_ *call, r state.Reader, w *model.WorkflowRow) ([]spec.Stage, error) {
			doc := comodit.Pipeline(r, w)
			for i := range doc.Stages {
				doc.Stages[i].Pipeline = doc.Name
			}

			return doc.Stages, nil
		},
		put: func(_ *call, tx *state.Tx, w *model.WorkflowRow, stages []spec.Stage) (*model.WorkflowRow, error) {
			return comodit.PutPipeline(tx, w, spec.Pipeline{Name: w.ComoditName(), Description: w.Description, Stages: stages})
		},
	}
}

// stepParts describes the steps of the stage in the path.
func stepParts() workflowParts[spec.Step] {
	return workflowParts[spec.Step]{
		view:  comodit.Pipelines,
		param: "step",
		name:  func(step spec.Step) string { return step.Name },
		after: func(last spec.Step) spec.Step { return spec.Step{Order: comodit.OrderAfter(last.Order)} },
		list: func(c *call, r state.Reader, w *model.WorkflowRow) ([]spec.Step, error) {
			stage, err := stageParts().get(c, r, w, c.params["stage"])
			for i := range stage.Steps {
				stage.Steps[i].Stage = stage.Name
			}

			return stage.Steps, err
		},
		put: func(c *call, tx *state.Tx, w *model.WorkflowRow, steps []spec.Step) (*model.WorkflowRow, error) {
			doc := comodit.Pipeline(tx, w)
			doc.Stages[stageParts().index(doc.Stages, c.params["stage"])].Steps = steps // list has found the stage
			return comodit.PutPipeline(tx, w, doc)
		},
	}
}
