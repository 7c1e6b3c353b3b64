package api

import (
	"errors"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// orchestrationRunEndpoints returns the endpoints that start, show and control runs of orchestrations, which ComodIT
// calls contexts. The rules check permissions on each host, so a caller can follow or control a run without a role at
// the organization.
func orchestrationRunEndpoints() map[string]endpoint {
	all := map[string]endpoint{
		"orchestrations.run":      acting(model.PermOperate, noSecrets, runOrchestration),
		"host.orchestrations.run": acting(model.PermOperate, noSecrets, runOrchestration),
		"orchestrations.contexts.list": reading(model.PermView, noSecrets,
			func(c *call, r state.Reader, at scope) (any, error) {
				o, err := lookup.ByName[model.OrchestrationRow](r, at.org.ID, c.params["orch"])
				if err != nil {
					return nil, err
				}

				return list(c.rolloutViewer(r, at).Contexts(o.ID)), nil
			}),
		"orchestrations.contexts.show": reading(model.PermVisit, noSecrets,
			func(c *call, r state.Reader, at scope) (any, error) {
				ro, err := orchestrationRun(c, r, at)
				if err != nil {
					return nil, err
				}

				return c.rolloutViewer(r, at).Context(ro), nil
			}),
	}

	addControls(all, "orchestrations.contexts.", model.PermVisit, controlOrchestration)
	return all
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
		withBody(func(c *call, tx *state.Tx, at scope, req model.RestartRequest) (any, error) {
			if req.SkipError {
				return control(c, tx, at, rollout.VerbSkip)
			}

			return control(c, tx, at, rollout.VerbRestart)
		}))
}

// runOrchestration runs an orchestration on its hosts, or on the host in the path.
func runOrchestration(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := lookup.ByName[model.OrchestrationRow](tx, at.org.ID, c.params["orch"])
	if err != nil {
		return nil, err
	}

	if err := startOrchestration(c, tx, at, rollout.RunRequest{Orchestration: row}); err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).Context(c.rollout), nil
}

// startOrchestration completes req with the caller, the host in the path and the waves in the query, and starts the run
// as the request's rollout.
func startOrchestration(c *call, tx *state.Tx, at scope, req rollout.RunRequest) (err error) {
	req.Author = c.caller.asActor()
	if req.Waves, err = parseWaves(c, tx.Before(), at); err != nil {
		return err
	}

	if at.host != nil {
		req.Hosts = []*model.HostRow{at.host}
	}

	state.Admit(tx, at.org.ID)
	if c.rollout, c.selection, err = c.rolloutServices().StartRun(tx, req); err != nil {
		return err
	}

	c.summary = "rollout " + c.rollout.ID + ": " + c.rollout.Title
	return nil
}

// orchestrationRun returns the run in the path. A caller who may not see it does not learn whether its orchestration
// exists.
func orchestrationRun(c *call, r state.Reader, at scope) (*model.RolloutRow, error) {
	var id string
	if o, err := lookup.ByName[model.OrchestrationRow](r, at.org.ID, c.params["orch"]); err == nil {
		id = o.ID
	}

	return c.rolloutViewer(r, at).GetRun(id, c.params["ctx"])
}

// controlOrchestration applies a verb, such as pause or resume, to the run in the path, and returns the run's document.
// A run of an orchestration carries out its operations on one host after another, and is stored as a rollout. It
// returns a Forbidden error if the caller may not apply the verb.
func controlOrchestration(c *call, tx *state.Tx, at scope, verb string) (any, error) {
	run, err := orchestrationRun(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	if err := controlRun(c, tx, at, run, verb); err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).Context(c.rollout), nil
}

// controlRun applies a verb to the run of an orchestration, and makes the result the request's rollout.
func controlRun(c *call, tx *state.Tx, at scope, run *model.RolloutRow, verb string) (err error) {
	if !c.rolloutViewer(tx.Before(), at).May(run, verb) {
		return errForbidden()
	}

	if c.rollout, err = rollout.ControlRun(tx, run, verb); err != nil {
		return err
	}

	// A run can be bound to the plan of a reviewed dry run, and halts if a host would now receive something else. The
	// caller can resume it by accepting a new plan. An earlier approval does not cover that plan, so the hosts that differ
	// may need approval again.
	if err := declareNewPlan(c, tx, run); err != nil {
		return err
	}

	// When a dry run resumes a halted run that is bound to a reviewed plan, show what the remaining hosts would receive.
	// The caller can then accept that by the new plan's id.
	if tx.IsDryRun() && run.Plan != "" && run.Halt != "" && c.rollout.Halt == "" {
		c.selection, err = c.rolloutServices().PreviewRest(tx, *run, at.mayRead)
	}

	return err
}

