package api

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/comodit"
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
	doc := func(c *call, r state.Reader, at scope, row *model.WorkflowRow) spec.Orchestration {
		return comodit.Orchestration(r, row, c.showOptions(at.grants.At("", "")), at.mayRead)
	}
	orchestrations := viewObjects(comodit.Orchestrations, model.WithSteps, doc,
		func(_ *call, tx *state.Tx, w *model.WorkflowRow, doc spec.Orchestration) (*model.WorkflowRow, error) {
			return comodit.PutOrchestration(tx, w, doc)
		})
	orchestrations.secrets = marksSecrets

	all := orchestrations.endpoints()
	all["host.orchestrations.list"] = reading(model.PermView, marksSecrets,
		func(c *call, r state.Reader, at scope) (any, error) {
			docs := []spec.Orchestration{}

			// An orchestration chooses its hosts by host groups, or by a selector if it has one.
			groups := lookup.HostgroupsOf(r, at.host.ID)
			for _, row := range comodit.Orchestrations.List(r, at.org.ID) {
				includesHost := slices.ContainsFunc(groups, func(group *model.HostgroupRow) bool {
					return slices.Contains(row.Hostgroups, group.ID)
				})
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

// handlerParts describes the handlers of an orchestration.
func handlerParts() workflowParts[spec.OrchestrationHandler] {
	type handler = spec.OrchestrationHandler
	return workflowParts[handler]{
		view:  comodit.Orchestrations,
		param: "handler",
		name:  func(h handler) string { return h.Name },
		list: func(_ *call, _ state.Reader, w *model.WorkflowRow) ([]handler, error) {
			return comodit.Handlers(w), nil
		},
		put: func(_ *call, tx *state.Tx, w *model.WorkflowRow, all []handler) (*model.WorkflowRow, error) {
			return comodit.PutHandlers(tx, w, all)
		},
		complete: func(h *handler, old handler) {
			h.UUID = cmp.Or(old.UUID, model.NewID())
			h.Version = old.Version + 1
			h.Triggers = append([]string{}, h.Triggers...)
		},
	}
}

// orchestrationRunEndpoints returns the endpoints that start, show and control runs of orchestrations, which ComodIT
// calls contexts. The rules check permissions on each host, so a caller can follow or control a run without a role at
// the organization.
func orchestrationRunEndpoints() map[string]endpoint {
	all := map[string]endpoint{
		"orchestrations.run":           acting(model.PermOperate, noSecrets, runOrchestration),
		"host.orchestrations.run":      acting(model.PermOperate, noSecrets, runOrchestration),
		"orchestrations.contexts.list": listContexts(comodit.Orchestrations, comodit.OrchestrationContext),
		"orchestrations.contexts.show": reading(model.PermVisit, noSecrets,
			func(c *call, r state.Reader, at scope) (any, error) {
				ro, err := orchestrationRun(c, r, at)
				if err != nil {
					return nil, err
				}

				return orchestrationContext(c.rolloutViewer(r, at), ro), nil
			}),
	}

	addControls(all, "orchestrations.contexts.", model.PermVisit, controlOrchestration)
	return all
}

// runOrchestration runs an orchestration on its hosts, or on the host in the path.
func runOrchestration(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := comodit.Orchestrations.Find(tx, at.org.ID, c.params["orch"])
	if err != nil {
		return nil, err
	}

	if err := startSteps(c, tx, at, rollout.RunRequest{Workflow: row}); err != nil {
		return nil, err
	}

	return orchestrationContext(c.rolloutViewer(tx.Untracked(), at), c.rollout), nil
}

// orchestrationRun returns the run in the path. A caller who may not see it does not learn whether its orchestration
// exists.
func orchestrationRun(c *call, r state.Reader, at scope) (*model.RolloutRow, error) {
	var id string
	if o, err := comodit.Orchestrations.Find(r, at.org.ID, c.params["orch"]); err == nil {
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

	return orchestrationContext(c.rolloutViewer(tx.Untracked(), at), c.rollout), nil
}

func orchestrationContext(v rollout.Viewer, ro *model.RolloutRow) spec.OrchestrationContext {
	return comodit.OrchestrationContext(v, v.DescribeRun(ro))
}
