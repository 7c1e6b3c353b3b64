package gate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// Limits of stored requests.
const (
	maxOpen         = 100 // per organization
	maxOpenOfPerson = 50  // so that one person cannot lock the others out
	maxEnded        = 200 // ended requests retained per organization
	maxText         = 500 // bytes of a description or an error
	retryAfter      = 3 * time.Second
	maxLate         = time.Hour // how long after its scheduled time a request may still run
)

// List returns the stored requests of an organization, the newest first.
func List(r state.Reader, orgID string) []*model.StoredRequestRow {
	rows := state.List[model.StoredRequestRow](r, model.ObjectsOf(orgID))
	slices.SortFunc(rows, func(a, b *model.StoredRequestRow) int {
		return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(b.ID, a.ID))
	})
	return rows
}

// Store stores a request to run later, because the gates' verdict says that it must wait for an approval or a
// maintenance window, or because it is scheduled for row.At. The caller fills in the row's organization, actor,
// description, write, place and time. body is the HTTP request body. Store also deletes the oldest ended requests
// beyond maxEnded. It returns a Conflict error if too many requests are open.
func Store(
	tx *state.Tx, row model.StoredRequestRow, body []byte, verdict Verdict,
) (_ *model.StoredRequestRow, err error) {
	row.ID = strings.ToLower(model.NewID()[:12])
	row.Created = tx.Now()

	// The epoch counts restores of the cluster. A request from an earlier one never runs, because it may already have.
	row.Epoch = tx.Epoch()
	row.Person = Person(tx, row.Actor)
	row.Holders = account.People(tx, row.Actor)
	row.Description = model.CutText(model.PlainText(row.Description), maxText)
	row.Expires = tx.Now().Add(model.RequestLife)
	if !row.At.IsZero() {
		row.Expires = row.At.Add(maxLate)
	}

	open := 0
	openByPerson := 0
	ended := 0
	for _, other := range List(tx, row.OrgID) {
		if !other.State.Open() {
			ended++
			if ended >= maxEnded { // the list starts with the newest
				state.Delete[model.StoredRequestRow](tx, other.Key())
			}

			continue
		}

		open++
		if other.Person == row.Person {
			openByPerson++
		}
	}

	if open >= maxOpen || openByPerson >= maxOpenOfPerson {
		return nil, model.Errorf(model.Conflict,
			"nothing was done: %d requests are open, and %d of them are yours: see muster approval list, and withdraw some",
			open, openByPerson)
	}

	if len(body) > 0 {
		if row.Write.Body, err = state.PutContent(tx, row.OrgID, body); err != nil {
			return nil, err
		}
	}

	return &row, hold(tx, &row, verdict)
}

// hold stores a request as waiting for whatever the verdict requires: a later time, or an approval. In the second case
// it notifies the organization.
func hold(tx *state.Tx, row *model.StoredRequestRow, verdict Verdict) error {
	row.State = model.RequestScheduled
	row.Gated = verdict.Gated
	row.Hosts = verdict.Hosts
	row.Reasons = verdict.Reasons

	// A request that is scheduled for the future keeps its time, because the gates are checked again then.
	if verdict.NotBefore.After(row.At) && !row.At.After(tx.Now()) {
		row.At = verdict.NotBefore
	}

	if !verdict.Approval {
		return state.Put(tx, row)
	}

	row.State = model.RequestWaiting
	row.Editors = verdict.Editors

	// An earlier approval is no longer enough.
	row.Approver = ""
	row.ApproverID = ""
	row.ApproverPermissions = nil
	if err := state.Put(tx, row); err != nil {
		return err
	}

	return report(tx, row.OrgID, "request "+row.ID,
		fmt.Sprintf("request %s of %s in %s waits for approval: muster approval show %[1]s",
			row.ID, row.Actor.Name, strings.Join(environmentNames(tx, row.Gated), ", ")))
}

// StateOf returns a request's current state and, if it has ended without running, the reason. It reports an expired
// request as ended even before the leader has stored that.
func StateOf(r state.Reader, row *model.StoredRequestRow) (model.RequestState, string) {
	switch {
	case !row.State.Open():
	case row.Epoch < r.Epoch():
		return model.RequestFailed, "the cluster was restored, and the request may have run or been rejected after the " +
			"snapshot: check that, and send it again"
	case !r.Now().Before(row.Expires) && row.State == model.RequestWaiting:
		return model.RequestExpired, "nobody has approved it in time"
	case !r.Now().Before(row.Expires):
		return model.RequestExpired, "it could not run in time"
	}

	return row.State, row.Error
}