// selectFor returns an implementation of rollout.World.Select, which evaluates a selector with the current permissions
// of a stored actor. It refuses a selector that would need a confirmation, because nobody is there to confirm it.
func selectFor(index *fleet.Index) func(state.Reader, string, model.JobActor, string) ([]*model.HostRow, error) {
	return func(r state.Reader, orgID string, actor model.JobActor, query string) (hosts []*model.HostRow, err error) {
		at, ok := scopeOfActor(r, actor, orgID)
		if !ok {
			return nil, model.Errorf(model.Forbidden, "%s has no permissions in the organization anymore", actor.Name)
		}

		// Match only the hosts and settings that the actor may see. The argument false leaves secrets unmasked if the actor
		// may see them.
		selected, err := index.Get(r, orgID).Select(query, at.fleetAccess(at.sees(r, false)))
		if err != nil {
			return nil, err
		}

		if selected.Unsafe {
			return nil, model.Errorf(model.Invalid,
				"the selector has bare words, which match parts of names, or an exclusion that may miss its hosts%s: "+
					"write terms like name:web*, and exclude only hosts that exist", inParentheses(selected.Warnings))
		}

		selected.SortByName()
		for _, h := range selected.Hosts {
			hosts = append(hosts, h.Row)
		}

		return hosts, nil
	}
}

// checkProcedures validates the orchestrations and pipelines that a transaction has written, and checks that the caller
// may edit them. It returns Invalid or Forbidden.
func (at scope) checkProcedures(tx *state.Tx) error {
	if err := at.checkMayStopProcedures(tx); err != nil {
		return err
	}

	for _, change := range state.Changed[model.OrchestrationRow](tx) {
		if change.New == nil {
			continue
		}

		if err := at.checkOrchestration(tx, change.New); err != nil {
			return err
		}
	}

	for _, change := range state.Changed[model.PipelineRow](tx) {
		if change.New == nil {
			continue
		}

		if err := at.checkPipeline(tx, change.New); err != nil {
			return err
		}
	}

	return nil
}

func (at scope) checkOrchestration(tx *state.Tx, o *model.OrchestrationRow) error {
	if err := at.checkMayEditOrchestration(o); err != nil {
		return err
	}

	if _, err := selector.Parse(o.Selector); err != nil {
		return model.Errorf(model.Invalid, "the selector is invalid: %s", err.Error())
	}

	return rollout.ValidateOperations(tx, o)
}

// checkPipeline requires that the caller may edit every orchestration that the pipeline runs.
func (at scope) checkPipeline(tx *state.Tx, p *model.PipelineRow) error {
	for _, stage := range p.Stages {
		for _, step := range stage.Steps {
			if _, err := selector.Parse(step.Selector); err != nil {
				return model.Errorf(model.Invalid, "the selector of stage %q is invalid: %s", step.Name, err.Error())
			}

			o, ok := state.Get[model.OrchestrationRow](tx, step.OrchestrationID)
			if !ok {
				continue
			}

			if err := at.checkMayEditOrchestration(o); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkMayEditOrchestration returns Forbidden unless the caller has the permissions that an orchestration needs
// everywhere in the organization. Jobs and triggers run it with somebody else's permissions, on hosts that are not
// known yet.
func (at scope) checkMayEditOrchestration(o *model.OrchestrationRow) error {
	needed := []model.Permission{o.Permission()}
	if slices.ContainsFunc(o.Operations, overridesService) {
		needed = append(needed, model.PermDeploy)
	}

	for _, permission := range needed {
		if !at.grants.Everywhere().Has(permission) {
			return model.Errorf(model.Forbidden, "workflow %q may run with the permissions of others, "+
				"so you need the %s permission in the whole organization: ask an administrator", o.Name, permission)
		}
	}

	return nil
}

// overridesService reports whether an operation enables or disables a service, which edits the host's desired state.
func overridesService(op model.OperationRow) bool {
	action := op.ServiceAction
	return action != nil && slices.Contains([]string{"ENABLE", "DISABLE"}, strings.ToUpper(action.Action))
}

// triggeredRuns holds the orchestration runs that a transaction has started by changing settings.
type triggeredRuns struct {
	runs       []*model.RolloutRow
	operations []model.PlanOperations // only in a dry run
}

// triggerRuns starts the orchestrations that are triggered by the settings which a transaction has changed. If one
// cannot run, the whole request fails. It must be called after beginRollout.
func triggerRuns(c *call, tx *state.Tx, at scope) (err error) {
	if at.org == nil || c.partOfSite || !c.flag("trigger_orchestration_handler", true) {
		return nil
	}

	runs, err := c.rolloutServices().Trigger(tx, at.org.ID, c.rollout, c.caller.asActor())
	if err != nil {
		refused, ok := errors.AsType[*model.Error](withHostNames(tx, at, err))
		if !ok || len(refused.Messages) == 0 {
			return err
		}

		const why = "the setting triggers a workflow that cannot run, " +
			"so nothing was done (trigger_orchestration_handler=false leaves it out): "
		return &model.Error{
			Code:     refused.Code,
			Messages: append([]string{why + refused.Messages[0]}, refused.Messages[1:]...),
		}
	}

	c.triggered = triggeredRuns{runs, rollout.TriggeredOperations(tx)}
	return nil
}

// triggerWarnings names the runs that a write has triggered.
func triggerWarnings(c *call, dryRun bool) (all []string) {
	for _, ro := range c.triggered.runs {
		if dryRun {
			all = append(all, "this would start workflow "+ro.Orchestration.Name)
		} else {
			all = append(all, "this starts workflow "+ro.Orchestration.Name+": see muster rollout show "+ro.ID)
		}
	}

	return all
}
