package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// sessionLife is the default lifetime of a session.
const sessionLife = 12 * time.Hour

// accountEndpoints returns the endpoints with which users manage their own account: logins, sessions, one-time codes
// (TOTP), registration and password resets. The keys are the names of routes.
//
// In each endpoint, "secrets" says whether the response can contain secrets, and auditsItself that the handler writes
// its own audit record. takesCode accepts a one-time code along with the password. confirmPassword makes a caller with
// a session send the password too, so that a stolen session cannot change how the account logs in.
func accountEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"account.verify": {secrets: holdsSecrets, audit: auditsItself, takesCode: true, run: verifyAccount},
		"version.show":   {secrets: noSecrets, read: showVersion},
		"account.show": {
			secrets: noSecrets,
			read: withCaller(func(c *call, r state.Reader, user *model.UserRow) (any, error) {
				_, hasCodes := account.TOTP(r, user.ID)
				doc := spec.Account{
					User:      account.UserDoc(user),
					TOTP:      hasCodes,
					Rights:    c.caller.permissions(r),
					Suspended: c.caller.suspensions(r),

					UnmetPolicies:  c.caller.unmetPolicies(r),
					FromProvider:   user.FromProvider,
					ProviderGroups: user.ProviderGroups,
					ClusterIsCopy:  c.srv.cfg.IsCopy != nil && c.srv.cfg.IsCopy(),

					MayCreateOrganization: mayCreateOrganization(c, r),
				}

				if session := c.caller.session; session != nil {
					doc.Session = true
					doc.SessionExpires = model.FormatTime(session.Expires)
					doc.ConfirmWith = confirmationMethod(session.Authentication, hasCodes)
				}

				return doc, nil
			}),
		},
		"account.sessions.create": {
			body:      smallBody,
			secrets:   holdsSecrets,
			audit:     auditsItself,
			takesCode: true,
			creates:   true,
			run:       withBody(createSession),
		},
		"account.sessions.list": {
			secrets: noSecrets,
			read: withCaller(func(c *call, r state.Reader, user *model.UserRow) (any, error) {
				docs := account.Sessions(r, user.ID)
				for i := range docs {
					docs[i].Current = c.caller.session != nil && docs[i].UUID == c.caller.session.ID
				}

				return list(docs), nil
			}),
		},
		"account.sessions.delete": {secrets: noSecrets, write: withCaller(deleteSession)},

		"account.totp.begin": {
			secrets: holdsSecrets,
			prepare: confirmPassword,
			write: withCaller(func(_ *call, tx *state.Tx, user *model.UserRow) (any, error) {
				secret, err := account.BeginTOTP(tx, user.ID)
				return spec.TOTPSecret{Secret: auth.TOTPSecret(secret), URI: auth.TOTPURI(secret, user.Username)}, err
			}),
		},
		"account.totp.confirm": {
			body:    smallBody,
			secrets: noSecrets,
			prepare: func(c *call) error {
				doc, err := model.Decode[spec.TOTPCode](c.body)
				if err != nil {
					return err
				}

				return limitCodeGuess(c, doc.Code)
			},
			write: withCaller(withBody(func(c *call, tx *state.Tx, user *model.UserRow, doc spec.TOTPCode) (any, error) {
				return done{true}, account.ConfirmEnrollment(tx, user.ID, c.caller.session, doc.Code, codeStep(tx))
			})),
		},
		// It needs a code, so that nobody who finds an open session can turn one-time codes off.
		"account.totp.delete": {
			secrets: noSecrets,
			prepare: func(c *call) error {
				if err := confirmPassword(c); err != nil {
					return err
				}

				return limitCodeGuess(c, c.req.Header.Get(spec.HeaderTOTP))
			},
			write: withCaller(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
				if _, on := account.TOTP(tx, user.ID); on &&
					account.UseCode(tx, user.ID, c.req.Header.Get(spec.HeaderTOTP), codeStep(tx)) != nil {
					return nil, model.Errorf(model.Forbidden,
						"send the current one-time code in %s to turn them off; "+
							"a cluster administrator can do that without a code", spec.HeaderTOTP)
				}

				return nil, account.EndTOTP(tx, user.ID, c.caller.session)
			}),
		},

		"account.signin_code": {secrets: holdsSecrets, write: withCaller(createSignInCode)},
		"login.show":          {secrets: noSecrets, run: showLoginMethods},
		"login.code":          {body: smallBody, secrets: holdsSecrets, audit: auditsItself, run: withBody(redeemSignInCode)},

		"account.register": {body: smallBody, secrets: noSecrets, audit: auditsItself, run: register},
		"account.confirm":  {body: smallBody, secrets: noSecrets, audit: auditsItself, run: withBody(confirmAccount)},

		"account.password.forgot": {
			body:    smallBody,
			secrets: noSecrets,
			audit:   auditsItself,
			run:     withBody(requestPasswordReset),
		},
		"account.password.reset": {body: smallBody, secrets: noSecrets, audit: auditsItself, run: withBody(resetPassword)},

		"loginkeys.rotate": {
			clusterAdmin: true,
			secrets:      noSecrets,
			write: func(_ *call, tx *state.Tx, _ scope) (any, error) {
				return done{true}, account.RotateLoginKeys(tx)
			},
		},
	}
}

// codeStep returns a function that verifies a one-time code at the transaction's time, and returns the code's TOTP time
// step.
func codeStep(tx *state.Tx) func(secret []byte, code string) (int64, bool) {
	return func(secret []byte, code string) (int64, bool) { return auth.TOTPStep(secret, code, tx.Now()) }
}