// IsDue reports whether a request is to run now.
func IsDue(r state.Reader, row *model.StoredRequestRow) bool {
	now, _ := StateOf(r, row)
	return now == model.RequestScheduled && !row.At.After(r.Now()) &&
		lookup.OrganizationExists(r, row.OrgID) && !lookup.Suspended(r, row.OrgID)
}

// RequestWork is the name under which a panics.Guard postpones a stored request. Pending omits such requests.
const RequestWork = "run stored request"

// Pending returns the open requests that are due to run or have expired, oldest first. idle is the time until the next
// one will be, but no longer than most.
func Pending(r state.Reader, most time.Duration) (rows []*model.StoredRequestRow, idle time.Duration) {
	guard := state.Committed(r).Guard()
	for _, row := range state.List[model.StoredRequestRow](r, model.OpenRequests) {
		isPending := false
		guard.Visit(RequestWork, row.Key(), func() {
			now, _ := StateOf(r, row)
			isPending = !now.Open() || IsDue(r, row)
		})

		if guard.IsPostponed(RequestWork, row.Key()) {
			most = min(most, panics.MinDelay)
			continue
		}

		if isPending {
			rows = append(rows, row)
			continue
		}

		most = min(most, row.Expires.Sub(r.Now()))
		if row.At.After(r.Now()) {
			most = min(most, row.At.Sub(r.Now()))
		}
	}

	slices.SortFunc(rows, func(a, b *model.StoredRequestRow) int {
		return cmp.Or(a.At.Compare(b.At), a.Created.Compare(b.Created))
	})
	return rows, most
}

// editOpen returns a modifiable copy of a stored request. It returns a Conflict error if the request was deleted or has
// ended.
func editOpen(tx *state.Tx, key string) (*model.StoredRequestRow, error) {
	row, ok := state.Edit[model.StoredRequestRow](tx, key)
	if !ok {
		return nil, model.Errorf(model.Conflict, "the request was deleted")
	}

	if now, _ := StateOf(tx, row); !now.Open() {
		return nil, model.Errorf(model.Conflict, "request %s has ended: its state is %s", row.ID, now)
	}

	return row, nil
}

// CheckApprover returns an error if an actor cannot approve a request. It does not check the actor's permissions. It
// returns a Forbidden error if the actor is not a second person, and a Conflict error if the request is not waiting for
// approval.
func CheckApprover(r state.Reader, row *model.StoredRequestRow, actor model.Actor) error {
	switch now, _ := StateOf(r, row); {
	case actor.UserID == "":
		return model.Errorf(model.Forbidden, "an API key cannot approve: log in as a person")
	case slices.Contains(row.Holders, actor.UserID), slices.Contains(account.People(r, row.Actor), actor.UserID):
		return model.Errorf(model.Forbidden,
			"you cannot approve your own request, or a request of an API key that you own or hold: ask another person")
	case slices.Contains(row.Editors, actor.UserID):
		return model.Errorf(model.Forbidden,
			"you wrote a revision that this request promotes, or were the last to edit the workflow "+
				"that it runs: ask another person, or make the request yourself and have it approved")
	case now != model.RequestWaiting:
		return model.Errorf(model.Conflict, "request %s does not wait for approval: its state is %s", row.ID, now)
	}

	return nil
}

// Approve schedules a waiting request. planID identifies the plan that the approver has seen and has permission for,
// and the request is bound to it unless it already has a plan. permissions becomes the row's ApproverPermissions. It
// returns the same errors as CheckApprover.
func Approve(
	tx *state.Tx, key string, actor model.Actor, permissions map[string]model.Permissions, planID string,
) (*model.StoredRequestRow, error) {
	row, err := editOpen(tx, key)
	if err != nil {
		return nil, err
	}

	if err := CheckApprover(tx, row, actor); err != nil {
		return nil, err
	}

	row.State = model.RequestScheduled
	row.Approver = actor.Name
	row.ApproverID = actor.UserID
	row.ApproverPermissions = permissions
	row.Write.Plan = cmp.Or(row.Write.Plan, planID)
	return row, state.Put(tx, row)
}

// End ends an open request without running it. It can fail with a Conflict error.
func End(tx *state.Tx, key string, result model.RequestState, why string) (*model.StoredRequestRow, error) {
	row, err := editOpen(tx, key)
	if err != nil {
		return nil, err
	}

	return row, end(tx, row, result, why)
}

