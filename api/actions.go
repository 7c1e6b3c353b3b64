package api

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/rollout"
	"github.com/muster-hq/muster/fsm/state"
)

func actionEndpoints() map[string]endpoint {
	fix := acting(auth.Operate, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
		id := c.query.Get("resource")
		if name, ok := c.params["file"]; ok {
			id = model.Origin{Application: c.params["app"], Type: c.params["type"], Name: name}.ID()
		}
		if id != "" {
			var err error
			if id, err = reapplyResource(tx, at.host, id); err != nil {
				return nil, err
			}
		}
		change, err := orchestrate.FixDrift(tx, at.host, id)
		if err == nil && change == nil && id != "" {
			err = model.Errorf(model.NotFound, "host %q has no compliance error %.200q", at.host.Name, id)
		}
		return c.queuedAnswer(tx, at, change, err)
	})
	return map[string]endpoint{
		"rollouts.start":              {need: auth.SeeName, secrets: noSecrets, body: objectBody, dryRunField: true, write: withBody(runAction)},
		"host.drift.reapply":          fix,
		"host.drift.resource.reapply": fix,
		"host.timeline.show":          {need: auth.Read, secrets: noSecrets, outlivesHost: true, read: showTimeline},
		"hosts.pause": changing(auth.Operate, noSecrets, withBody(func(_ *call, tx *state.Tx, at scope, a model.HostAction) (any, error) {
			if err := orchestrate.PauseHost(tx, at.org.ID, at.host.ID, a.For, a.Reason); err != nil {
				return nil, err
			}
			h, _ := state.Get[model.HostRow](tx, at.host.ID)
			return h.Pause, nil
		})),
		"host.enforcement.show": reading(auth.Read, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return agents.Enforcement(r, at.host, c.query.Get("resources") != "false"), nil
		}),
		"hosts.resume": acting(auth.Operate, noSecrets, func(_ *call, tx *state.Tx, at scope) (any, error) {
			return done{true}, orchestrate.ResumeHost(tx, at.org.ID, at.host.ID)
		}),
	}
}

func (c *call) world() rollout.World {
	return rollout.World{Driver: c.srv.cfg.Machines.Driver, AgentBinary: c.srv.cfg.AgentBinary}
}

// runAction begins an action on a selection, if the caller may do it on each of its hosts.
func runAction(c *call, tx *state.Tx, at scope, req model.ActionRequest) (any, error) {
	for _, name := range []string{"waves", "batch", "max_failures", "maxFailures", "canary"} {
		if model.Sends(c.body, name) { // ignoring it would reach all hosts at once
			return nil, model.Errorf(model.Invalid, "%s: give batch, max_failures and canary as parameters of the URL, not in the body", name)
		}
	}
	view := tx.Before()
	hosts, bare, err := c.actionHosts(view, at, req)
	if err != nil {
		return nil, err
	}
	refused := slices.DeleteFunc(slices.Clone(hosts), func(h *model.HostRow) bool { return at.grants.role(h.EnvID(), h.ID).May(auth.Operate) })
	if len(refused) > 0 {
		return nil, &orchestrate.InUseError{Hosts: refused, Refused: model.Errorf(model.Forbidden,
			"your groups do not allow changing %d of the %d hosts: leave them out of the selection", len(refused), len(hosts))}
	}
	for _, h := range hosts {
		if err := at.mayAct(view, h, &req.HostAction); err != nil {
			return nil, err
		}
	}
	if bare && !req.Yes && !tx.IsDryRun() {
		return nil, &orchestrate.InUseError{Hosts: hosts, Refused: model.Errorf(model.Invalid,
			`q has bare words, which match parts of names, or an exclusion that may miss its hosts: send "yes": true if these %d hosts are meant`, len(hosts))}
	}
	waves, err := c.waves(view, at)
	if err != nil {
		return nil, err
	}
	state.Admit(tx, at.org.ID)
	if c.rollout, c.selection, err = c.world().Start(tx, at.org.ID, req, hosts, waves); err != nil {
		return nil, err
	}
	c.selection.Confirm, c.summary = bare, "rollout "+c.rollout.ID+": "+c.rollout.Title
	return c.rollouts(tx.Untracked(), at).Describe(c.rollout), nil
}

// actionHosts returns the hosts of a request, and whether they were selected by bare words. Error: Invalid, also if there are none.
func (c *call) actionHosts(view *state.View, at scope, req model.ActionRequest) (hosts []*model.HostRow, bare bool, err error) {
	if strings.TrimSpace(req.Q) == "" && len(req.Hosts) == 0 {
		return nil, false, model.Errorf(model.Invalid, `which hosts? give a selector in q, or their names in hosts; "*" selects all`)
	}
	named := map[string]bool{}
	for _, name := range req.Hosts {
		h, err := at.findHost(view, "hosts", name)
		if err != nil {
			return nil, false, err
		}
		named[h.ID] = true
	}
	selected, err := c.selectHosts(view, at, req.Q)
	if err != nil {
		return nil, false, err
	}
	for _, h := range selected.Hosts {
		if req.Hosts == nil || named[h.Row.ID] {
			hosts = append(hosts, h.Row)
		}
	}
	if len(hosts) == 0 {
		return nil, false, model.Errorf(model.Invalid, "no host matches %.200q: nothing was done", req.Q)
	}
	return hosts, selected.BareWords && req.Hosts == nil, nil
}

// mayAct checks the rights that an action needs beyond changing its host.
func (at scope) mayAct(r state.Reader, h *model.HostRow, a *model.HostAction) error {
	if a.Action != "move" || a.Environment == "" {
		return nil
	}
	return at.mayMoveTo(r, h, a.Environment)
}

// completePlan adds to the plan of a dry run its groups and waves, and what an action found out about its selection.
func (c *call) completePlan(plan *model.Plan) {
	plan.Groups, plan.Adoption = orchestrate.GroupHosts(plan.Hosts), c.adoption
	if c.rollout == nil {
		return
	}
	plan.Waves = c.rollout.Waves
	plan.Waves.Canary = c.query.Get("canary")
	if s := c.selection; s.Selected != nil {
		plan.Description, plan.Selected, plan.Skipped, plan.Refused = s.Description, s.Selected, s.Skipped, s.Refused
		plan.Count, plan.LeftOut, plan.Confirm = s.Count, s.LeftOut, s.Confirm
	}
}
