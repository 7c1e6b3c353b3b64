package api

import (
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// workflowEndpoints returns the endpoints that define and run workflows.
func workflowEndpoints() map[string]endpoint {
	all := objects[model.WorkflowRow, model.Workflow, *model.WorkflowRow]{
		read:    model.PermView,
		change:  model.PermOperate,
		secrets: noSecrets,
		doc:     workflowDoc,
		create:  createWorkflow,
		update:  updateWorkflow,
		remove:  workflow.Delete,
	}.endpoints()

	all["schedule.show"] = endpoint{need: model.PermView, secrets: noSecrets, run: showSchedule}
	all["workflows.run"] = acting(model.PermOperate, noSecrets, withWorkflow(runWorkflow))
	all["host.workflows.run"] = all["workflows.run"]
	all["workflows.runs.list"] = reading(model.PermView, noSecrets,
		withWorkflow(func(c *call, r state.Reader, at scope, w *model.WorkflowRow) (any, error) {
			return list(workflow.History(c.rolloutViewer(r, at), w, rollout.MaxListedRuns)), nil
		}))

	// Whoever may run a workflow on one host can follow that run, but does not learn which workflows exist.
	all["workflows.runs.show"] = reading(model.PermVisit, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
		w, err := lookup.ByName[model.WorkflowRow](r, at.org.ID, c.params["workflow"])
		if err != nil {
			return nil, rollout.ErrNoRun()
		}

		return workflow.GetRun(c.rolloutViewer(r, at), w, c.params["run"])
	})

	return all
}

// showSchedule returns the next times at which a workflow with the query's schedule would run.
func showSchedule(c *call, view *state.View, _ scope) (any, error) {
	schedule := model.Schedule{Cron: c.query.Get("schedule"), At: c.query.Get("at"), LastRun: view.Now()}
	if err := model.ValidateSchedule("cron", schedule.Cron, "at", schedule.At, ""); err != nil {
		return nil, err
	}

	schedule.Next = schedule.NextRun(view.Now())
	return spec.Schedule{Runs: schedule.Upcoming()}, nil
}

// withWorkflow calls f with the workflow that the path names.
func withWorkflow[R state.Reader](
	f func(c *call, r R, at scope, w *model.WorkflowRow) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		w, err := lookup.ByName[model.WorkflowRow](r, at.org.ID, c.params["workflow"])
		if err != nil {
			return nil, err
		}

		return f(c, r, at, w)
	}
}

func workflowDoc(c *call, r state.Reader, at scope, w *model.WorkflowRow) model.Workflow {
	doc := document.Workflow(r, w)
	if w.HasSchedule() {
		doc.NextRuns = w.Schedule.Upcoming()
		doc.OwnerMark = scheduleOwner(r, w)
	}

	// If r is a transaction, the progress of a run must not conflict with it.
	if runs := workflow.History(c.rolloutViewer(state.Committed(r), at), w, 1); len(runs) > 0 {
		doc.LastRun = &runs[0]
	}

	return doc
}

func scheduleOwner(r state.Reader, w *model.WorkflowRow) model.OwnerMark {
	return model.OwnerMark{Owner: account.ActorName(r, w.Schedule.OwnedBy), OwnerProblem: access.ScheduleReason(r, w)}
}

func workflowCaller(c *call) workflow.Caller {
	return workflow.Caller{Actor: c.caller.asActor(), World: c.rolloutServices(), IsSite: c.partOfSite}
}

func createWorkflow(c *call, tx *state.Tx, at scope, doc model.Workflow) (*model.WorkflowRow, error) {
	w, err := workflow.Create(tx, at.org.ID, doc, workflowCaller(c))
	if err != nil {
		return nil, err
	}

	return w, checkSelectors(c, tx, at, model.Workflow{}, doc)
}

func updateWorkflow(c *call, tx *state.Tx, at scope, id string) (*model.WorkflowRow, error) {
	w, _ := state.Get[model.WorkflowRow](tx, id) // the endpoint has found it
	old := document.Workflow(tx, w)
	doc, err := model.Merge(old, c.body)
	if err != nil {
		return nil, err
	}

	if w, err = workflow.Replace(tx, w, doc, workflowCaller(c)); err != nil {
		return nil, err
	}

	return w, checkSelectors(c, tx, at, old, doc)
}

// checkSelectors returns an Invalid error if a workflow gets a selector that its runs would refuse. A site's selectors
// are not evaluated, because the same request may create the roles and environments that they name.
func checkSelectors(c *call, tx *state.Tx, at scope, old, doc model.Workflow) error {
	if c.partOfSite {
		return workflow.CheckNoBareWords(doc)
	}

	known := workflow.SelectorsOf(old)
	for _, text := range workflow.SelectorsOf(doc) {
		if text == "" || slices.Contains(known, text) {
			continue
		}

		state.Admit(tx, at.org.ID)
		if _, err := c.rolloutServices().Select(tx.Before(), at.org.ID, c.caller.asActor(), text); err != nil {
			return err
		}

		known = append(known, text)
	}

	return nil
}

// runWorkflow starts a run with the caller's permissions. The host in the path or the selector in the query replaces
// the workflow's own hosts.
func runWorkflow(c *call, tx *state.Tx, at scope, w *model.WorkflowRow) (_ any, err error) {
	query := c.query.Get("q")
	hasOtherHosts := at.host != nil || query != ""
	isScheduled := c.flag("scheduled", false)
	switch {
	case c.query.Has("q") && query == "":
		return nil, model.Errorf(model.Invalid, "q is empty: specify a selector, or omit the parameter; nothing was done")
	case isScheduled && (hasOtherHosts || !w.HasSchedule()):
		return nil, model.Errorf(model.Invalid,
			"scheduled requires a workflow with a schedule, and no other hosts: omit it; nothing was done")
	case w.Kind != model.WithSteps && hasOtherHosts:
		return nil, model.Errorf(model.Invalid,
			"only a workflow with steps can run on other hosts than its own: omit the hosts; nothing was done")
	}

	var id string
	switch {
	case isScheduled || w.Kind == model.WithAction:
		if w, err = startScheduled(c, tx, at, w); err == nil {
			id = w.Schedule.LastRunID()
		}
	case w.Kind == model.WithSteps:
		err = startSteps(c, tx, at, rollout.RunRequest{Workflow: w, Selector: query})
		id = rolloutID(c)
	default:
		var run *model.StagedRunRow
		if run, err = startStages(c, tx, at, w); err == nil {
			id = run.ID
		}
	}

	if err != nil {
		return nil, err
	}

	if run, err := c.rolloutViewer(tx.Untracked(), at).WorkflowRun(id); err == nil {
		run.Workflow = w.Name
		return run, nil
	}

	// An action or a scheduled run has no rollout if it changes no host.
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
