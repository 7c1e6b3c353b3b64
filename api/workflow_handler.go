package api

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxHistory is how many runs of a workflow are listed.
const maxHistory = 100

// workflowEndpoints returns the endpoints that define and run workflows. They write the same rows as the endpoints for
// orchestrations, pipelines and jobs, so checkWrittenRows enforces the same permissions.
func workflowEndpoints() map[string]endpoint {
	run := acting(model.PermOperate, noSecrets, withWorkflow(runWorkflow))
	return map[string]endpoint{
		"workflows.list":   reading(model.PermView, noSecrets, listWorkflows),
		"workflows.create": creating(model.PermOperate, noSecrets, withBody(createWorkflow)),
		"workflows.show": reading(model.PermView, noSecrets,
			withWorkflow(func(c *call, r state.Reader, at scope, w workflow.Rows) (any, error) {
				return workflowDoc(c, r, at, w), nil
			})),
		"workflows.update": changing(model.PermOperate, noSecrets, withWorkflow(updateWorkflow)),
		"workflows.delete": acting(model.PermOperate, noSecrets,
			withWorkflow(func(_ *call, tx *state.Tx, _ scope, w workflow.Rows) (any, error) {
				return nil, workflow.Delete(tx, w)
			})),
		"workflows.run":      run,
		"host.workflows.run": run,
		"workflows.runs.list": reading(model.PermView, noSecrets,
			withWorkflow(func(c *call, r state.Reader, at scope, w workflow.Rows) (any, error) {
				return list(workflow.History(c.rolloutViewer(r, at), w, maxHistory)), nil
			})),

		// Whoever may run a workflow on one host can follow that run, but does not learn which workflows exist.
		"workflows.runs.show": reading(model.PermVisit, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			w, _ := workflow.Find(r, at.org.ID, c.params["workflow"]) // a missing workflow has no runs
			return workflow.GetRun(c.rolloutViewer(r, at), w, c.params["run"])
		}),
	}
}

// withWorkflow calls f with the workflow that the path names.
func withWorkflow[R state.Reader](
	f func(c *call, r R, at scope, w workflow.Rows) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		w, err := workflow.Find(r, at.org.ID, c.params["workflow"])
		if err != nil {
			return nil, err
		}

		return f(c, r, at, w)
	}
}

func workflowDoc(c *call, r state.Reader, at scope, w workflow.Rows) model.Workflow {
	doc := workflow.Doc(r, w)
	doc.Site = lookup.SiteOf(r, at.org.ID, doc.UUID)
	if w.Job != nil {
		doc.OwnerMark = model.OwnerMark{Owner: account.ActorName(r, w.Job.Actor), OwnerProblem: access.JobReason(r, w.Job)}
	}

	// If r is a transaction, the progress of a run must not conflict with it.
	if runs := workflow.History(c.rolloutViewer(state.Committed(r), at), w, 1); len(runs) > 0 {
		doc.LastRun = &runs[0]
	}

	return doc
}

func listWorkflows(c *call, r state.Reader, at scope) (any, error) {
	docs := []model.Workflow{}
	for _, w := range workflow.List(r, at.org.ID) {
		docs = append(docs, workflowDoc(c, r, at, w))
	}

	return list(docs), nil
}

func workflowEditor(c *call, at scope) workflow.Editor {
	return workflow.Editor{
		Actor:   c.caller.asActor(),
		Jobs:    jobWorld(c),
		IsAdmin: at.permissions.Has(model.PermAdmin),
		IsSite:  c.partOfSite,
	}
}

func createWorkflow(c *call, tx *state.Tx, at scope, doc model.Workflow) (any, error) {
	w, err := workflowEditor(c, at).Create(tx, at.org.ID, doc)
	if err != nil {
		return nil, err
	}

	doc = workflowDoc(c, tx, at, w)
	return doc, checkSelectors(c, tx, at, model.Workflow{}, doc)
}

func updateWorkflow(c *call, tx *state.Tx, at scope, w workflow.Rows) (any, error) {
	old := workflow.Doc(tx, w)
	w, err := workflowEditor(c, at).Update(tx, w, c.body)
	if err != nil {
		return nil, err
	}

	doc := workflowDoc(c, tx, at, w)
	return doc, checkSelectors(c, tx, at, old, doc)
}

