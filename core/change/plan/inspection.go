package plan

import (
	"errors"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Inspection lists everything that would keep an application from being planned for a host.
type Inspection struct {
	// Application has the resources that could be expanded.
	Application *model.ApplicationRow
	// Unexpanded has the errors of the parameters, and of the parts that Application lacks.
	Unexpanded []*model.ExpansionError
	// Unrendered has the errors in the contents and attributes of Application's resources.
	Unrendered []RenderError
}

// RenderError says why a resource can't be rendered.
type RenderError struct {
	Resource model.Resource
	Err      error
}

// Inspect takes the same steps as planning an installation, but continues after errors, and ignores the application's
// compatibility list. The installation's host and application must exist.
func Inspect(r revision.View, installation *model.InstallationRow) Inspection {
	p := &planner{
		r:            r,
		next:         r,
		installation: installation,
		done:         map[string]int{},
		draft:        Draft{Contents: map[int][]byte{}},
	}

	p.host, _ = state.Get[model.HostRow](r, installation.HostID)
	p.unexpanded, _ = state.Get[model.ApplicationRow](r, installation.AppID)

	result := Inspection{Application: p.unexpanded}
	if p.unexpanded.Document.IsTemplate() {
		result.Application, result.Unexpanded = p.expandPartly()
	}

	p.app = result.Application
	for _, res := range inOrder(&p.app.Document) {
		if err := p.checkRendering(res); err != nil {
			result.Unrendered = append(result.Unrendered, RenderError{res, err})
		}
	}

	return result
}

// expandPartly is like expandFor, but returns all errors, and the resources that have none.
func (p *planner) expandPartly() (*model.ApplicationRow, []*model.ExpansionError) {
	app := p.unexpanded
	withoutSecrets := func(_ model.Owner, secret bool) bool { return !secret }
	renderer, vars := resolveVariables(p.r, lookup.OwnerOf(p.installation), withoutSecrets)
	renderer.load(p.host, vars)

	var failures []*model.ExpansionError
	add := func(err error) {
		if failure, ok := errors.AsType[*model.ExpansionError](err); ok {
			failures = append(failures, failure)
		} else if err != nil {
			failures = append(failures, &model.ExpansionError{Err: err})
		}
	}

	// Without its data, every template would fail with the same error.
	if renderer.err != nil {
		add(renderer.err)
		return app.Unexpanded(), failures
	}

	checker := newChecker(renderer.budget)
	for i, param := range app.Document.Parameters {
		add(renderer.compiled.checkValue(renderer, checker, i, param.Key, vars))
	}

	expanded, ofParts := app.ExpandPartly(renderer.fieldEvaluator())
	return expanded, append(failures, ofParts...)
}

// checkRendering returns the error that apply would store in a resource's task because of its templates.
func (p *planner) checkRendering(res model.Resource) error {
	res, _, err := p.withSecrets(res)
	if err != nil {
		return err
	}

	title, want := res.Apply()
	task := p.taskFor(res, VerbApply, title)
	switch res := res.(type) {
	case *model.File:
		return p.content(res, &task, want)
	case *model.Entry:
		return p.attributes(res, &task, want)
	}

	return nil
}
