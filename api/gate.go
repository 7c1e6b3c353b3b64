package api

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/gate"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// maxEmergency is the longest reason for an emergency in bytes.
const maxEmergency = 200

// gating is what a request has to do with the gates of environments.
type gating struct {
	continued *model.PipelineRunRow   // the run that the write continues
	stored    *model.StoredRequestRow // that the call runs or reviews; nil for a request from a client
	notes     []string                // for the plan of a dry run, or the warnings of a write
	audited   string                  // is added to the audit record

	// Found by the dry run of a stored request.
	binding string
	command *model.HostCommand
}

// heldError ends the transaction of a write that must wait.
type heldError struct {
	refusal *model.Error // for a caller who does not want it stored
	verdict gate.Verdict
	row     model.StoredRequestRow
	at      scope
}

func (e *heldError) Error() string { return e.refusal.Error() }
func (e *heldError) Unwrap() error { return e.refusal }

// validateGateParameters returns Invalid if at or emergency cannot have their effect. Ignoring at would run the request
// now.
func validateGateParameters(c *call) error {
	for _, name := range []string{spec.ParamAt, spec.ParamEmergency} {
		given := c.query[name]
		switch {
		case len(given) == 0 || !c.route.Built() || !c.endpoint.changes(c.req.Method):
		case !c.endpoint.isWrite() || c.params["org"] == "":
			return model.Errorf(model.Invalid, "%s: only writes within an organization take this parameter; nothing was done",
				name)
		case len(given) > 1:
			return model.Errorf(model.Invalid, "%s is given %d times: give it once; nothing was done", name, len(given))
		case name == spec.ParamAt && (c.endpoint.secrets == holdsSecrets || c.endpoint.decides):
			return model.Errorf(model.Invalid, "at: this request cannot run later; nothing was done")
		case name == spec.ParamEmergency && !isOneLine(given[0], maxEmergency):
			return model.Errorf(model.Invalid, "emergency: give the reason in one line of at most %d bytes; nothing was done",
				maxEmergency)
		}
	}

	return nil
}

func isOneLine(text string, most int) bool {
	return strings.TrimSpace(text) != "" && len(text) <= most && utf8.ValidString(text) &&
		!strings.ContainsFunc(text, unicode.IsControl)
}

// checkGates decides from what a transaction has written whether it may be committed now. It is the last step of every
// write. Errors: *heldError, Forbidden, Invalid, and Conflict for a stored request.
func checkGates(c *call, tx *state.Tx, at scope) error {
	if at.org == nil || c.partOfSite {
		return nil
	}

	stored := c.gates.stored
	if stored != nil && stored.OrgID != at.org.ID {
		return gate.ErrOutdated()
	}

	req := gate.Request{
		OrgID:     at.org.ID,
		Actor:     c.caller.jobActor(),
		Approved:  stored != nil && stored.Approver != "",
		Emergency: c.query.Get(spec.ParamEmergency),
	}

	v, err := gate.Examine(tx, req)
	if err := cmp.Or(err, checkGatePermissions(c, tx, at, v)); err != nil {
		return err
	}

	if !at.mayInAll(v.Gated, auth.SeeName) {
		v.Notes = nil
		if v.Holds() {
			v.Reasons = []string{"it must wait for the gates of an environment that its author may not see"}
		}
	}

	var later time.Time
	if c.query.Has(spec.ParamAt) {
		if later, err = model.ParseAt(c.query.Get(spec.ParamAt), tx.Now(), time.UTC); err != nil {
			return err
		}

		v.Reasons = append(v.Reasons, "it is to run at "+model.FormatTime(later))
		v.Notes = nil
	}

	c.gates.notes = slices.Concat(v.Reasons, v.Notes)
	c.gates.audited = ""
	switch {
	case tx.IsDryRun() && stored != nil:
		return reviewWrite(c, tx)
	case tx.IsDryRun():
		return nil
	case v.Holds() || !later.IsZero():
		return newHeldError(c, tx, at, v, later)
	case stored != nil:
		c.gates.audited = "; stored as request " + stored.ID
		if err := gate.Finish(tx, stored.Key(), rolloutID(c), c.gates.continued); err != nil {
			return err
		}
	}

	noteClearance(c, req, v)
	return gate.Clear(tx, req, v, describeWrite(c, at))
}

