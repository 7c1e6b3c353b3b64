package api

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// pipelineEndpoints returns the endpoints that define, run and control pipelines. A pipeline runs orchestrations and
// webhooks in stages. ComodIT calls its runs contexts.
func pipelineEndpoints() map[string]endpoint {
	all := objects[model.PipelineRow, model.Pipeline, *model.PipelineRow]{
		read:    model.PermView,
		change:  model.PermOperate,
		secrets: noSecrets,
		doc: func(_ *call, r state.Reader, _ scope, row *model.PipelineRow) model.Pipeline {
			return document.Pipeline(r, row)
		},
		create:  created(orchestrate.CreatePipeline),
		update:  updated(orchestrate.UpdatePipeline),
		remove:  orchestrate.DeletePipeline,
		copying: model.PermOperate,
		clone:   orchestrate.ClonePipeline,
	}.endpoints()

	all["pipelines.run"] = acting(model.PermOperate, noSecrets, withPipeline(runPipeline))
	all["pipelines.contexts.list"] = reading(model.PermView, noSecrets,
		withPipeline(func(c *call, r state.Reader, at scope, p *model.PipelineRow) (any, error) {
			return list(c.rolloutViewer(r, at).PipelineContexts(p.ID)), nil
		}))

	all["pipelines.contexts.show"] = reading(model.PermView, noSecrets,
		withPipeline(func(c *call, r state.Reader, at scope, p *model.PipelineRow) (any, error) {
			viewer := c.rolloutViewer(r, at)
			run, err := viewer.GetStagedRun(p.ID, c.params["ctx"])
			if err != nil {
				return nil, err
			}

			return viewer.PipelineContext(run), nil
		}))

	addControls(all, "pipelines.contexts.", model.PermOperate, controlPipeline)
	maps.Copy(all, stageParts().endpoints("pipelines.stages"))
	maps.Copy(all, stepParts().endpoints("pipelines.stages.steps"))
	return all
}

// withPipeline calls f with the pipeline that the path names.
func withPipeline[R state.Reader](
	f func(c *call, r R, at scope, p *model.PipelineRow) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		p, err := lookup.ByName[model.PipelineRow](r, at.org.ID, c.params["pipe"])
		if err != nil {
			return nil, err
		}

		return f(c, r, at, p)
	}
}

func runPipeline(c *call, tx *state.Tx, at scope, p *model.PipelineRow) (any, error) {
	run, err := startStages(c, tx, at, p)
	if err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).PipelineContext(run), nil
}

// controlPipeline applies a verb, such as pause or resume, to the pipeline run in the path, and returns the run's
// document.
//
// A pipeline runs orchestrations and webhooks in stages. It returns a Forbidden error if the caller may not apply the
// verb.
func controlPipeline(c *call, tx *state.Tx, at scope, verb string) (any, error) {
	p, err := lookup.ByName[model.PipelineRow](tx, at.org.ID, c.params["pipe"])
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
	return c.rolloutViewer(tx.Untracked(), at).PipelineContext(run), nil
}

// pipelineParts describes the stages of a pipeline, or the steps of a stage. Their endpoints edit the document of the
// pipeline.
type pipelineParts[D any] struct {
	param  string                                         // path parameter, "stage" or "step"
	all    func(c *call, p *model.Pipeline) (*[]D, error) // returns the parts that the path names
	fields func(*D) (name string, order *int, owner *string)
	owner  string // path parameter that names the enclosing pipeline or stage
}

func stageParts() pipelineParts[model.Stage] {
	return pipelineParts[model.Stage]{
		param:  "stage",
		owner:  "pipe",
		all:    func(_ *call, p *model.Pipeline) (*[]model.Stage, error) { return &p.Stages, nil },
		fields: func(s *model.Stage) (string, *int, *string) { return s.Name, &s.Order, &s.Pipeline },
	}
}

func stepParts() pipelineParts[model.Step] {
	return pipelineParts[model.Step]{
		param: "step",
		owner: "stage",
		all: func(c *call, p *model.Pipeline) (*[]model.Step, error) {
			i, err := stageParts().index(p.Stages, c.params["stage"])
			if err != nil {
				return nil, err
			}

			return &p.Stages[i].Steps, nil
		},
		fields: func(s *model.Step) (string, *int, *string) { return s.Name, &s.Order, &s.Stage },
	}
}

