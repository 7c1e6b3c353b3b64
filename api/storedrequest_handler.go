package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// storedRequestEndpoints returns the endpoints for stored requests, which are changes that wait for an approval, a
// maintenance window or a scheduled time. Permissions are checked where each request applies, so the caller needs no
// role at the organization.
func storedRequestEndpoints() map[string]endpoint {
	deciding := func(write writeFunc) endpoint {
		return endpoint{need: model.PermVisit, secrets: noSecrets, overQuota: true, decides: true, write: write}
	}
	approve := deciding(nil)
	approve.newSteps = approvalSteps
	return map[string]endpoint{
		"requests.list":     reading(model.PermVisit, noSecrets, listRequests),
		"requests.show":     {need: model.PermVisit, secrets: holdsSecrets, run: showRequest},
		"requests.approve":  approve,
		"requests.reject":   deciding(rejectRequest),
		"requests.withdraw": deciding(withdrawRequest),
		"host.ssh.request":  acting(model.PermShell, noSecrets, requestSessions),
	}
}

func ownsRequest(c *call, r state.Reader, row *model.StoredRequestRow) bool {
	return gate.Person(r, c.caller.asActor()) == row.Person
}

// mayAtRequest reports whether the caller is allowed an action on the object of a stored request, and in all
// environments whose gates hold the request.
func (at scope) mayAtRequest(row *model.StoredRequestRow, action model.Permission) bool {
	return at.grants.At(row.EnvID, row.HostID).Has(action) &&
		((row.HostID != "" && len(row.Gated) == 1 && row.Gated[0] == row.EnvID) || at.mayInAll(row.Gated, action))
}

// permissionsAtRequest returns someone's permissions wherever a stored request applies, in the form of
// model.StoredRequestRow.ApproverPermissions.
func permissionsAtRequest(grants access.Grants, row *model.StoredRequestRow) map[string]model.Permissions {
	permissions := map[string]model.Permissions{"": grants.At(row.EnvID, row.HostID)}
	for _, id := range row.Gated {
		permissions[id] = grants.At(id, "")
	}

	return permissions
}

// visibleRequest returns the request in the path. It returns a NotFound error if there is none or the caller may not
// see it.
func visibleRequest(c *call, r state.Reader, at scope) (*model.StoredRequestRow, error) {
	row, ok := state.Get[model.StoredRequestRow](r, model.StoredRequestKey(at.org.ID, c.params["request"]))
	if !ok || (!ownsRequest(c, r, row) && !at.mayAtRequest(row, model.PermView)) {
		return nil, model.Errorf(model.NotFound, "there is no such request: use an id from muster approval list")
	}

	return row, nil
}

// describeRequest returns a stored request's document, including the actions that the caller can take on it.
func describeRequest(c *call, r state.Reader, at scope, row *model.StoredRequestRow) model.StoredRequest {
	shown := *row
	shown.Gated = slices.DeleteFunc(slices.Clone(row.Gated), func(id string) bool {
		return !at.grants.At(id, "").Has(model.PermVisit)
	})
	doc := gate.Describe(r, &shown)
	switch {
	case !doc.State.Open():
	case ownsRequest(c, r, row):
		doc.Actions = []string{"withdraw"}
	case !at.mayAtRequest(row, model.PermOperate):
	case gate.CheckApprover(r, row, c.caller.asActor()) == nil:
		doc.Actions = []string{"approve", "reject"}
	default:
		doc.Actions = []string{"reject"}
	}

	return doc
}

func listRequests(c *call, r state.Reader, at scope) (any, error) {
	want := model.RequestState(c.query.Get("state"))
	if states := spec.RequestStates(); want != "" && !slices.Contains(states, string(want)) {
		return nil, model.Errorf(model.Invalid, "state is %.40q: specify one of %s", want, strings.Join(states, ", "))
	}

	var docs []model.StoredRequest
	for _, row := range gate.List(r, at.org.ID) {
		current, _ := gate.StateOf(r, row)
		isWanted := want == "" || want == current || (want == "open" && current.Open())
		if isWanted && (ownsRequest(c, r, row) || at.mayAtRequest(row, model.PermView)) {
			docs = append(docs, describeRequest(c, r, at, row))
		}
	}

	return unpagedList(docs), nil
}