// noteClearance adds to the audit record and to the warnings how a write has passed the gates.
func noteClearance(c *call, req gate.Request, v gate.Verdict) {
	if req.Approved {
		c.gates.audited += ", approved by " + c.gates.stored.Approver
	}

	if req.Emergency != "" && len(v.Gated) == 0 {
		c.gates.notes = []string{"no gate applies to this write, so it is no emergency"}
	} else if req.Emergency != "" {
		c.gates.audited += "; emergency: " + req.Emergency
		c.gates.notes = []string{"this write has passed the gates as an emergency, which is audited and notified"}
	}
}

// checkGatePermissions returns Forbidden unless the caller administers the environments whose gates a write changes or
// passes in an emergency.
func checkGatePermissions(c *call, tx *state.Tx, at scope, v gate.Verdict) error {
	for _, e := range state.Changed[model.EnvironmentRow](tx) {
		var old model.Gates
		if e.Old != nil {
			old = e.Old.Gates
		}

		if e.New != nil && !c.endpoint.copies && e.New.Gates.String() != old.String() &&
			!at.grants.role(e.New.ID, "").May(auth.Manage) {
			return model.Errorf(model.Forbidden, "only an administrator of environment %q may change its gates", e.New.Name)
		}
	}

	if c.query.Has(spec.ParamEmergency) && !at.mayInAll(v.Gated, auth.Manage) {
		return model.Errorf(model.Forbidden,
			"only an administrator may pass the gates of an environment in an emergency: leave that out, and ask for approval")
	}

	return nil
}

// mayInAll reports whether the caller is allowed an action in each of some environments.
func (at scope) mayInAll(envIDs []string, action auth.Action) bool {
	return !slices.ContainsFunc(envIDs, func(id string) bool { return !at.grants.role(id, "").May(action) })
}

// describeWrite returns what a write does, without its values.
func describeWrite(c *call, at scope) string {
	what := c.summary
	switch {
	case c.gates.continued != nil:
		return describeRest(c.gates.continued)
	case c.rollout == nil && c.selection.Description != "": // the summary names a run, which gets another id later
		return c.selection.Description
	case c.rollout != nil && c.params["rollout"] != "" && c.rollout.ID == c.params["rollout"]:
		return auditVerb(c) + " rollout " + c.rollout.ID + ": " + c.rollout.Title
	case c.rollout != nil:
		what = c.rollout.Title
	case what == "":
		return c.req.Method + " " + trimOrganization(strings.Join(c.segs, "/"))
	}

	if at.host != nil {
		return what + " on " + at.env.Name + "/" + at.host.Name
	}

	return what
}

// describeRest returns what a run of a pipeline does when it continues.
func describeRest(run *model.PipelineRunRow) string {
	var steps []string
	for _, s := range run.Steps[min(run.At, len(run.Steps)):] {
		steps = append(steps, s.Stage+"/"+s.Name+" ("+cmp.Or(s.Orchestration, "webhook "+s.Webhook)+")")
	}

	return "Continue run " + run.ID + " of pipeline " + run.Name + " with " + strings.Join(steps, ", ")
}

// newHeldError returns the *heldError for a write that must wait.
func newHeldError(c *call, tx *state.Tx, at scope, v gate.Verdict, later time.Time) error {
	query := maps.Clone(c.query)
	for _, name := range []string{spec.ParamAt, spec.ParamPlan, "wait"} {
		query.Del(name)
	}

	row := model.StoredRequestRow{
		OrgID:       at.org.ID,
		Actor:       c.caller.jobActor(),
		Description: describeWrite(c, at),
		At:          later,
	}

	row.Write = model.StoredWrite{
		Method:  c.req.Method,
		Path:    c.segs,
		Query:   query.Encode(),
		IfMatch: c.req.Header.Get("If-Match"),
		Plan:    c.query.Get(spec.ParamPlan),
	}

	if at.env != nil {
		row.EnvID = at.env.ID
	} else if c.rollout != nil && c.rollout.Action != nil && len(v.Gated) > 0 {
		// Its path needs no right in the organization.
		row.EnvID = v.Gated[0]
	}

	if at.host != nil {
		row.HostID = at.host.ID
	}

	var err error
	if row.Write.Binding, err = gate.Binding(tx); err != nil {
		return err
	}

	refusal := model.Errorf(model.Conflict,
		"nothing was done: %s. Make this write with muster or the web interface, which store it until it may run, "+
			"or send the header Prefer: %s", strings.Join(v.Reasons, "; "), spec.PreferAsync)
	return &heldError{refusal, v, row, at}
}

