package api

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// actionEndpoints returns the endpoints for actions, which are operations on hosts such as restarting a service. An
// action runs on a selection of hosts as a rollout, or on one host through a route of its own. Those routes are
// generated from rollout.Actions.
func actionEndpoints() map[string]endpoint {
	all := map[string]endpoint{
		"rollouts.start": {
			need:        model.PermVisit,
			secrets:     noSecrets,
			body:        largeBody,
			dryRunField: true,
			write:       withBody(runAction),
		},
		"hosts.retire":       changing(model.PermDeploy, noSecrets, withBody(retireHost)),
		"hosts.observe":      acting(model.PermDeploy, noSecrets, switchMode(rollout.ActionObserve)),
		"hosts.manage":       acting(model.PermDeploy, noSecrets, switchMode(rollout.ActionManage)),
		"host.timeline.show": {need: model.PermView, secrets: noSecrets, outlivesHost: true, read: showTimeline},
		"host.enforcement.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return agents.Enforcement(r, at.host, c.query.Get("resources") != "false"), nil
		}),
		"actions.list": reading(model.PermVisit, noSecrets, func(*call, state.Reader, scope) (any, error) {
			return unpagedList(rollout.Definitions()), nil
		}),
	}

	maps.Copy(all, commandEndpoints())
	for _, action := range rollout.Actions() {
		for _, route := range action.Routes {
			// An action that edits the host, such as installing an application, is served by that object's own endpoints.
			if !route.Edit {
				all[route.Name] = hostActionEndpoint(action, route)
			}
		}
	}

	return all
}

// hostActionEndpoint returns the endpoint that runs an action on the host in the path. Depending on the route, the
// action's arguments are in the body or in the URL.
func hostActionEndpoint(action rollout.Action, route rollout.Route) endpoint {
	perform := func(c *call, tx *state.Tx, at scope, args model.HostAction) (any, error) {
		args.Action = action.Name
		args.Verb = route.Verb
		result, err := c.rolloutServices().Do(tx, at.host, args)
		if err != nil {
			return nil, err
		}

		return actionResponse(c, tx, at, args.Action, result)
	}

	if route.Body {
		return changing(action.Permission, noSecrets, withBody(perform))
	}

	e := acting(action.Permission, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
		return perform(c, tx, at, urlArguments(c, action.Name))
	})

	// The machine is created or destroyed later, so ask the platform now whether that can succeed.
	if action.Name == "provision" || action.Name == "destroy" {
		e.prepare = func(c *call) error { return checkMachineAction(c, action.Name) }
	}

	if action.Name == "destroy" {
		e.after = awaitDestruction
	}

	return e
}

// urlArguments returns the arguments of an action that are in the path and the query.
func urlArguments(c *call, action string) model.HostAction {
	a := model.HostAction{
		Application: c.params["app"],
		Handler:     c.params["handler"],
		Name:        cmp.Or(c.params["svc"], c.params["pkg"], c.params["file"]),
		Release:     c.query.Get("release"),
		For:         c.query.Get("trial"),
	}

	if file, ok := c.params["file"]; ok {
		a.Resource = model.Origin{
			Application: a.Application,
			Type:        cmp.Or(c.params["type"], model.TypeFiles),
			Name:        file,
		}.ID()
	} else if action == "reapply-drift" {
		a.Resource = c.query.Get("resource")
	}

	return a
}