func showRequest(c *call, view *state.View, at scope) (any, error) {
	row, err := visibleRequest(c, view, at)
	if err != nil {
		return nil, err
	}

	doc := describeRequest(c, view, at, row)
	if !doc.State.Open() {
		return doc, nil
	}

	err = reviewStoredWrite(c, view, row, &doc)
	if code := model.CodeOf(err); code == model.Internal || code == model.Unavailable || code == model.Unknown {
		return nil, err
	}

	if err != nil {
		doc.PlanError = shorten(err.Error())
		doc.Actions = slices.DeleteFunc(doc.Actions, func(verb string) bool { return verb == "approve" })
	}

	return doc, nil
}

// reviewStoredWrite shows an approver what a stored request, which waits for an approval or a later time, would do. It
// does a dry run with the caller's permissions, and adds the plan, the source and any command to doc.
// It returns a Forbidden error if the caller could not make the change, and a Conflict error if the request would no
// longer do what it did when it was stored.
func reviewStoredWrite(c *call, view *state.View, row *model.StoredRequestRow, doc *model.StoredRequest) error {
	// The dry run waits for its own CPU slot, so release this request's slot first.
	c.releaseCPUSlot()
	err := c.srv.asCall(c.req.Context(), view, row, c.caller, func(sub *call) error {
		// The review must not need the permission for an emergency.
		sub.gates.isReview = true
		sub.query.Del(spec.ParamEmergency)
		response, err := dryRun(sub)
		if err != nil {
			return err
		}

		// The binding is a digest of the request's effects.
		if sub.gates.binding != row.Write.Binding {
			return gate.ErrOutdated()
		}

		doc.Command = sub.gates.command
		doc.Source = &sub.gates.source
		return json.Unmarshal(response.body, &doc.Plan)
	})

	if code := model.CodeOf(err); code == model.Forbidden || code == model.NotFound {
		return model.Errorf(model.Forbidden,
			"only a person who could make this write may see its plan and approve it: %s", err)
	}

	if err != nil {
		return err
	}

	// The notes about required approvals would apply to the reviewer, not to the request's author.
	doc.Plan.Gates = nil
	return nil
}

// approvalSteps reviews a stored request, approves the plan that the review produced, and then runs the request.
func approvalSteps() steps {
	approval := prepared(reviewToApprove, approveRequest)()
	approval.after = runApproved
	return approval
}

// reviewToApprove checks that the caller may approve the stored request in the path, which includes being allowed to
// make its change. It returns the id of the request's current plan.
//
// A stored request is a change that waits for approval. Its plan id is a digest of its dry run, so the approval covers
// exactly those effects. This is slow, so it runs before the approving transaction.
func reviewToApprove(c *call) (planID string, err error) {
	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return "", err
	}

	at, err := c.scope(view)
	if err != nil {
		return "", err
	}

	row, err := requestToApprove(c, view, at)
	if err != nil {
		return "", err
	}

	if err := gate.CheckApprover(view, row, c.caller.asActor()); err != nil {
		return "", err
	}

	var doc model.StoredRequest
	if err := reviewStoredWrite(c, view, row, &doc); err != nil {
		return "", err
	}

	return doc.Plan.ID, nil
}

// requestToApprove is visibleRequest for an approver, who must be allowed to operate wherever the request applies. It
// returns NotFound or Forbidden.
func requestToApprove(c *call, r state.Reader, at scope) (*model.StoredRequestRow, error) {
	row, err := visibleRequest(c, r, at)
	if err == nil && !at.mayAtRequest(row, model.PermOperate) {
		return nil, model.Errorf(model.Forbidden,
			"your groups do not allow changes in all environments whose gates hold this request")
	}

	return row, err
}

func approveRequest(c *call, tx *state.Tx, at scope, planID string) (any, error) {
	row, err := requestToApprove(c, tx, at)
	if err != nil {
		return nil, err
	}

	row, err = gate.Approve(tx, row.Key(), c.caller.asActor(), permissionsAtRequest(at.grants, row), planID)
	if err != nil {
		return nil, err
	}

	c.summary = "approved request " + row.ID + " of " + row.Actor.Name + ": " + row.Description
	return describeRequest(c, tx, at, row), nil
}