// checkSelectors returns an Invalid error if a workflow gets a selector that its runs would refuse. A site is exempt,
// because the same request may create the roles and environments that the selector names.
func checkSelectors(c *call, tx *state.Tx, at scope, old, doc model.Workflow) error {
	if c.partOfSite {
		return nil
	}

	known := selectorsOf(old)
	for _, selector := range selectorsOf(doc) {
		if selector == "" || slices.Contains(known, selector) {
			continue
		}

		state.Admit(tx, at.org.ID)
		if _, err := c.rolloutServices().Select(tx.Before(), at.org.ID, c.caller.asActor(), selector); err != nil {
			return err
		}

		known = append(known, selector)
	}

	return nil
}

func selectorsOf(doc model.Workflow) []string {
	selectors := []string{doc.Hosts}
	for _, stage := range doc.Stages {
		selectors = append(selectors, stage.Hosts)
	}

	return selectors
}

// runWorkflow starts a run with the caller's permissions. The host in the path or the selector in the query replaces
// the workflow's own hosts.
func runWorkflow(c *call, tx *state.Tx, at scope, w workflow.Rows) (_ any, err error) {
	query := c.query.Get("q")
	switch {
	case c.query.Has("q") && query == "":
		return nil, model.Errorf(model.Invalid, "q is empty: specify a selector, or omit the parameter; nothing was done")
	case w.Orchestration == nil && (at.host != nil || query != ""):
		return nil, model.Errorf(model.Invalid,
			"only a workflow with steps can run on other hosts than its own: omit the hosts; nothing was done")
	}

	var id string
	switch {
	case w.Orchestration != nil:
		err = startSteps(c, tx, at, rollout.RunRequest{Orchestration: w.Orchestration, Selector: query})
		id = rolloutID(c)
	case w.Pipeline != nil:
		var run *model.StagedRunRow
		if run, err = startStages(c, tx, at, w.Pipeline); err == nil {
			id = run.ID
		}
	default:
		var job *model.JobRow
		if job, err = startJob(c, tx, at, w.Job); err == nil {
			id = cmp.Or(job.StagedRun, job.Rollout)
		}
	}

	if err != nil {
		return nil, err
	}

	if run, err := c.rolloutViewer(tx.Untracked(), at).WorkflowRun(id); err == nil {
		run.Workflow = w.Name
		return run, nil
	}

	// A job of ComodIT's client has no rollout if it changes no host.
	now := model.FormatTime(tx.Now())
	return model.WorkflowRun{
		Workflow: w.Name,
		Actor:    tx.Actor(),
		Created:  now,
		Ended:    now,
		State:    model.RolloutSucceeded,
	}, nil
}

// controlRolloutOrRun is like controlRollout, but also handles what only applies to runs of workflows: stages, and the
// query parameter "skip".
func controlRolloutOrRun(c *call, tx *state.Tx, at scope, verb string) (any, error) {
	if verb == rollout.VerbRetry && c.flag("skip", false) {
		verb = rollout.VerbSkip
	}

	if run, ok := c.rolloutViewer(tx.Before(), at).StagedRun(c.params["rollout"]); ok {
		return controlStages(c, tx, at, run, verb)
	}

	if verb == rollout.VerbSkip {
		return skipHosts(c, tx, at)
	}

	return controlRollout(c, tx, at, verb)
}

// controlStages pauses, resumes, cancels or retries the run of a workflow with stages, on a route for rollouts.
func controlStages(c *call, tx *state.Tx, at scope, run *model.StagedRunRow, verb string) (any, error) {
	if c.query.Has("host") || c.flag("kill", false) {
		return nil, model.Errorf(model.Invalid,
			"run %s has several stages: to use host or kill, specify the rollout of one stage; nothing was done", run.ID)
	}

	if verb == rollout.VerbRetry {
		verb = rollout.VerbRestart
	}

	run, err := controlStagedRun(c, tx, at, run, verb)
	if err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).StagedRollout(run), nil
}

// skipHosts continues the run in the path without its failed hosts, or without the host that it waits for.
func skipHosts(c *call, tx *state.Tx, at scope) (any, error) {
	run, err := c.rolloutViewer(tx.Before(), at).Get(c.params["rollout"])
	if err != nil {
		return nil, err
	}

	if run.Workflow == nil || c.query.Has("host") {
		return nil, model.Errorf(model.Invalid, "skip only applies to all failed hosts in a run of a workflow: "+
			"to continue another rollout without its failed hosts, resume it")
	}

	if err := controlRun(c, tx, at, run, rollout.VerbSkip); err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).Describe(c.rollout), nil
}