// storeHeldWrite stores a write that must wait, if the caller can tell that from a success.
func storeHeldWrite(c *call, held *heldError, key *idempotencyKey) (response reply, err error) {
	wanted := slices.ContainsFunc(c.req.Header.Values("Prefer"), func(v string) bool {
		return strings.Contains(v, spec.PreferAsync)
	})
	if !wanted || c.gates.stored != nil {
		return reply{}, held
	}

	var epoch uint64
	index, err := c.srv.cfg.Store.UpdateIndex(c.req.Context(), func(tx *state.Tx) (err error) {
		tx.SetActor(c.caller.name)
		epoch = tx.Epoch()
		var done bool
		if response, done, err = replayResponse(c, tx, key); done || err != nil {
			return err
		}

		response, err = storeHeldWriteOnce(c, tx, held)
		return cmp.Or(err, c.caller.checkStillValid(tx), key.keep(tx, response, c, held.at))
	})
	if err != nil {
		return reply{}, err
	}

	c.committed = true
	c.setStateHeaders(epoch, index)
	return response, nil
}

func storeHeldWriteOnce(c *call, tx *state.Tx, held *heldError) (reply, error) {
	row := held.row
	if row.Write.Plan == "" {
		plan, err := tryPlan(c, tx.Before())
		if err != nil {
			return reply{}, err
		}

		row.Write.Plan = plan.ID
	}

	stored, err := gate.Store(tx, row, c.body, held.verdict)
	if err := cmp.Or(err, orchestrate.CheckQuota(tx)); err != nil {
		return reply{}, err
	}

	c.rollout = nil
	c.showsSecret = false
	c.summary = "stored request " + stored.ID + ", which has not run yet: " + stored.Description
	response, err := encode(http.StatusAccepted, describeRequest(c, tx.Untracked(), held.at, stored))
	return response, cmp.Or(err, c.audit(tx, held.at, reply{}))
}

// declareNewPlan makes the gates count the hosts for which a write that lets ro go on accepts another plan. An earlier
// approval does not cover that. c.rollout is ro after the write.
func declareNewPlan(c *call, tx *state.Tx, ro *model.RolloutRow) error {
	accepts := ro.Plan != "" && c.rollout.Halt == "" && (tx.IsDryRun() || c.query.Has(spec.ParamPlan))
	if !accepts || len(orchestrate.GatesOf(tx, ro.OrgID)) == 0 {
		return nil
	}

	err := c.world().CheckPlan(c.req.Context(), tx.Before(), ro)
	differ, ok := errors.AsType[*orchestrate.InUseError](err)
	if !ok {
		return err
	}

	for _, h := range differ.Hosts {
		gate.Declare(tx, []string{h.ID}, nil)
	}

	return nil
}

// reviewWrite notes what the approver of a stored request must see beside its plan.
func reviewWrite(c *call, tx *state.Tx) (err error) {
	for _, ro := range gate.Rollouts(tx) {
		if a := ro.Action; a != nil && (a.Argv != nil || a.Script != "") {
			command := a.HostCommand
			script, _ := state.Content(tx, ro.OrgID, a.Script) // there is none for a program
			c.gates.command = &command
			command.Script = string(script)
		}
	}

	c.gates.binding, err = gate.Binding(tx)
	return err
}

func requestSessions(c *call, tx *state.Tx, at scope) (any, error) {
	if err := checkSeesMachine(c, tx, at); err != nil {
		return nil, err
	}

	until, err := gate.OpenSessions(tx, at.host, c.caller.jobActor())
	c.summary = "Allow sessions for an hour"
	return spec.SessionGrant{Until: model.FormatTime(until)}, err
}
