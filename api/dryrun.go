package api

import (
	"net/http"
	"strings"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// wantsDryRun parses the query parameter dry_run. An invalid value is an error, because ignoring it would make the
// change for real.
func wantsDryRun(c *call) (bool, error) {
	if !c.query.Has("dry_run") || !c.endpoint.changes(c.req.Method) {
		return false, nil
	}

	switch strings.ToLower(c.query.Get("dry_run")) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}

	return false, model.Errorf(model.Invalid, "dry_run: specify true or false, not %q; nothing was done",
		c.query.Get("dry_run"))
}

// bodyWantsDryRun reports whether the body's field dry_run is set. A body that cannot be decoded is left for the
// endpoint to refuse.
func bodyWantsDryRun(c *call) bool {
	if !c.endpoint.dryRunField {
		return false
	}

	req, err := model.Decode[model.ActionRequest](c.body)
	return err == nil && req.DryRun
}

// dryRun authorizes and runs a dry run that did not come through the middleware as one: it was requested in the body,
// or it is the review of a stored request.
func dryRun(c *call) (reply, error) {
	view, err := authorizeDryRun(c)
	if err != nil {
		return reply{}, err
	}

	return runDryRun(c, view)
}

// authorizeDryRun checks the caller's credentials and permissions in an up-to-date view, and returns that view. An
// endpoint without a transaction is not run at all, so it needs no check and gets no view.
func authorizeDryRun(c *call) (*state.View, error) {
	if !c.endpoint.isWrite() {
		return nil, nil
	}

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	return view, authorizeInView(c, view)
}

// runDryRun responds with the plan of a request: the objects and hosts that it would change. It runs the endpoint in a
// transaction that is never committed. view is the result of authorizeDryRun.
func runDryRun(c *call, view *state.View) (reply, error) {
	// An endpoint without a transaction cannot be tried safely, so it is not run at all.
	if !c.endpoint.isWrite() {
		return encode(http.StatusOK, model.Plan{
			DryRun:  true,
			Objects: []model.PlanObjects{},
			Hosts:   []model.PlanHost{},
			Untried: "nothing was done; this request changes nothing that a plan could show, so it was not tried, either",
		})
	}

	if err := prepareDryRun(c); err != nil {
		return reply{}, err
	}

	// tryWrite takes the organization's share of the CPU, which must be released.
	defer c.releaseCPUSlot()

	var plan model.Plan
	var at scope
	var tried *state.Tx
	err := tryWrite(c, view, func(tx *state.Tx, txScope scope) error {
		at = txScope
		tried = tx

		// The client can send this id with the real request, which then fails if it would do anything else.
		id, err := dryRunPlanID(c, tx, at)
		if err != nil {
			return err
		}

		machines, err := planMachines(c, tx, at)
		if err != nil {
			return err
		}

		if err := c.repairs.Preview(tx); err != nil {
			return err
		}

		// A request outside of an organization shows no hosts.
		mayRead := func(*model.HostRow) bool { return false }
		if at.org != nil {
			mayRead = at.mayRead
		}

		plan, err = orchestrate.DryRun(c.req.Context(), tx, mayRead, c.sees(tx, at))
		plan.ID = id
		plan.Machines = machines
		plan.SiteWarnings = c.siteWarnings
		plan.HiddenAdditions = additionWarnings(tx, at)
		plan.Site = c.selection.Site
		plan.DeletedSecrets = c.selection.DeletedSecrets
		plan.LeftAlone = c.selection.LeftAlone
		plan.Offboarding = c.selection.Offboarding
		c.repairs.AddToPlan(tx, &plan)
		return err
	})
	if err != nil {
		return reply{}, err
	}

	// These steps ask agents, so they run after the transaction.
	if at.org != nil {
		addPredictions(c, view, at, &plan)
		addMachineDiffs(c, view, tried, at, &plan)
		completePlan(c, view, at, &plan)
		addReturning(tried, &plan)
	}

	c.addWarnings(c.machineWarnings)
	c.setStateHeaders(view.Epoch(), view.Index())
	return encode(http.StatusOK, plan)
}

// prepareDryRun reads the body, unless the call already has it, and calls the endpoint's prepare step.
func prepareDryRun(c *call) error {
	var err error
	if c.body == nil {
		err = readBody(c)
	} else {
		err = admitDecoding(c)
	}

	if err != nil || c.endpoint.prepare == nil {
		return err
	}

	return c.endpoint.prepare(c)
}

// tryWrite runs the endpoint in a transaction that is never committed, and then calls then with that transaction. Like
// commitWrite, it tries again with deferred changes if the result is too large.
func tryWrite(c *call, view *state.View, then func(tx *state.Tx, at scope) error) error {
	err := state.DryRun(view, c.caller.name).Try(func(tx *state.Tx) error {
		release := tx.Until(currentContext{&c.request})
		defer release()

		state.Admit(tx, c.party())
		at, _, err := checkedWrite(c, tx, c.endpoint.write)
		if err != nil {
			return err
		}

		// A large deletion or an action on a selection is carried out in several commits, so its size is not an error.
		if err := tx.CheckSize(); err != nil && c.endpoint.markDeleted == nil && c.selection.Selected == nil {
			return err
		}

		return then(tx, at)
	})
	if canDeferChanges(c, err) {
		c.deferChanges = true
		return tryWrite(c, view, then)
	}

	return err
}