// index returns the position of the stage or step with a name, or a NotFound error.
func (k pipelineParts[D]) index(parts []D, name string) (int, error) {
	i := slices.IndexFunc(parts, func(part D) bool {
		own, _, _ := k.fields(&part)
		return own == name
	})

	if i < 0 {
		return 0, model.Errorf(model.NotFound, "there is no %s %.80q", k.param, name)
	}

	return i, nil
}

// shown returns the parts that the path names, each with the name of its owner.
func (k pipelineParts[D]) shown(c *call, r state.Reader, p *model.PipelineRow) ([]D, error) {
	doc := document.Pipeline(r, p)
	parts, err := k.all(c, &doc)
	if err != nil {
		return nil, err
	}

	for i := range *parts {
		_, _, owner := k.fields(&(*parts)[i])
		*owner = c.params[k.owner]
	}

	return *parts, nil
}

func (k pipelineParts[D]) show(c *call, r state.Reader, p *model.PipelineRow, name string) (any, error) {
	parts, err := k.shown(c, r, p)
	if err != nil {
		return nil, err
	}

	i, err := k.index(parts, name)
	if err != nil {
		return nil, err
	}

	return parts[i], nil
}

// editing returns a handler that applies edit to the stages or steps in the path and stores the pipeline. edit returns
// the name of the part to respond with, or "" for an empty response.
func (k pipelineParts[D]) editing(edit func(c *call, parts *[]D) (string, error)) writeFunc {
	return withPipeline(func(c *call, tx *state.Tx, _ scope, p *model.PipelineRow) (any, error) {
		var name string
		p, err := orchestrate.EditPipeline(tx, p.OrgID, p.ID, func(doc *model.Pipeline) error {
			parts, err := k.all(c, doc)
			if err != nil {
				return err
			}

			name, err = edit(c, parts)
			return err
		})
		if err != nil || name == "" {
			return nil, err
		}

		return k.show(c, tx, p, name)
	})
}

// create adds the part in the body. Without an order it runs last.
func (k pipelineParts[D]) create(c *call, parts *[]D) (string, error) {
	part, err := model.Decode[D](c.body)
	if err != nil {
		return "", err
	}

	name, order, _ := k.fields(&part)
	if _, err := k.index(*parts, name); err == nil {
		return "", model.NameTaken(k.param, name)
	}

	if n := len(*parts); n > 0 && !model.Sends(c.body, "order") {
		_, last, _ := k.fields(&(*parts)[n-1])
		*order = max(*last, *last+1) // max guards against overflow
	}

	*parts = append(*parts, part)
	return name, nil
}

func (k pipelineParts[D]) update(c *call, parts *[]D) (string, error) {
	i, err := k.index(*parts, c.params[k.param])
	if err != nil {
		return "", err
	}

	part, err := model.Merge((*parts)[i], c.body)
	if err != nil {
		return "", err
	}

	name, _, _ := k.fields(&part)
	if other, err := k.index(*parts, name); err == nil && other != i {
		return "", model.NameTaken(k.param, name)
	}

	(*parts)[i] = part
	return name, nil
}

func (k pipelineParts[D]) remove(c *call, parts *[]D) (string, error) {
	i, err := k.index(*parts, c.params[k.param])
	if err == nil {
		*parts = slices.Delete(*parts, i, i+1)
	}

	return "", err
}

func (k pipelineParts[D]) endpoints(route string) map[string]endpoint {
	return map[string]endpoint{
		route + ".list": reading(model.PermView, noSecrets,
			withPipeline(func(c *call, r state.Reader, _ scope, p *model.PipelineRow) (any, error) {
				parts, err := k.shown(c, r, p)
				return list(parts), err
			})),
		route + ".show": reading(model.PermView, noSecrets,
			withPipeline(func(c *call, r state.Reader, _ scope, p *model.PipelineRow) (any, error) {
				return k.show(c, r, p, c.params[k.param])
			})),
		route + ".create": creating(model.PermOperate, noSecrets, k.editing(k.create)),
		route + ".update": changing(model.PermOperate, noSecrets, k.editing(k.update)),
		route + ".delete": acting(model.PermOperate, noSecrets, k.editing(k.remove)),
	}
}