// actionResponse converts the result of an action on one host to the response of that action's route. The type of
// result depends on the action. Most actions return the change that they queued, or a nil change if there was nothing
// to do. For actions about drift, it also sets the message of the audit record.
func actionResponse(c *call, tx *state.Tx, at scope, action string, result any) (any, error) {
	change, isChange := result.(*model.Change)
	switch action {
	case "handler":
		// ComodIT's client compares the raw response with the ids of changes, so it is plain text without quotes or a newline
		// (contract section 2.1).
		if change == nil {
			return text("nothing-to-do"), nil
		}

		return text(change.ID), nil
	case "waive":
		waiver := result.(*model.WaiverRow)
		doc := drift.DescribeWaiver(tx, waiver)
		c.summary = "waived the drift of " + doc.Resource + " on " + doc.Host + ": " + waiver.Reason
		return doc, nil
	case "revoke":
		// The transaction has deleted the waiver, so describe it in the earlier state.
		doc := drift.DescribeWaiver(tx.Before(), result.(*model.WaiverRow))
		c.summary = "revoked the waiver for " + doc.Resource + " of " + doc.Host
		return doc, nil
	case "provision":
		return machineResponse(tx, at, nil)
	case "destroy":
		if _, remains := state.Get[model.MachineRow](tx, at.host.ID); remains {
			c.summary = "Ask the platform to destroy the machine"
		}
	case "pause":
		// at.host was read before the action paused it, so read the host again.
		host, _ := state.Get[model.HostRow](tx, at.host.ID)
		return host.Pause, nil
	case "resume":
		return done{true}, nil
	}

	// An action that writes the desired state gets its change only when the request is delivered.
	if isChange && change == nil && action == "service" {
		return afterDelivery(func() (any, error) {
			for _, planned := range delivery.PlannedChanges(tx) {
				if planned.HostID == at.host.ID {
					change = planned
				}
			}

			return queuedChangeResponse(c, tx, at, change, nil)
		}), nil
	}

	if isChange {
		return queuedChangeResponse(c, tx, at, change, nil)
	}

	// The remaining actions have an empty response.
	return nil, nil
}

// rolloutServices returns the server's services that the rules for rollouts need.
func (c *call) rolloutServices() rollout.World {
	return rollout.World{
		Select:      selectFor(c.srv.cfg.Fleet),
		Driver:      c.srv.cfg.Machines.Driver,
		AgentBinary: c.srv.cfg.AgentBinary,
	}
}

// runAction starts an action, such as restarting a service, on the hosts that the body selects. It returns the new
// rollout, which tracks the action across those hosts. The caller must be allowed to run the action on every one of
// them. A selector that could match more hosts than intended must be confirmed with "yes": true in the body, and the
// error lists the hosts.
func runAction(c *call, tx *state.Tx, at scope, req model.ActionRequest) (any, error) {
	for _, name := range []string{"waves", "batch", "max_failures", "maxFailures", "canary", "check", "soak"} {
		// Silently ignoring such a field would run the action on all hosts at the same time.
		if model.Sends(c.body, name) {
			return nil, model.Errorf(model.Invalid,
				"%s: specify batch, max_failures, canary, check and soak as parameters of the URL, not in the body", name)
		}
	}

	// Select in the state before the transaction, so that concurrent edits of hosts cause no conflict.
	view := tx.Before()
	hosts, selected, err := actionHosts(c, view, at, req)
	if err != nil {
		return nil, err
	}

	if definition, err := rollout.ActionNamed(req.Action); err == nil {
		c.hostAction = definition.Name
	}

	if err := at.checkMayActOnAll(view, hosts, &req.HostAction); err != nil {
		return nil, err
	}

	// Hosts that are listed by name need no confirmation, and neither does a dry run, which changes nothing.
	needsConfirmation := selected.NeedsConfirmation && req.Hosts == nil
	if needsConfirmation && !req.Yes && !tx.IsDryRun() {
		return nil, &orchestrate.InUseError{
			Hosts: hosts,
			Refused: model.Errorf(model.Invalid,
				`q has bare words, which match parts of names, a value that matches nothing, or an exclusion that may miss `+
					`its hosts%s: send "yes": true if these %d hosts are meant`,
				inParentheses(selected.Warnings), len(hosts)),
		}
	}

	// startAction replaces c.selection, which feeds a dry run's plan, so the warnings are added afterward.
	doc, err := startAction(c, tx, at, req, hosts)
	c.selection.Warnings = selected.Warnings
	c.selection.Confirm = needsConfirmation
	return doc, err
}

// retireHost starts the rollout that retires the host in the path.
func retireHost(c *call, tx *state.Tx, at scope, action model.HostAction) (any, error) {
	action.Action = rollout.ActionRetire

	// A rollout reports a host's refusal only in its turn. With a single host, the request can fail instead.
	resolve.WearBlindfold(tx)
	trial := state.DryRun(tx.Before(), tx.Actor())
	if _, err := c.rolloutServices().Do(trial, at.host, action); err != nil {
		return nil, err
	}

	return startAction(c, tx, at, model.ActionRequest{HostAction: action}, []*model.HostRow{at.host})
}

