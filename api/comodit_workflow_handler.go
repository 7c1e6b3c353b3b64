package api

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// comoditWorkflowRoutes is a regular expression for the names of ComodIT's routes for workflows, without their verbs.
const comoditWorkflowRoutes = `(orchestrations|pipelines|jobs)(\..*)?`

// comoditWorkflowEndpoints returns the endpoints that show workflows as orchestrations, pipelines and jobs. They write
// the rows of workflows, so checkWrittenRows enforces the same permissions as on Muster's routes.
func comoditWorkflowEndpoints() map[string]endpoint {
	all := orchestrationEndpoints()
	maps.Copy(all, handlerParts().endpoints("orchestrations.handlers"))
	maps.Copy(all, orchestrationRunEndpoints())
	maps.Copy(all, pipelineEndpoints())
	maps.Copy(all, jobEndpoints())
	return all
}

// viewObjects describes the standard endpoints of a view, which creates workflows of one kind. show translates a
// workflow to the view's document, and put stores such a document as the next version of a workflow.
func viewObjects[D any](
	view comodit.View,
	kind model.WorkflowKind,
	show func(*call, state.Reader, scope, *model.WorkflowRow) D,
	put func(*call, *state.Tx, *model.WorkflowRow, D) (*model.WorkflowRow, error),
) objects[model.WorkflowRow, D, *model.WorkflowRow] {
	return objects[model.WorkflowRow, D, *model.WorkflowRow]{
		typeName: string(view),
		find:     view.Find,
		list:     view.List,
		read:     model.PermView,
		change:   model.PermOperate,
		copying:  model.PermOperate,
		secrets:  noSecrets,
		doc:      show,
		clone:    view.Clone,
		remove:   workflow.Delete,
		create: func(c *call, tx *state.Tx, at scope, doc D) (*model.WorkflowRow, error) {
			return put(c, tx, workflow.New(at.org.ID, kind), doc)
		},
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.WorkflowRow, error) {
			w, _ := state.Get[model.WorkflowRow](tx, id) // the endpoint has found it
			doc, err := model.Merge(show(c, tx, at, w), c.body)
			if err != nil {
				return nil, err
			}

			return put(c, tx, w, doc)
		},
	}
}

// inView calls f with the workflow that the path names in a view.
func inView[R state.Reader](
	view comodit.View, f func(c *call, r R, at scope, w *model.WorkflowRow) (any, error),
) func(c *call, r R, at scope) (any, error) {
	t, _ := spec.TypeNamed(string(view))
	return func(c *call, r R, at scope) (any, error) {
		w, err := view.Find(r, at.org.ID, c.params[t.Param])
		if err != nil {
			return nil, err
		}

		return f(c, r, at, w)
	}
}

// listContexts returns the endpoint that lists the runs of an orchestration or a pipeline, newest first.
func listContexts[D any](view comodit.View, translate func(rollout.Viewer, model.WorkflowRun) D) endpoint {
	return reading(model.PermView, noSecrets,
		inView(view, func(c *call, r state.Reader, at scope, w *model.WorkflowRow) (any, error) {
			viewer := c.rolloutViewer(r, at)
			var docs []D
			for _, run := range viewer.WorkflowRuns(w.ID, rollout.MaxListedRuns, true) {
				docs = append(docs, translate(viewer, run))
			}

			return list(docs), nil
		}))
}

// addControls adds the endpoints that pause, resume, cancel and restart runs.
func addControls(
	all map[string]endpoint,
	prefix string,
	need model.Permission,
	control func(c *call, tx *state.Tx, at scope, verb string) (any, error),
) {
	for _, verb := range []string{rollout.VerbPause, rollout.VerbResume, rollout.VerbCancel} {
		e := acting(need, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) { return control(c, tx, at, verb) })
		e.overQuota = verb != rollout.VerbResume
		all[prefix+verb] = e
	}

	all[prefix+rollout.VerbRestart] = changing(need, noSecrets,
		withBody(func(c *call, tx *state.Tx, at scope, req spec.RestartRequest) (any, error) {
			if req.SkipError {
				return control(c, tx, at, rollout.VerbSkip)
			}

			return control(c, tx, at, rollout.VerbRestart)
		}))
}

