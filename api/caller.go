package api

import (
	"cmp"
	"context"
	"errors"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// caller identifies who sent a request: a user with a password or a session, or an API key.
type caller struct {
	name     string // for the audit log and the server's log
	user     *model.UserRow
	key      *model.ApplicationKeyRow
	session  *model.SessionRow // nil: the user sent the password
	signed   string            // id of the login key that signed the session's token
	hasCodes bool              // the user has one-time codes, which a password alone does not replace

	sentPassword bool  // the request has the user's password
	adminRefusal error // why the login doesn't satisfy the policy for cluster administrators, or nil
}

// isAdmin reports whether the caller is a cluster administrator whose login satisfies the policy for them. An API key
// never is.
func (c caller) isAdmin() bool { return c.user != nil && c.user.Admin && c.adminRefusal == nil }

// checkStillValid checks that the credentials with which the caller was identified are still valid in a state. It keeps
// a change from taking effect after its sender was deleted or demoted, changed their password, or set up one-time
// codes.
func (c caller) checkStillValid(r state.Reader) error {
	switch {
	case c.session != nil:
		return cmp.Or(c.checkSessionStillValid(r), c.checkNotDemoted(r))
	case c.user != nil:
		return cmp.Or(c.checkPasswordStillValid(r), c.checkNotDemoted(r))
	}

	return c.checkKeyStillValid(r)
}

// checkNotDemoted returns a Forbidden error if a user was identified as a cluster administrator and no longer is one.
// isAdmin answers from the time of the identification, and a client can delay its request long after that.
func (c caller) checkNotDemoted(r state.Reader) error {
	if !c.user.Admin {
		return nil
	}

	if user, ok := state.Get[model.UserRow](r, c.user.ID); ok && user.Admin {
		return nil
	}

	return model.Errorf(model.Forbidden,
		"you are no longer a cluster administrator, and nothing was done: send the request again if it doesn't need that")
}

func (c caller) checkSessionStillValid(r state.Reader) error {
	if _, ok := account.LoginKey(r, c.signed); !ok {
		return model.Errorf(model.Unauthenticated, "the session has ended: log in again")
	}

	_, _, err := account.OpenSession(r, c.session.ID)
	return err
}

func (c caller) checkPasswordStillValid(r state.Reader) error {
	user, ok := state.Get[model.UserRow](r, c.user.ID)
	if !ok || user.Disabled || user.PasswordHash != c.user.PasswordHash {
		return errUnauthenticated()
	}

	if _, hasCodes := account.TOTP(r, c.user.ID); hasCodes && !c.hasCodes {
		return errCodeNeeded()
	}

	return nil
}

func (c caller) checkKeyStillValid(r state.Reader) error {
	key, ok := state.Get[model.ApplicationKeyRow](r, c.key.ID)
	if !ok {
		return errUnauthenticated()
	}

	isChanged := key.TokenHash != c.key.TokenHash || key.SecretHash != c.key.SecretHash || key.Group != c.key.Group
	isInactive := account.InactiveReason(r, c.asActor(), key.OrgID) != ""
	if isChanged || isInactive || !lookup.OrganizationExists(r, key.OrgID) {
		return errUnauthenticated()
	}

	return nil
}

// errUnauthenticated returns the same error for all wrong credentials.
func errUnauthenticated() error {
	return model.Errorf(model.Unauthenticated, "the user, the password or the API key is wrong")
}

// errCodeNeeded returns the error for a password without a one-time code, if the account needs one.
func errCodeNeeded() error {
	return model.Errorf(model.Unauthenticated,
		"a one-time code is needed: send it in %s to /account/_verify, and use the JWT in the response", spec.HeaderTOTP,
	).WithKind(model.KindOneTimeCode, "")
}

// authenticate identifies the caller from the request's credentials and sets c.caller. It returns the snapshot of the
// cluster's state in which the credentials are valid, from which a read should respond. It returns an Unauthenticated
// error for wrong credentials or a missing one-time code, a Forbidden error for a cookie that may have been sent by
// another site, and status 429 after too many wrong passwords.
func (s *Server) authenticate(c *call) (*state.View, error) {
	if c.acceptsStale() {
		setAgeHeader(c) // before the state is read, so that the age is not too low
	}

	local := s.cfg.Store.Local()
	creds, err := auth.FromRequest(c.req.Header, s.cookieName(sessionCookie))
	if err != nil {
		return nil, err
	}

	// Without these headers, crossOriginMiddleware cannot tell whether another origin's page sent the cookie.
	if creds.Cookie && !c.isRead() && c.req.Header.Get("Sec-Fetch-Site") == "" && c.req.Header.Get("Origin") == "" {
		return nil, model.Errorf(model.Forbidden,
			"a cookie is accepted only with the header Origin, which browsers send: send it, or a JWT in %s", spec.HeaderJWT)
	}

	// This delays callers who have recently sent wrong passwords.
	attempt, err := s.admit(c, local, creds)
	if err != nil {
		return nil, rateLimitError(err)
	}

	view, err := s.recognize(c, local, creds, attempt)
	reportAttempt(attempt, err)
	if err != nil {
		return nil, err
	}

	// With two-factor authentication, a password is only good for the endpoints that exchange it and a code for a session.
	// Those endpoints verify the code.
	if c.caller.hasCodes && (c.req.Header.Get(spec.HeaderTOTP) == "" || !c.endpoint.takesCode) {
		return nil, errCodeNeeded()
	}

	c.caller.adminRefusal = c.caller.checkLogin(view, "")
	c.addWarnings(keyExpiryWarnings(c, view))
	s.recordUse(c, view)
	return view, nil
}

// wantsNewest reports whether a request must see every commit from before it arrived. A transaction does not need that
// here, because it checks everything again.
func wantsNewest(c *call) bool {
	return !c.acceptsStale() && !c.endpoint.isWrite() && !c.endpoint.local
}

// recognize sets c.caller and returns the view in which the credentials are valid.
//
// It tries this node's local state first. It fetches an up-to-date view if the request needs one anyway, or if the
// credentials are unknown locally, because they may have just been created on another node.
func (s *Server) recognize(
	c *call, local *state.View, creds auth.Credentials, attempt *auth.Attempt,
) (view *state.View, err error) {
	ctx := c.req.Context()
	c.caller, err = s.identify(ctx, local, creds, attempt)
	mayBeTooNew := model.CodeOf(err) == model.Unauthenticated && !c.acceptsStale()
	needsNewest := err == nil && wantsNewest(c)
	if !mayBeTooNew && !needsNewest {
		return local, err
	}

	newest, viewErr := s.cfg.Store.View(ctx)
	if viewErr != nil {
		return nil, viewErr
	}

	// The credentials were valid locally, but may have been revoked in the newer state.
	if err == nil {
		return newest, c.caller.checkStillValid(newest)
	}

	// Verifying a password is slow, so don't repeat it for the same state.
	if newest.Index() == local.Index() && newest.Epoch() == local.Epoch() {
		return nil, err
	}

	c.caller, err = s.identify(ctx, newest, creds, attempt)
	return newest, err
}

// admit starts a login attempt, which delays callers who guess passwords. It returns a nil attempt for credentials that
// need no password check: tokens, API keys, and passwords that were verified recently.
func (s *Server) admit(c *call, r state.Reader, creds auth.Credentials) (*auth.Attempt, error) {
	if len(creds.Users) == 0 {
		return nil, nil
	}

	for _, login := range creds.Users {
		if _, err := account.KeyByAccess(r, login.User, login.Password); err == nil {
			return nil, nil
		}

		if u, err := account.UserByName(r, login.User); err == nil &&
			s.passwords.Remembers(login.User, u.PasswordHash, login.Password) {
			return nil, nil
		}
	}

	return s.guard.BeginAttempt(c.req.Context(), creds.Users[0].User, c.address)
}

// reportAttempt ends a login attempt. An error that is not about the credentials cancels the attempt instead of
// counting it as a failure.
func reportAttempt(attempt *auth.Attempt, err error) {
	if attempt == nil {
		return
	}

	if err == nil || model.CodeOf(err) == model.Unauthenticated {
		attempt.Done(err == nil)
	}

	attempt.Cancel()
}

// rateLimitError adds a code and Retry-After to the error for too many login attempts; other errors are returned
// unchanged.
func rateLimitError(err error) error {
	var late *auth.DelayError
	if !errors.As(err, &late) {
		return err
	}

	e := model.Errorf(model.Unavailable, "%s", late.Error())
	e.RetryAfter = late.After
	return limitReached("logins", e)
}

// identify verifies credentials and returns their owner. attempt is the login attempt from admit, and may be nil. Wrong
// credentials return Unauthenticated.
func (s *Server) identify(
	ctx context.Context, r state.Reader, creds auth.Credentials, attempt *auth.Attempt,
) (caller, error) {
	if creds.Token != "" {
		return keyCaller(account.KeyByToken(r, creds.Token))
	}

	if creds.JWT != "" {
		return sessionCaller(r, creds.JWT)
	}

	// Basic authentication can also carry the access key and secret of an API key.
	for _, login := range creds.Users {
		if key, err := account.KeyByAccess(r, login.User, login.Password); err == nil {
			return keyCaller(key, nil)
		}
	}

	return s.passwordCaller(ctx, r, creds, attempt)
}

// sessionCaller returns the user whose open session a JWT names.
func sessionCaller(r state.Reader, jwt string) (caller, error) {
	id, signed, err := auth.VerifySessionToken(jwt, loginKeys(r), r.Now())
	if err != nil {
		return caller{}, err
	}

	session, user, err := account.OpenSession(r, id)
	if err != nil {
		return caller{}, err
	}

	return caller{name: user.Username, user: user, session: session, signed: signed}, nil
}

// passwordCaller returns the user whose name and password are in creds. Basic authentication does not specify a
// character encoding, so creds.Users has an entry for each way to decode the header.
//
// Every entry is verified, even for an unknown user or after a match, so that the response time does not reveal which
// users exist.
func (s *Server) passwordCaller(
	ctx context.Context, r state.Reader, creds auth.Credentials, attempt *auth.Attempt,
) (caller, error) {
	var matched *model.UserRow
	for _, login := range creds.Users {
		user, err := account.UserByName(r, login.User)
		if err != nil && model.CodeOf(err) != model.NotFound {
			return caller{}, err
		}

		// For an unknown user the hash stays empty, and Verify spends the same time on a decoy.
		hash := ""
		if err == nil {
			hash = user.PasswordHash
		}

		ok, err := s.passwords.Verify(ctx, attempt, login.User, hash, login.Password)
		if err != nil {
			return caller{}, rateLimitError(err)
		}

		if ok && matched == nil {
			matched = user
		}
	}

	if matched == nil {
		return caller{}, errUnauthenticated()
	}

	if matched.Disabled {
		return caller{}, account.ErrDisabled()
	}

	_, hasCodes := account.TOTP(r, matched.ID)
	return caller{name: matched.Username, user: matched, hasCodes: hasCodes, sentPassword: true}, nil
}

// loginKeys returns the keys that sign session tokens and logins.
func loginKeys(r state.Reader) auth.KeyFinder {
	return func(id string) (model.LoginKey, bool) { return account.LoginKey(r, id) }
}

func keyCaller(key *model.ApplicationKeyRow, err error) (caller, error) {
	switch model.CodeOf(err) {
	case "":
		return caller{name: "key " + key.Name, key: key}, nil
	case model.Unauthenticated, model.NotFound:
		// Whoever has the right secret may learn why it has stopped working.
		if key == nil {
			return caller{}, errUnauthenticated()
		}
	}

	return caller{}, err
}