// limitCodeGuess is the prepare step of a transaction that verifies a one-time code. It delays the request like a
// login, and counts a wrong code, also for a dry run. Refusing that code is left to the transaction. It returns status
// 429 after too many wrong codes.
func limitCodeGuess(c *call, code string) error {
	if c.caller.user == nil || code == "" {
		return nil
	}

	attempt, err := c.srv.guard.BeginCodeAttempt(c.req.Context(), c.caller.user.ID)
	if err != nil {
		return rateLimitError(err)
	}

	defer attempt.Cancel()

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return err
	}

	if row, ok := state.Get[model.TOTPRow](view, c.caller.user.ID); ok {
		_, isRight := auth.TOTPStep(row.Secret, code, view.Now())
		attempt.Done(isRight)
	}

	return nil
}

// requireUser returns the user who sent the request. It returns Forbidden if the caller is an API key.
func (c *call) requireUser() (*model.UserRow, error) {
	if c.caller.user == nil {
		return nil, model.Errorf(model.Forbidden, "an API key has no account: log in as a user")
	}

	return c.caller.user, nil
}

// verifyAccount is how ComodIT's published client checks a login (contract section 1.2). If the client sent a one-time
// code with the password, the response has the JWT of a new session. Otherwise it has the caller's name.
func verifyAccount(c *call, _ *state.View, _ scope) (any, error) {
	if c.req.Header.Get(spec.HeaderTOTP) == "" || c.caller.session != nil {
		return spec.Verification{Username: c.caller.name}, nil
	}

	_, token, err := openSession(c, model.SessionClient, c.req.UserAgent(), sessionLife)
	return spec.Verification{JWT: token}, err
}

// openSession creates a session that lasts for life, and returns it with its token. The caller must have sent a
// password, so that a stolen session cannot renew itself, and a one-time code if the account uses them.
//
// kind says whether the session is for a browser or another client, and description names that client in the user's
// list of sessions. It returns a Forbidden error for an API key or an existing session, and status 429 after too many
// wrong codes.
func openSession(c *call, kind, description string, life time.Duration) (*model.SessionRow, string, error) {
	user, err := c.requireUser()
	if err != nil {
		return nil, "", err
	}

	if c.caller.session != nil {
		return nil, "", model.Errorf(model.Forbidden, "a new session needs the password, not the JWT of another session")
	}

	code := c.req.Header.Get(spec.HeaderTOTP)
	if code != "" && !c.caller.hasCodes {
		return nil, "", model.Errorf(model.Unauthenticated,
			"this account has no one-time codes: leave %s out, or set codes up first", spec.HeaderTOTP)
	}

	// One-time codes are short, so guesses are rate-limited for each user.
	var attempt *auth.Attempt
	if code != "" {
		if attempt, err = c.srv.guard.BeginCodeAttempt(c.req.Context(), user.ID); err != nil {
			return nil, "", rateLimitError(err)
		}
	}

	row, token, err := newSession(c, user, kind, description, code, life)
	reportAttempt(attempt, err)
	return row, token, err
}

// newSession stores a session with its audit record, and returns it with its signed token. If the user has one-time
// codes, the same transaction uses up code, so that it cannot open a second session.
func newSession(
	c *call, user *model.UserRow, kind, description, code string, life time.Duration,
) (row *model.SessionRow, token string, err error) {
	var key model.LoginKey
	err = commitLogin(c, func(tx *state.Tx) (_ *model.SessionRow, err error) {
		login := model.Authentication{Started: tx.Now(), Verified: tx.Now()}
		if _, hasCodes := account.TOTP(tx, user.ID); hasCodes {
			if err := account.UseCode(tx, user.ID, code, codeStep(tx)); err != nil {
				return nil, err
			}

			login.MFA = true
		}

		row, key, err = account.CreateSession(tx, user.ID, login, kind, description, addressText(c), life)
		return row, err
	})
	if err != nil {
		return row, token, err
	}

	token, err = auth.SessionToken(key, row)
	return row, token, err
}

// createSession logs a user in. If the body asks for a cookie, as the web interface does, the token is set as a cookie
// and omitted from the response, so that scripts cannot read it.
func createSession(c *call, view *state.View, _ scope, doc spec.SessionRequest) (any, error) {
	life, err := tokenLife(doc.Expires, sessionLife)
	if err != nil {
		return nil, err
	}

	kind := model.SessionClient
	if doc.Cookie {
		kind = model.SessionBrowser
	}

	row, token, err := openSession(c, kind, cmp.Or(doc.Description, c.req.UserAgent()), life)
	if err != nil {
		return nil, err
	}

	// This is the only response that ever contains the session's token.
	response := account.SessionDoc(view, row)
	if doc.Cookie {
		c.setCookie(sessionCookie, token, life)
	} else {
		response.Token = token
	}

	return response, nil
}

// deleteSession deletes one of the caller's sessions. The id "current" stands for the request's own session.
func deleteSession(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
	id := c.params["id"]
	own := c.caller.session
	if id == "current" {
		if own == nil {
			return nil, model.Errorf(model.NotFound, "this request has no session: it was sent with a password")
		}

		id = own.ID
	}

	if own != nil && id == own.ID {
		c.setCookie(sessionCookie, "", 0)
	}

	return nil, account.DeleteSession(tx, user.ID, id)
}