// workflowParts describes a list in a workflow whose items have their own routes: handlers, stages or steps.
type workflowParts[D any] struct {
	view  comodit.View
	param string // the path parameter with a part's name
	name  func(D) string
	list  func(c *call, r state.Reader, w *model.WorkflowRow) ([]D, error)
	put   func(c *call, tx *state.Tx, w *model.WorkflowRow, parts []D) (*model.WorkflowRow, error)

	// Optional.
	after    func(last D) D       // returns the defaults of a new part
	complete func(part *D, old D) // sets the server's fields in a new or updated part
}

func (k workflowParts[D]) endpoints(route string) map[string]endpoint {
	return map[string]endpoint{
		route + ".list": reading(model.PermView, noSecrets,
			inView(k.view, func(c *call, r state.Reader, _ scope, w *model.WorkflowRow) (any, error) {
				parts, err := k.list(c, r, w)
				return list(parts), err
			})),
		route + ".show": reading(model.PermView, noSecrets,
			inView(k.view, func(c *call, r state.Reader, _ scope, w *model.WorkflowRow) (any, error) {
				return k.get(c, r, w, c.params[k.param])
			})),
		route + ".create": creating(model.PermOperate, noSecrets, inView(k.view, k.create)),
		route + ".update": changing(model.PermOperate, noSecrets, inView(k.view, k.update)),
		route + ".delete": acting(model.PermOperate, noSecrets, inView(k.view, k.remove)),
	}
}

// index returns the position of the part with a name, or -1.
func (k workflowParts[D]) index(parts []D, name string) int {
	return slices.IndexFunc(parts, func(part D) bool { return k.name(part) == name })
}

// find returns all parts and the position of the part with a name, or a NotFound error.
func (k workflowParts[D]) find(c *call, r state.Reader, w *model.WorkflowRow, name string) ([]D, int, error) {
	parts, err := k.list(c, r, w)
	if err != nil {
		return nil, 0, err
	}

	if i := k.index(parts, name); i >= 0 {
		return parts, i, nil
	}

	return nil, 0, model.Errorf(model.NotFound, "%s %q has no %s %.80q", k.view, w.ComoditName(), k.param, name)
}

func (k workflowParts[D]) get(c *call, r state.Reader, w *model.WorkflowRow, name string) (none D, err error) {
	parts, i, err := k.find(c, r, w, name)
	if err != nil {
		return none, err
	}

	return parts[i], nil
}

func (k workflowParts[D]) create(c *call, tx *state.Tx, _ scope, w *model.WorkflowRow) (any, error) {
	parts, err := k.list(c, tx, w)
	if err != nil {
		return nil, err
	}

	var defaults D
	if len(parts) > 0 && k.after != nil {
		defaults = k.after(parts[len(parts)-1])
	}

	return k.merge(c, tx, w, append(parts, defaults), len(parts))
}

func (k workflowParts[D]) update(c *call, tx *state.Tx, _ scope, w *model.WorkflowRow) (any, error) {
	parts, i, err := k.find(c, tx, w, c.params[k.param])
	if err != nil {
		return nil, err
	}

	return k.merge(c, tx, w, parts, i)
}

// merge applies the request's body to the part at position i, stores all parts, and returns that part.
func (k workflowParts[D]) merge(c *call, tx *state.Tx, w *model.WorkflowRow, parts []D, i int) (any, error) {
	part, err := model.Merge(parts[i], c.body)
	if err != nil {
		return nil, err
	}

	if other := k.index(parts, k.name(part)); other >= 0 && other != i {
		return nil, model.NameTaken(k.param, k.name(part))
	}

	if k.complete != nil {
		k.complete(&part, parts[i])
	}

	parts[i] = part
	if w, err = k.put(c, tx, w, parts); err != nil {
		return nil, err
	}

	return k.get(c, tx, w, k.name(part))
}

func (k workflowParts[D]) remove(c *call, tx *state.Tx, _ scope, w *model.WorkflowRow) (any, error) {
	parts, i, err := k.find(c, tx, w, c.params[k.param])
	if err != nil {
		return nil, err
	}

	_, err = k.put(c, tx, w, slices.Delete(parts, i, i+1))
	return nil, err
}
