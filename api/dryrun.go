package api

import (
	"net/http"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// wantsDryRun reads the parameter dry_run. An invalid value is an error, since ignoring it would execute the write.
func (c *call) wantsDryRun() (bool, error) {
	if !c.query.Has("dry_run") || !c.endpoint.changes(c.req.Method) {
		return false, nil
	}

	switch strings.ToLower(c.query.Get("dry_run")) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}

	return false, model.Errorf(model.Invalid, "dry_run: give true or false, not %q; nothing was done",
		c.query.Get("dry_run"))
}

// bodyWantsDryRun reads the field dry_run. The endpoint refuses a body that cannot be decoded.
func (c *call) bodyWantsDryRun() bool {
	if !c.endpoint.dryRunField {
		return false
	}

	req, err := model.Decode[model.ActionRequest](c.body)
	return err == nil && req.DryRun
}

// dryRun returns the plan of a write. It runs the write in a transaction that is never committed.
func (c *call) dryRun() (reply, error) {
	if c.endpoint.write == nil {
		return encode(http.StatusOK, model.Plan{
			DryRun:  true,
			Objects: []model.PlanObjects{},
			Hosts:   []model.PlanHost{},
			Untried: "nothing was done; this request changes nothing that a plan could show, so it was not tried, either",
		})
	}

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return reply{}, err
	}

	if err := c.caller.checkStillValid(view); err != nil {
		return reply{}, err
	}

	if _, err := c.scope(view); err != nil {
		return reply{}, err
	}

	if c.body == nil {
		err = c.readBody()
	} else {
		err = c.admitDecoding()
	}

	if err != nil {
		return reply{}, err
	}

	if c.endpoint.prepare != nil {
		if err := c.endpoint.prepare(c); err != nil {
			return reply{}, err
		}
	}

	defer c.endComputation()

	var plan model.Plan
	var at scope
	err = c.tryWrite(view, func(tx *state.Tx, where scope) error {
		at = where
		id, err := c.planID(tx, at)
		if err != nil {
			return err
		}

		may := func(*model.HostRow) bool { return false }
		if at.org != nil {
			may = at.mayRead
		}

		plan, err = orchestrate.DryRun(c.req.Context(), tx, may, c.sees(tx, at))
		plan.ID = id
		return err
	})
	if err != nil {
		return reply{}, err
	}

	if at.org != nil {
		c.addDrift(view, at, &plan)
		c.addPredictions(view, at, &plan)
		c.completePlan(&plan)
	}

	for _, warning := range c.machineWarnings {
		c.header.Add(spec.HeaderWarning, warning)
	}

	c.setStateHeaders(view.Epoch(), view.Index())
	return encode(http.StatusOK, plan)
}

// tryWrite does the write in a transaction that is never committed, and calls then with it.
func (c *call) tryWrite(view *state.View, then func(tx *state.Tx, at scope) error) error {
	err := state.DryRun(view, c.caller.name).Try(func(tx *state.Tx) error {
		state.Admit(tx, c.party())
		at, _, err := c.checkedWrite(tx, c.endpoint.write)
		if err != nil {
			return err
		}

		if err := tx.CheckSize(); err != nil && c.endpoint.markDeleted == nil && c.selection.Selected == nil {
			return err
		}

		return then(tx, at)
	})
	if c.mayDefer(err) {
		c.deferChanges = true
		return c.tryWrite(view, then)
	}

	return err
}
