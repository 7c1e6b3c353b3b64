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

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxEmergency is the longest reason for an emergency in bytes.
const maxEmergency = 200

// gating is a request's state with regard to the gates of environments.
type gating struct {
	continued *model.StagedRunRow     // the staged run that the request resumes
	stored    *model.StoredRequestRow // the stored request that the call runs or reviews, or nil
	isReview  bool                    // the call is a dry run of that request, by a person who may approve it
	notes     []string                // shown in the plan of a dry run, or sent as warnings
	audited   string                  // appended to the message of the audit record
	approver  string                  // who has approved the request, for the audit record

	// The dry run of a stored request sets these for its reviewer.
	binding string             // see gate.Binding
	command *model.HostCommand // the command that the request would run on hosts
	source  model.RequestSource
}

// heldError aborts the transaction of a change that must wait, for a gate or for its scheduled time. It has what is
// needed to store the request.
type heldError struct {
	refusal *model.Error // for a caller who does not want it stored
	verdict gate.Verdict
	row     model.StoredRequestRow
	at      scope
}

func (e *heldError) Error() string { return e.refusal.Error() }
func (e *heldError) Unwrap() error { return e.refusal }

// validateGateParameters returns Invalid if the query parameter at or emergency cannot take effect. Ignoring at would
// make the change immediately.
func validateGateParameters(c *call) error {
	for _, name := range []string{spec.ParamAt, spec.ParamEmergency} {
		given := c.query[name]
		switch {
		case len(given) == 0 || !c.route.Built() || !c.endpoint.changes(c.req.Method):
		case !c.endpoint.isWrite() || c.params["org"] == "":
			return model.Errorf(model.Invalid, "%s: only writes within an organization take this parameter; nothing was done",
				name)
		case len(given) > 1:
			return model.Errorf(model.Invalid, "%s is given %d times: specify it once; nothing was done", name, len(given))
		case name == spec.ParamAt && (c.endpoint.secrets == holdsSecrets || c.endpoint.decides):
			return model.Errorf(model.Invalid, "at: this request cannot run later; nothing was done")
		case name == spec.ParamEmergency && !isOneLine(given[0], maxEmergency):
			return model.Errorf(model.Invalid, "emergency: specify the reason in one line of at most %d bytes; nothing was done",
				maxEmergency)
		}
	}

	return nil
}

func isOneLine(text string, most int) bool {
	return strings.TrimSpace(text) != "" && len(text) <= most && utf8.ValidString(text) &&
		!strings.ContainsFunc(text, unicode.IsControl)
}

// checkGates decides whether a transaction may be committed now. A gate is an environment's rule that changes need
// approval or must wait for a maintenance window. Gates judge the rows that were written, so this is the last step of
// every transaction.
//
// If the change must wait, for a gate or because the query parameter "at" schedules it, checkGates returns a
// *heldError. Other errors are Forbidden, Invalid, and Conflict for a stored request that would now do something else.
// A dry run is never held, but collects notes for its plan.
func checkGates(c *call, tx *state.Tx, at scope) error {
	// The changes within a site are judged together, by the request that applies it.
	if at.org == nil || c.partOfSite {
		return nil
	}

	// stored is set if this call replays a request that had to wait. Its path has the organization's name, which may
	// belong to another organization by now.
	stored := c.gates.stored
	if stored != nil && stored.OrgID != at.org.ID {
		return gate.ErrOutdated()
	}

	req := gate.Request{
		OrgID:     at.org.ID,
		Actor:     c.caller.asActor(),
		Emergency: c.query.Get(spec.ParamEmergency),
	}

	// A reviewer must have all permissions alone, so their dry run ignores an earlier approval.
	if stored != nil && !c.gates.isReview && approvalCounts(c, tx.Before(), at) {
		req.ApproverID = stored.ApproverID
	}

	verdict, runAt, err := examineGates(c, tx, at, req)
	if err != nil {
		return err
	}

	c.gates.notes = slices.Concat(verdict.Reasons, verdict.Notes)

	// The transaction may be repeated, so discard the text from an earlier run.
	c.gates.audited = ""
	c.gates.approver = ""
	switch {
	// An approver is previewing the stored request.
	case tx.IsDryRun() && c.gates.isReview && verdict.LacksDeploy:
		return model.Errorf(model.Forbidden, "%s", verdict.Reasons[0])
	case tx.IsDryRun() && stored != nil:
		return reviewWrite(c, tx, at)
	case tx.IsDryRun():
		return nil
	case verdict.Holds() || !runAt.IsZero():
		return newHeldError(c, tx, at, verdict, runAt)
	case stored != nil:
		// Ending the stored request in the same transaction ensures that it runs only once.
		c.gates.audited = "; stored as request " + stored.ID
		if err := gate.Finish(tx, stored.Key(), rolloutIDs(c), c.gates.continued); err != nil {
			return err
		}
	}

	noteClearance(c, req, verdict.Verdict)

	// Record in the transaction's rollouts that they have passed the gates, and report an emergency.
	return gate.Clear(tx, req, verdict.Verdict, describeWrite(c, tx, at))
}