// switchMode returns a function that starts the rollout of an action that switches the mode of the host in the path.
func switchMode(action string) func(c *call, tx *state.Tx, at scope) (any, error) {
	return func(c *call, tx *state.Tx, at scope) (any, error) {
		req := model.ActionRequest{HostAction: model.HostAction{Action: action}}
		return startAction(c, tx, at, req, []*model.HostRow{at.host})
	}
}

// startAction starts an action on hosts as a rollout, which tracks its progress, and returns the rollout's document.
// The query says how to divide the hosts into waves, the batches that are changed together. The caller's permission to
// run the action on the hosts must already have been checked.
func startAction(c *call, tx *state.Tx, at scope, req model.ActionRequest, hosts []*model.HostRow) (any, error) {
	view := tx.Before()
	waves, err := parseWaves(c, view, at)
	if err != nil {
		return nil, err
	}

	if err := checkMayRunHealthCheck(c, view, at, waves, hosts); err != nil {
		return nil, err
	}

	// Later waves start after this request has ended, so the rollout stores whose permissions apply to them.
	waves.Author = c.caller.asActor()

	// Planning for many hosts is expensive, so wait for the organization's share of the CPU.
	state.Admit(tx, at.org.ID)

	// The built-in library has applications that an organization must copy before it can install them. That copy cannot be
	// made here, because the action is first tried on the state before this transaction, which would not have it.
	if req.Action == "install" && isOnlyInLibrary(view, at, req.Application) {
		return nil, model.Errorf(model.Invalid,
			"only the library has the application %q: add it first, with muster library add %[1]s", req.Application)
	}

	if c.rollout, c.selection, err = c.rolloutServices().Start(tx, at.org.ID, req, hosts, waves); err != nil {
		return nil, err
	}

	warnOfSiteAction(c, tx, at, req.HostAction, hosts)
	c.summarizeRollout(c.rollout.Title + auditedCommand(view, at, c.rollout, hosts))

	// These reads only build the response, so they need not conflict with concurrent writes.
	return c.rolloutViewer(tx.Untracked(), at).Describe(c.rollout), nil
}

// actionHosts returns the hosts that an action is for: those that match the selector req.Q and, if req.Hosts is set,
// are also named there. selected is the selector's full result, with its warnings. It returns Invalid if a named host
// is unknown or no host remains.
func actionHosts(
	c *call, view *state.View, at scope, req model.ActionRequest,
) (hosts []*model.HostRow, selected *fleet.Selection, err error) {
	if strings.TrimSpace(req.Q) == "" && len(req.Hosts) == 0 {
		return nil, nil, model.Errorf(model.Invalid,
			`no hosts are selected: specify a selector in q, or their names in hosts; "*" selects all`)
	}

	isNamed := map[string]bool{}
	for _, name := range req.Hosts {
		h, err := at.findHost(view, "hosts", name)
		if err != nil {
			return nil, nil, err
		}

		isNamed[h.ID] = true
	}

	// An empty selector matches all hosts, so a list of names also works on its own.
	selected, err = c.selectHosts(view, at, req.Q)
	if err != nil {
		return nil, nil, err
	}

	for _, h := range selected.Hosts {
		if req.Hosts == nil || isNamed[h.Row.ID] {
			hosts = append(hosts, h.Row)
		}
	}

	if len(hosts) == 0 {
		return nil, nil, model.Errorf(model.Invalid, "no host matches %.200q: nothing was done", req.Q)
	}

	return hosts, selected, nil
}

