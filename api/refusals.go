package api

import (
	"cmp"
	"errors"
	"net/http"
	"strings"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The actions of audit records that don't stand for one route.
const (
	actionFailedLogin = "login.failed"
	actionRefused     = "refused" // sums up refusals of several routes
)

// Limits of what one record says about a refusal.
const (
	maxRefusedPath  = 200
	maxRefusedHosts = 20
)

// refusal is a request that was refused, or a failed login.
type refusal struct {
	orgID  string // whose audit log records it; "" for the cluster's
	record model.AuditRecord
	// hidden is set if the caller was told that the object doesn't exist. No record that they can read may count it.
	hidden bool
}

// noteRefusal counts a request in the audit log if it failed because of its credentials or permissions. For a failed
// login it returns the account's name, if there is such an account.
func noteRefusal(c *call, status int, err error) (accountName string) {
	if status != http.StatusUnauthorized && status != http.StatusForbidden &&
		status != http.StatusNotFound && status != http.StatusTooManyRequests {
		return ""
	}

	// This runs outside of recoveryMiddleware, and a node that lacks a key panics when it reads an encrypted row.
	defer func() {
		if p := recover(); p != nil {
			_ = panicError(c, p) // the response has been sent
		}
	}()

	view := c.srv.cfg.Store.Local()
	if name, failed := failedLogin(c, view, status, err); failed {
		c.srv.refusals.add(loginRefusal(c, name))
		return name
	}

	if r, refused := requestRefusal(c, view, status); refused {
		c.srv.refusals.add(r)
	}

	return ""
}

// failedLogin reports whether a request presented a wrong password, code or API key, or was throttled for guessing. It
// returns the name only of an account that exists, because any other name may be a password in the wrong field.
func failedLogin(c *call, r state.Reader, status int, err error) (accountName string, failed bool) {
	limit, isLimit := errors.AsType[*limitError](err)
	if status != http.StatusUnauthorized && (!isLimit || limit.limit != "logins") {
		return "", false
	}

	// The credentials were right. Being asked for a one-time code is not a failure, but sending a wrong one is.
	if c.caller.user != nil {
		sentCode := c.req.Header.Get(spec.HeaderTOTP) != "" || c.route.Name == "account.totp.verify"
		return c.caller.user.Username, sentCode
	}

	// A route without credentials fails like this if it refuses a sign-in code or the OpenID provider's response.
	if c.route.Public {
		return "", true
	}

	// A request without credentials, or with a session that has ended, is not an attempt to log in.
	creds, _ := auth.FromRequest(c.req.Header, c.srv.cookieName(sessionCookie))
	for _, login := range creds.Users {
		if user, err := account.UserByName(r, login.User); err == nil {
			return user.Username, true
		}
	}

	return "", len(creds.Users) > 0 || creds.Token != ""
}

// loginRefusal describes a failed login for the cluster's audit log.
func loginRefusal(c *call, accountName string) refusal {
	rec := model.AuditRecord{
		Actor:   accountName,
		Kind:    model.ActorOpen,
		Address: addressText(c),
		Request: c.id,
		Action:  actionFailedLogin,
		Object:  "users/" + accountName,
		Message: "failed to log in as " + accountName,
	}

	if accountName == "" {
		rec.Object = "users"
		rec.Message = "failed to log in with an unknown account, key or code"
	}

	return refusal{record: rec}
}

// requestRefusal describes a request that was forbidden, or that named something that is hidden from the caller. The
// record omits the error's text, which may name objects that its readers can't see.
func requestRefusal(c *call, r state.Reader, status int) (_ refusal, refused bool) {
	isKnown := c.caller.user != nil || c.caller.key != nil
	if status != http.StatusForbidden && (status != http.StatusNotFound || !isKnown) {
		return refusal{}, false
	}

	// The path of a route without credentials may be a secret.
	object := c.route.ShortPath()
	if !c.route.Public {
		object = model.CutText(model.PlainText(strings.Join(c.segments, "/")), maxRefusedPath)
	}

	message := "was refused " + refusedOperation(c) + ": " + trimOrganization(object)
	out := refusal{record: c.recordWithMessage(scope{}, object, message), hidden: status == http.StatusNotFound}
	org, err := lookup.OrganizationByName(r, c.params["org"])
	if err != nil || !isKnown {
		return out, !out.hidden
	}

	// Outsiders must not be able to write to an organization's log.
	grants := c.caller.grantsOf(r, org.ID)
	if !grants.At("", "").Has(model.PermVisit) {
		return out, true
	}

	out.orgID = org.ID
	isSession := placeRefusal(c, r, org.ID, &out.record)
	out.record.Changes = refusedHosts(r, c.refusedHosts)
	isHidden := !grants.At(out.record.EnvID, out.record.HostID).Has(model.PermVisit)
	return out, !out.hidden || isSession || isHidden
}

// refusedOperation says what a refused request asked for.
func refusedOperation(c *call) string {
	switch {
	case c.route.Name == "hosts.run", c.hostAction == rollout.ActionCommand:
		return "a command"
	case c.hostAction != "":
		return "the action " + c.hostAction
	case c.route.Name == "hostsessions.recording.show":
		return "a recording"
	case c.route.Name == "host.ssh.show", c.route.Name == "host.terminal.show":
		return "a shell"
	}

	return cmp.Or(c.route.Name, "a request")
}

// placeRefusal sets the environment and host of a record to the ones that the request's path names, as far as they
// exist. It reports whether the path names an existing session.
func placeRefusal(c *call, r state.Reader, orgID string, rec *model.AuditRecord) (isSession bool) {
	if strings.HasPrefix(c.route.Name, "hostsessions.") {
		if row, ok := state.Get[model.HostSessionRow](r, c.params["id"]); ok && row.OrgID == orgID {
			rec.EnvID = row.EnvID
			rec.HostID = row.HostID
			return true
		}
	}

	env, err := lookup.ByName[model.EnvironmentRow](r, orgID, c.params["env"])
	if err != nil {
		return false
	}

	rec.EnvID = env.ID
	if host, err := lookup.HostByName(r, orgID, env.ID, c.params["host"]); err == nil {
		rec.HostID = host.ID
	}

	return false
}

// refusedHosts returns the first hosts of a selection on which a request was refused.
func refusedHosts(r state.Reader, selection []*model.HostRow) (hosts []model.AuditChange) {
	for _, host := range selection[:min(len(selection), maxRefusedHosts)] {
		place, _ := lookup.PlaceOf(host, r)
		hosts = append(hosts, model.AuditChange{
			Kind:   host.Table(),
			Object: place.Path,
			Action: "refused",
			EnvID:  host.EnvID(),
			HostID: host.ID,
		})
	}

	return hosts
}