// approvalCounts reports whether a stored request has an approver who still has the permissions to approve it. A
// request can wait for days after its approval, and must not rely on an account that was disabled or demoted in the
// meantime.
func approvalCounts(c *call, r state.Reader, at scope) bool {
	row := c.gates.stored
	if row.ApproverID == "" {
		return false
	}

	// The review may have relied on any of the approver's permissions, and not only on the one of the route.
	approver := scope{grants: access.GrantsOf(r, model.Actor{UserID: row.ApproverID}, at.org.ID)}
	for place, permissions := range permissionsAtRequest(approver.grants, row) {
		if row.ApproverPermissions[place]&^permissions != 0 {
			return false
		}
	}

	mayUseRoute := c.endpoint.need == "" || approver.grants.AtOwner(r, at.owner).Has(c.endpoint.need)
	return mayUseRoute && approver.mayAtRequest(row, model.PermOperate)
}

// examineGates asks whether the gates of the affected environments (required approvals and maintenance windows) let a
// transaction commit now. The verdict has only the explanations that the caller may see. runAt is the time for which
// the query parameter "at" schedules the change, or zero. It returns a Forbidden error if the caller edits or bypasses
// gates without permission.
func examineGates(
	c *call, tx *state.Tx, at scope, req gate.Request,
) (verdict access.Verdict, runAt time.Time, err error) {
	checked := access.Request{Request: req, Grants: at.grants, DriverKeys: c.rolloutServices().DriverKeys}
	if req.ApproverID != "" {
		checked.Approver = access.GrantsOf(tx, model.Actor{UserID: req.ApproverID}, at.org.ID)
	}

	if verdict, err = access.Check(tx, checked); err != nil {
		return verdict, runAt, err
	}

	if err := checkGatePermissions(c, tx, at, verdict.Verdict); err != nil {
		return verdict, runAt, err
	}

	// The explanations name environments, which may be hidden from the caller.
	if !at.mayInAll(verdict.Gated, model.PermVisit) {
		verdict.Notes = nil
		if verdict.LacksDeploy {
			verdict.Reasons = verdict.Reasons[:1] // it names only what the caller may see
		} else if verdict.Holds() {
			verdict.Reasons = []string{"it must wait for the gates of an environment that its author may not see"}
		}
	}

	if c.query.Has(spec.ParamAt) {
		if runAt, err = model.ParseAt(c.query.Get(spec.ParamAt), tx.Now(), time.UTC); err != nil {
			return verdict, runAt, err
		}

		verdict.Reasons = append(verdict.Reasons, "it is to run at "+model.FormatTime(runAt))
		verdict.Notes = nil
	}

	return verdict, runAt, nil
}