// runApproved runs a request that was just approved if it is due, and returns its document as it is afterward. The loop
// runs at most twice: once to run the request, and once to read the result. The leader also runs due requests, in case
// this node fails.
func runApproved(c *call) (any, error) {
	ctx := c.req.Context()
	for tried := false; ; tried = true {
		view, err := c.srv.cfg.Store.View(ctx)
		if err != nil {
			return nil, err
		}

		at, err := c.scope(view)
		if err != nil {
			return nil, err
		}

		row, err := visibleRequest(c, view, at)
		if err != nil {
			return nil, err
		}

		if tried || !gate.IsDue(view, row) {
			setRolloutHeader(c, row.Rollouts)
			c.setStateHeaders(view.Epoch(), view.Index())
			return describeRequest(c, view, at, row), nil
		}

		// An error here concerns the store or the timeout. If the request itself fails, that is recorded in its row.
		if err := c.srv.runStored(ctx, view, row); err != nil {
			return nil, model.Errorf(model.Unknown,
				"the request is approved, but it is not known yet whether it has run: see muster approval show %s", row.ID)
		}
	}
}

func rejectRequest(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := visibleRequest(c, tx, at)
	if err != nil {
		return nil, err
	}

	if !at.mayAtRequest(row, model.PermOperate) {
		return nil, errForbidden()
	}

	why := "by " + c.caller.name
	if reason := c.query.Get("reason"); c.query.Has("reason") && !isOneLine(reason, maxEmergency) {
		return nil, model.Errorf(model.Invalid, "reason: specify one line of at most %d bytes", maxEmergency)
	} else if reason != "" {
		why += ": " + reason
	}

	return endRequest(c, tx, at, row, model.RequestRejected, "rejected "+why)
}

func withdrawRequest(c *call, tx *state.Tx, at scope) (any, error) {
	row, err := visibleRequest(c, tx, at)
	if err != nil {
		return nil, err
	}

	if !ownsRequest(c, tx, row) {
		return nil, model.Errorf(model.Forbidden, "this is the request of %s: you can only reject it", row.Actor.Name)
	}

	return endRequest(c, tx, at, row, model.RequestWithdrawn, "")
}

func endRequest(
	c *call, tx *state.Tx, at scope, row *model.StoredRequestRow, result model.RequestState, why string,
) (any, error) {
	row, err := gate.End(tx, row.Key(), result, why)
	if err != nil {
		return nil, err
	}

	c.summary = fmt.Sprintf("request %s of %s was %s: %s",
		row.ID, row.Actor.Name, cmp.Or(why, string(result)), row.Description)
	return describeRequest(c, tx, at, row), nil
}

// asCall rebuilds the call of a stored request as if who had sent it now, and passes it to f. The call does not go
// through the middleware and has no connection, so f must authorize it. A panic in f is returned as an error.
//
// A stored request is a change that had to wait for an approval or a later time. runStored calls asCall with its author
// to run it, and reviewStoredWrite with an approver to preview it.
func (s *Server) asCall(
	ctx context.Context,
	view *state.View,
	row *model.StoredRequestRow,
	who caller,
	f func(*call) error,
) (err error) {
	c := &call{srv: s, caller: who, outcome: outcome{header: http.Header{}}, heldShares: &heldShares{}}
	c.gates.stored = row

	// The request counted toward the rate quotas when it was stored. If it counted again, the organization's other
	// requests could keep it from ever running.
	c.chargedOrgID = row.OrgID

	conn := context.WithValue(ctx, callKey{}, c)
	target := routingPath(s.cfg.Root, row.Write.Path) + "?" + row.Write.Query
	req, err := http.NewRequestWithContext(conn, row.Write.Method, target, unadmittedBody{})
	if err != nil {
		return fmt.Errorf("read stored request %s: %w", row.ID, err)
	}

	if row.Write.IfMatch != "" {
		req.Header.Set("If-Match", row.Write.IfMatch)
	}

	// The body is not nil, which tells a dry run that it does not have to be read.
	c.request = request{req: req, id: row.ID, start: time.Now(), conn: conn, body: []byte{}}
	c.setTimeout(s.cfg.Timeout)
	defer c.end()
	defer c.releaseSlots()
	defer func() {
		if p := recover(); p != nil {
			err = panicError(c, p)
		}

		err = explainTimeout(c, err)
	}()

	if err := findEndpoint(c); err != nil {
		return err
	}

	// With the stored plan id, the request fails unless it still has the effects that were reviewed.
	if row.Write.Plan != "" {
		c.query.Set(spec.ParamPlan, row.Write.Plan)
	}

	if err := loadBody(c, view, row); err != nil {
		return err
	}

	return f(c)
}

