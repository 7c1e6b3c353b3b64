package api

import (
	"slices"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// orchestrationEndpoints returns the endpoints that define orchestrations. An orchestration is a named sequence of
// operations for a set of hosts.
//
// It also returns the endpoint that lists the orchestrations which include a given host.
func orchestrationEndpoints() map[string]endpoint {
	doc := func(c *call, r state.Reader, at scope, row *model.OrchestrationRow) model.Orchestration {
		return document.Orchestration(r, row, c.showOptions(at.grants.At("", "")), at.mayRead)
	}
	all := objects[model.OrchestrationRow, model.Orchestration, *model.OrchestrationRow]{
		read:    model.PermView,
		change:  model.PermOperate,
		secrets: marksSecrets,
		doc:     doc,
		create:  created(orchestrate.CreateOrchestration),
		update:  updated(orchestrate.UpdateOrchestration),
		remove:  orchestrate.DeleteOrchestration,
		copying: model.PermOperate,
		clone:   orchestrate.CloneOrchestration,
	}.endpoints()

	all["host.orchestrations.list"] = reading(model.PermView, marksSecrets,
		func(c *call, r state.Reader, at scope) (any, error) {
			docs := []model.Orchestration{}

			// An orchestration chooses its hosts by host groups, or by a selector if it has one.
			grouped := document.OrchestrationsOfHost(r, at.org.ID, at.host.ID)
			for _, row := range lookup.All[model.OrchestrationRow](r, at.org.ID) {
				includesHost := slices.ContainsFunc(grouped, func(o *model.OrchestrationRow) bool { return o.ID == row.ID })
				if row.Selector != "" {
					selected, err := c.selectHosts(r, at, row.Selector) // a query that has become invalid has no hosts
					includesHost = err == nil && slices.ContainsFunc(selected.Hosts, func(h *fleet.Host) bool {
						return h.Row.ID == at.host.ID
					})
				}

				if includesHost {
					docs = append(docs, doc(c, r, at, row))
				}
			}

			return list(docs), nil
		})

	return all
}

// orchestrationHandlerEndpoints returns the endpoints of an orchestration's handlers.
func orchestrationHandlerEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"orchestrations.handlers.list": reading(model.PermView, noSecrets,
			withOrchestration(func(_ *call, _ state.Reader, row *model.OrchestrationRow) (any, error) {
				return list(row.Handlers), nil
			})),
		"orchestrations.handlers.show": reading(model.PermView, noSecrets,
			withOrchestration(func(c *call, _ state.Reader, row *model.OrchestrationRow) (any, error) {
				return document.OrchestrationHandler(row, c.params["handler"])
			})),
		"orchestrations.handlers.create": creating(model.PermOperate, noSecrets,
			withOrchestration(func(c *call, tx *state.Tx, row *model.OrchestrationRow) (any, error) {
				return orchestrate.PutOrchestrationHandler(tx, row.OrgID, row.ID, "", c.body)
			})),
		"orchestrations.handlers.update": changing(model.PermOperate, noSecrets,
			withOrchestration(func(c *call, tx *state.Tx, row *model.OrchestrationRow) (any, error) {
				return orchestrate.PutOrchestrationHandler(tx, row.OrgID, row.ID, c.params["handler"], c.body)
			})),
		"orchestrations.handlers.delete": acting(model.PermOperate, noSecrets,
			withOrchestration(func(c *call, tx *state.Tx, row *model.OrchestrationRow) (any, error) {
				return nil, orchestrate.DeleteOrchestrationHandler(tx, row.OrgID, row.ID, c.params["handler"])
			})),
	}
}

// withOrchestration calls f with the orchestration that the path names.
func withOrchestration[R state.Reader](
	f func(c *call, r R, row *model.OrchestrationRow) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		row, err := lookup.ByName[model.OrchestrationRow](r, at.org.ID, c.params["orch"])
		if err != nil {
			return nil, err
		}

		return f(c, r, row)
	}
}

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

	if err := startSteps(c, tx, at, rollout.RunRequest{Orchestration: row}); err != nil {
		return nil, err
	}

	return c.rolloutViewer(tx.Untracked(), at).Context(c.rollout), nil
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