// noteClearance notes in the audit record and the warnings how a change passed the gates: with an approval or as an
// emergency.
func noteClearance(c *call, req gate.Request, v gate.Verdict) {
	if req.ApproverID != "" {
		c.gates.approver = c.gates.stored.Approver
		c.gates.audited += ", approved by " + c.gates.approver
	}

	if req.Emergency != "" && len(v.Gated) == 0 {
		c.gates.notes = []string{"no gate applies to this write, so it is not an emergency"}
	} else if req.Emergency != "" {
		c.gates.audited += "; emergency: " + req.Emergency
		c.gates.notes = []string{"this write has passed the gates as an emergency, which is audited and notified"}
	}
}

// checkGatePermissions returns Forbidden unless the caller administers the environments whose gates the transaction
// edits, or bypasses as an emergency.
func checkGatePermissions(c *call, tx *state.Tx, at scope, v gate.Verdict) error {
	for _, e := range state.Changed[model.EnvironmentRow](tx) {
		var old model.Gates
		if e.Old != nil {
			old = e.Old.Gates
		}

		if e.New == nil || c.endpoint.copies || at.grants.At(e.New.ID, "").Has(model.PermAdmin) {
			continue
		}

		// Whoever adds promoteFrom must be able to revert that. A new environment can be deleted again, and a
		// site's first apply has no version to return to.
		isFirstApply := len(state.Created[model.SiteRow](tx)) > 0
		joinsPromotion := e.Old != nil && e.Old.PromoteFrom == "" && e.New.PromoteFrom != "" && !isFirstApply
		if e.New.Gates.String() != old.String() || joinsPromotion || gate.LeavesPromotion(tx, e.New.ID) {
			return model.Errorf(model.Forbidden,
				"only an administrator of environment %q may change its gates or its promoteFrom", e.New.Name)
		}
	}

	if c.query.Has(spec.ParamEmergency) && c.caller.key != nil {
		return model.Errorf(model.Forbidden,
			"an API key cannot declare an emergency: log in as a person, or omit the emergency and ask for approval")
	}

	if c.query.Has(spec.ParamEmergency) && !at.mayInAll(v.Gated, model.PermAdmin) {
		return model.Errorf(model.Forbidden,
			"only an administrator may pass the gates of an environment in an emergency: leave that out, and ask for approval")
	}

	return nil
}

// mayInAll reports whether the caller is allowed an action in all of the specified environments.
func (at scope) mayInAll(envIDs []string, action model.Permission) bool {
	return !slices.ContainsFunc(envIDs, func(id string) bool { return !at.grants.At(id, "").Has(action) })
}

// describeWrite returns a short description of a change for approvers and notifications. It has none of the body's
// values.
func describeWrite(c *call, tx *state.Tx, at scope) string {
	what := c.summary
	switch {
	case c.gates.continued != nil:
		return describeRest(c.gates.continued)
	// Avoid c.summary here. It names a run, which will have another id when a stored request is replayed.
	case c.rollout == nil && c.selection.Description != "":
		return c.selection.Description
	case c.rollout != nil && c.params["rollout"] != "" && c.rollout.ID == c.params["rollout"]:
		return auditVerb(c) + " rollout " + c.rollout.ID + ": " + c.rollout.Title
	case c.rollout != nil:
		what = c.rollout.Title
	case what == "":
		return c.req.Method + " " + trimOrganization(strings.Join(c.segments, "/"))
	}

	// The title of an edit may already end with the host.
	if at.host != nil && !strings.HasSuffix(what, revision.DescribeOwner(tx.Untracked(), lookup.OwnerOf(at.host))) {
		return what + " on " + at.env.Name + "/" + at.host.Name
	}

	return what
}

// describeRest describes the steps that remain when a staged run continues.
func describeRest(run *model.StagedRunRow) string {
	var steps []string
	for _, s := range run.Steps[min(run.At, len(run.Steps)):] {
		steps = append(steps, s.Title()+" ("+cmp.Or(s.Workflow, "webhook "+s.Webhook)+")")
	}

	return "Continue run " + run.ID + " of workflow " + run.Name + " with " + strings.Join(steps, ", ")
}