// loadBody loads the body of a stored request into c.body, after waiting for a slot to hold content.
func loadBody(c *call, view *state.View, row *model.StoredRequestRow) error {
	if row.Write.Body == "" {
		return nil
	}

	if err := c.reserveTransfer(); err != nil {
		return err
	}

	var ok bool
	if c.body, ok = state.Content(view, row.OrgID, row.Write.Body); !ok {
		return fmt.Errorf("the body of stored request %s is missing", row.ID)
	}

	return nil
}

// runStored runs a stored request, a change that had to wait and is now due, with its author's current permissions. If
// a gate (a required approval or a maintenance window) holds it again, it is postponed, and any other failure is
// recorded in the request. It returns only errors that leave the request pending: errors from the store, ctx and the
// node's limits.
//
// Several nodes may call runStored concurrently, because the transaction that makes the change also ends the request.
func (s *Server) runStored(ctx context.Context, view *state.View, row *model.StoredRequestRow) error {
	runErr := error(model.Errorf(model.Forbidden, "%s no longer exists, is blocked or has expired", row.Actor.Name))
	if who, ok := callerOfActor(view, row.Actor); ok {
		runErr = s.asCall(ctx, view, row, who, func(c *call) error {
			if err := authorizeWrite(c, view); err != nil {
				return err
			}

			_, err := runWrite(c)
			return err
		})
	}

	if runErr == nil || ctx.Err() != nil {
		return ctx.Err()
	}

	// Nobody is there to repeat the change, so it must not fail just because the node is busy.
	if _, isLimited := errors.AsType[*limitError](runErr); isLimited {
		return runErr
	}

	if model.CodeOf(runErr) == model.Internal {
		s.cfg.Log.Error("a stored request failed", "id", row.ID, "error", runErr)
	}

	return s.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		// This update is the server's own, and not the author's.
		tx.SetActor("")
		if held, ok := errors.AsType[*heldError](runErr); ok {
			return gate.Postpone(tx, row.Key(), held.verdict)
		}

		return gate.Fail(tx, row.Key(), runErr)
	})
}

// RunStoredRequests runs stored requests when they are due and expires old ones, until ctx ends. Only the cluster's
// leader should run it.
func (s *Server) RunStoredRequests(ctx context.Context) {
	slow := &limits.Background{}
	defer slow.Wait()
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		idle, err := s.StepStoredRequests(ctx, ws, slow)
		if err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("a stored request cannot run yet", "error", err)
			ws = state.NewWatchSet()
			idle = time.Second
		}

		ws.WaitAtMost(ctx, idle)
	}
}

// StepStoredRequests is one iteration of RunStoredRequests. It runs or expires at most one pending request for each
// organization, so that no organization can starve the others. A slow request continues in the background. It returns
// how long the caller may sleep, unless a row in ws changes.
func (s *Server) StepStoredRequests(
	ctx context.Context, ws *state.WatchSet, background *limits.Background,
) (idle time.Duration, err error) {
	view, err := s.cfg.Store.View(ctx)
	if err != nil {
		return 0, err
	}

	rows, idle := gate.Pending(view.Watched(ws), time.Minute)
	served := map[string]bool{}
	for _, row := range rows {
		if served[row.OrgID] {
			continue
		}

		served[row.OrgID] = true

		// The organization may have more pending requests, so the caller must not sleep.
		idle = 0
		step := func() error {
			if gate.IsDue(view, row) {
				return s.runStored(ctx, view, row)
			}

			return s.cfg.Store.Update(ctx, func(tx *state.Tx) error {
				// Expiry is the server's own doing, so it has no actor.
				tx.SetActor("")
				return gate.Expire(tx, row.Key())
			})
		}

		stepErr := background.Do(row.OrgID, func() error { return view.Guard().Isolate(gate.RequestWork, row.Key(), step) })

		// Do returns ErrPending if the work is slow and continues in the background, or if it skipped the work because of an
		// earlier slow one for the organization. A request that was skipped is still pending in the next iteration.
		if !errors.Is(stepErr, limits.ErrPending) {
			err = errors.Join(err, stepErr)
		}
	}

	return idle, err
}