// checkMayActOnAll returns an error unless the caller may run an action on all of the hosts. A Forbidden error carries
// the refused hosts, so that the response can name them. An unknown action returns Invalid.
func (at scope) checkMayActOnAll(r state.Reader, hosts []*model.HostRow, action *model.HostAction) error {
	definition, err := rollout.ActionNamed(action.Action)
	if err != nil {
		return err
	}

	refused := slices.DeleteFunc(slices.Clone(hosts), func(h *model.HostRow) bool {
		return at.grants.OnHost(h).Has(definition.Permission)
	})
	if len(refused) > 0 {
		return &orchestrate.InUseError{
			Hosts: refused,
			Refused: model.Errorf(model.Forbidden,
				"your groups do not allow this on %d of the %d hosts, because it requires the %s permission. Ask an "+
					"administrator for access, or remove those hosts from the selection",
				len(refused), len(hosts), definition.Permission),
		}
	}

	// Moving a host also needs access to the target environment.
	for _, h := range hosts {
		if err := at.checkMayAct(r, h, action); err != nil {
			return err
		}
	}

	return nil
}

// checkMayAct checks the permissions that an action needs beyond its host. Only a move has any: in the target
// environment.
func (at scope) checkMayAct(r state.Reader, h *model.HostRow, a *model.HostAction) error {
	if a.Action != "move" || a.Environment == "" {
		return nil
	}

	return at.checkMayMoveTo(r, h, a.Environment)
}

// completePlan adds to the result of a dry run what the request collected while it ran: how its hosts would be divided
// into waves (batches), notes about gates (approvals and maintenance windows), the selected and skipped hosts, and the
// workflows that it would trigger.
func completePlan(c *call, r state.Reader, at scope, plan *model.Plan) {
	plan.Groups = orchestrate.GroupHosts(plan.Hosts)
	plan.Adoption = c.selection.Adoption
	plan.Gates = c.gates.notes
	if c.rollout != nil {
		plan.Waves = c.rollout.Waves
		plan.ByEnvironment = len(c.rollout.Environments)+len(c.rollout.Soaks) > 0
		if len(plan.Environments) == 1 {
			// An environment that the request itself creates or renames is not found.
			if env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, plan.Environments[0]); err == nil {
				plan.Waves = c.rollout.EffectiveWaves(env.ID)
				plan.ByEnvironment = false
			}
		}

		// The canary is the host that is changed first. The rollout stores its id, so prefer the name that the caller wrote.
		plan.Waves.Canary = cmp.Or(c.query.Get("canary"), c.selection.Waves.Canary, inheritedCanary(r, at, c.rollout))
		if c.rollout.Unreleased && c.rollout.Halt == model.RolloutPaused {
			plan.Gates = append(plan.Gates, "this would join a paused rollout, so no host gets it until you resume that")
		}
	}

	// Only requests that act on a selection of hosts fill in these fields.
	if selection := c.selection; selection.Selected != nil {
		plan.Description = selection.Description
		plan.Selected = selection.Selected
		plan.Skipped = selection.Skipped
		plan.Missed = selection.Missed
		plan.Refused = selection.Refused
		plan.Count = selection.Count
		plan.LeftOut = max(plan.LeftOut, selection.LeftOut)
		plan.Confirm = selection.Confirm
		plan.Warnings = selection.Warnings
		plan.Operations = selection.Operations

		// An action is tried only on its first hosts. It has a revision if it edits the desired state.
		if c.gates.isReview && c.rollout != nil && len(c.rollout.Revisions) > 0 {
			plan.AddUnknownSecrets(untriedHosts(&selection))
		}
	}

	plan.Operations = slices.Concat(plan.Operations, c.triggered.operations)
	plan.Warnings = append(plan.Warnings, triggerWarnings(c, true)...)
}

// untriedHosts returns the names of the hosts that the preview of an action counts in LeftOut.
func untriedHosts(preview *model.Plan) []string {
	isMissed := map[string]bool{}
	for _, group := range preview.Missed {
		for _, name := range group.Hosts {
			isMissed[name] = true
		}
	}

	names := slices.DeleteFunc(slices.Clone(preview.Selected), func(name string) bool { return isMissed[name] })
	return names[max(0, len(names)-preview.LeftOut):]
}

// inheritedCanary returns the name of a rollout's canary, or "" if it has none or the caller may not read that host.
func inheritedCanary(r state.Reader, at scope, ro *model.RolloutRow) string {
	host, ok := state.Get[model.HostRow](r, ro.Waves.Canary)
	if !ok || !at.mayRead(host) {
		return ""
	}

	return host.Name
}