// newHeldError returns the *heldError for a change that must wait for an approval, a maintenance window or a scheduled
// time. The error has a row with the request as it will be replayed later, and a digest of its effects, so that an
// approval covers exactly this change. runAt is the scheduled time, or zero.
func newHeldError(c *call, tx *state.Tx, at scope, verdict access.Verdict, runAt time.Time) error {
	// These parameters apply only to this request, and the plan id is stored in a field of its own.
	query := maps.Clone(c.query)
	for _, name := range []string{spec.ParamAt, spec.ParamPlan, "wait"} {
		query.Del(name)
	}

	row := model.StoredRequestRow{
		OrgID:       at.org.ID,
		Actor:       c.caller.asActor(),
		Description: describeWrite(c, tx, at),
		At:          runAt,
	}

	row.Write = model.StoredWrite{
		Method:  c.req.Method,
		Path:    c.segments,
		Query:   query.Encode(),
		IfMatch: c.req.Header.Get("If-Match"),
		Plan:    c.query.Get(spec.ParamPlan),
	}

	// The request's environment and host determine who may see and approve it.
	if at.env != nil {
		row.EnvID = at.env.ID
	} else if belongsToEnvironments(c, tx, verdict.Gated) {
		row.EnvID = verdict.Gated[0]
	}

	if at.host != nil {
		row.HostID = at.host.ID
	}

	var err error
	if row.Write.Binding, err = gate.Binding(tx); err != nil {
		return err
	}

	// A client that has not agreed to storing the request receives this error.
	code := model.Conflict
	if verdict.LacksDeploy {
		code = model.Forbidden
	}

	refusal := model.Errorf(code,
		"nothing was done: %s. Make this write with muster or the web interface, which store it until it may run, "+
			"or send the header Prefer: %s", strings.Join(verdict.Reasons, "; "), spec.PreferAsync)
	return &heldError{refusal, verdict.Verdict, row, at}
}

// belongsToEnvironments reports whether a request without an environment in its path needs no permission at the
// organization, so that the members of the gated environments may decide on it. That is true for an action on a
// selection, and for reverting or continuing a rollout that edits only those environments.
func belongsToEnvironments(c *call, tx *state.Tx, gated []string) bool {
	ro := c.rollout
	switch {
	case ro == nil || len(gated) == 0:
		return false
	case ro.Action != nil:
		return true
	case c.endpoint.need != model.PermVisit || ro.Edit == nil || ro.Edit.Applications:
		return false
	}

	return !slices.ContainsFunc(ro.Edit.Owners, func(owner model.Owner) bool {
		return !slices.Contains(gated, resolve.DestinationOf(tx.Untracked(), owner).EnvID)
	})
}

// acceptsAsync reports whether the client knows that a request may take effect after its response.
func acceptsAsync(c *call) bool {
	return slices.ContainsFunc(c.req.Header.Values("Prefer"), func(v string) bool {
		return strings.Contains(v, spec.PreferAsync)
	})
}

// storeHeldWrite stores a change that must wait, and responds with status 202 and the stored request. It does so only
// if the client sent "Prefer: respond-async". Other clients would mistake 202 for success, so they receive the Conflict
// in held. A stored request that is held again is not stored a second time.
func storeHeldWrite(c *call, held *heldError, key *idempotencyKey) (response reply, err error) {
	if !acceptsAsync(c) || c.gates.stored != nil {
		return reply{}, held
	}

	var epoch uint64
	index, err := c.srv.cfg.Store.UpdateIndex(c.req.Context(), func(tx *state.Tx) (err error) {
		tx.SetActor(c.caller.name)
		epoch = tx.Epoch()

		// A retry with the same idempotency key receives the first response, instead of storing a second request.
		var replayed bool
		if response, replayed, err = replayResponse(c, tx, key); replayed || err != nil {
			return err
		}

		if response, err = storeHeldWriteOnce(c, tx, held); err != nil {
			return err
		}

		if err := c.caller.checkStillValid(tx); err != nil {
			return err
		}

		return key.store(tx, response, c, held.at)
	})
	if err != nil {
		return reply{}, err
	}

	c.committed = true
	c.setStateHeaders(epoch, index)
	return response, nil
}