// Expire ends a request that has expired or is from before a restore. It does nothing for other requests.
func Expire(tx *state.Tx, key string) error {
	row, ok := state.Edit[model.StoredRequestRow](tx, key)
	if !ok || !row.State.Open() {
		return nil
	}

	if now, why := StateOf(tx, row); !now.Open() {
		return end(tx, row, now, why)
	}

	return nil
}

// end stores the final state of a request and drops its stored write, which may contain secrets. It notifies the
// organization unless the request ran or was withdrawn.
func end(tx *state.Tx, row *model.StoredRequestRow, result model.RequestState, why string) error {
	row.State = result
	row.Ended = tx.Now()
	row.Error = model.CutText(model.PlainText(why), maxText)
	row.Write = model.StoredWrite{}
	if err := state.Put(tx, row); err != nil || result == model.RequestDone || result == model.RequestWithdrawn {
		return err
	}

	return report(tx, row.OrgID, "request "+row.ID,
		fmt.Sprintf("request %s of %s was not run (%s): muster approval show %[1]s", row.ID, row.Actor.Name, result))
}

// editDue returns a copy of a request that is due, or false.
func editDue(tx *state.Tx, key string) (*model.StoredRequestRow, bool) {
	row, ok := state.Edit[model.StoredRequestRow](tx, key)
	return row, ok && IsDue(tx, row)
}

// Finish marks a stored request (one that had to wait for an approval or a later time) as done. Call it in the
// transaction that performs the request's write, so that the request runs only once. run is the staged run that the
// write continues, or nil. It returns an Unavailable error if the request is not due, and a Conflict error if the write
// would now do something different, or its API key has changed hands.
func Finish(tx *state.Tx, key string, rolloutIDs []string, run *model.StagedRunRow) error {
	row, due := editDue(tx, key)
	if !due {
		return model.Errorf(model.Unavailable, "the request is not due")
	}

	if Person(tx, row.Actor) != row.Person {
		return model.Errorf(model.Conflict, "its API key has received a new secret from another person")
	}

	// The binding is a digest of the write's actions, hosts and gates. It must still be what was stored and approved.
	binding, err := Binding(tx)
	if err != nil {
		return err
	}

	if binding != row.Write.Binding {
		return ErrOutdated()
	}

	row.Rollouts = rolloutIDs

	// If the write started a staged run, the request refers to that one.
	for _, started := range state.Created[model.StagedRunRow](tx) {
		run = started
	}

	if run != nil {
		row.Workflow = run.Name
		row.Run = run.ID
	}

	return end(tx, row, model.RequestDone, "")
}

// ErrOutdated returns the Conflict error for a request whose write would no longer do what it did when it was stored.
func ErrOutdated() error {
	return model.Errorf(model.Conflict, "the write would now do something else than when it was requested: send it again")
}

// Postpone makes a due request wait again, because the gates hold it. It does nothing if the request is not due.
func Postpone(tx *state.Tx, key string, v Verdict) error {
	if row, due := editDue(tx, key); due {
		return hold(tx, row, v)
	}

	return nil
}

// Fail records why a due request could not run. If the error is temporary, the request is retried after retryAfter.
func Fail(tx *state.Tx, key string, cause error) error {
	row, due := editDue(tx, key)
	if !due {
		return nil
	}

	switch model.CodeOf(cause) {
	case model.Unavailable, model.Unknown:
		row.At = tx.Now().Add(retryAfter)
		return state.Put(tx, row)
	case model.Internal:
		return end(tx, row, model.RequestFailed, "the server could not do it; its log says why")
	}

	return end(tx, row, model.RequestFailed, cause.Error())
}

// Describe returns the document of a request, with an empty list of the actions that the caller may take on it.
func Describe(r state.Reader, row *model.StoredRequestRow) model.StoredRequest {
	doc := model.StoredRequest{
		ID:           row.ID,
		Description:  row.Description,
		Actor:        row.Actor.Name,
		Created:      model.FormatTime(row.Created),
		Expires:      model.FormatTime(row.Expires),
		Reasons:      append([]string{}, row.Reasons...),
		Environments: environmentNames(r, row.Gated),
		Hosts:        row.Hosts,
		At:           model.FormatTime(row.At),
		Approver:     row.Approver,
		Ended:        model.FormatTime(row.Ended),
		Rollouts:     row.Rollouts,
		Workflow:     row.Workflow,
		Run:          row.Run,
		Actions:      []string{},
	}

	doc.State, doc.Error = StateOf(r, row)
	return doc
}