// storeHeldWriteOnce stores a request that must wait for an approval or a later time, with its audit record, and
// returns the response with status 202. It is the body of storeHeldWrite's transaction. Unless the client specified a
// plan id, which is a digest of a dry run, it computes one, so that the request later runs only if it still has the
// same effect.
func storeHeldWriteOnce(c *call, tx *state.Tx, held *heldError) (reply, error) {
	row := held.row
	if row.Write.Plan == "" {
		plan, err := tryPlan(c, tx.Before())
		if err != nil {
			return reply{}, err
		}

		row.Write.Plan = plan.ID
	}

	// Applying a site twice has the same effect as once. That is not true for other requests, such as commands.
	if c.site != "" {
		same, err := findOrReplaceApply(c, tx, &row)
		if err != nil {
			return reply{}, err
		}

		if same != nil {
			c.rollout = nil
			return encode(http.StatusAccepted, describeRequest(c, tx.Untracked(), held.at, same))
		}
	}

	stored, err := gate.Store(tx, row, c.body, held.verdict)
	if err != nil {
		return reply{}, err
	}

	if err := orchestrate.CheckQuota(tx); err != nil {
		return reply{}, err
	}

	// These fields are left from the aborted attempt to make the change, and must not describe this response or its audit
	// record.
	c.rollout = nil
	c.alsoFollowed = nil
	c.showsSecret = false
	c.summary = "stored request " + stored.ID + ", which has not run yet: " + stored.Description
	c.summarized = summarizedWork{verb: "requested", title: stored.Description}

	// Untracked reads cause no conflicts, which is right for reads that only build the response.
	response, err := encode(http.StatusAccepted, describeRequest(c, tx.Untracked(), held.at, stored))
	if err != nil {
		return reply{}, err
	}

	return response, c.audit(tx, held.at, reply{})
}

// declareNewPlan handles a request that resumes the rollout ro and accepts a changed plan for its remaining hosts. An
// earlier approval does not cover the new plan, so the hosts that differ must pass the gates again. c.rollout is ro as
// the request has left it.
func declareNewPlan(c *call, tx *state.Tx, ro *model.RolloutRow) error {
	accepts := ro.Plan != "" && c.rollout.Halt == "" && (tx.IsDryRun() || c.query.Has(spec.ParamPlan))
	if !accepts || len(delivery.GatesOf(tx, ro.OrgID)) == 0 {
		return nil
	}

	err := c.rolloutServices().CheckPlan(c.req.Context(), tx.Before(), ro)
	differ, ok := errors.AsType[*orchestrate.InUseError](err)
	if !ok {
		return err
	}

	for _, h := range differ.Hosts {
		gate.Declare(tx, []string{h.ID}, nil)
	}

	return nil
}

// reviewWrite collects what the approver of a stored request needs besides its plan: its source, the command that it
// would run, and the digest of its effects.
func reviewWrite(c *call, tx *state.Tx, at scope) (err error) {
	if c.gates.isReview {
		orchestrate.NoteReview(tx)
		introduced := gate.IntroducedApplications(tx, c.gates.stored.Gated)
		c.gates.source = document.Source(tx, at.org.ID, introduced, at.sees(tx.Untracked(), true))
	}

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
	until, err := gate.OpenSessions(tx, at.host, c.caller.asActor())
	c.summary = "Allow sessions for an hour"
	return spec.SessionGrant{Until: model.FormatTime(until)}, err
}
