package api

import (
	"time"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func showLoginMethods(c *call, _ *state.View, _ scope) (any, error) {
	user := cookieUser(c, c.srv.cfg.Store.Local())
	if _, err := c.req.Cookie(c.srv.cookieName(sessionCookie)); err == nil && user == nil {
		view, err := c.srv.cfg.Store.View(c.req.Context()) // another node may have created the session just now
		if err != nil {
			return nil, err
		}

		user = cookieUser(c, view)
	}

	return spec.LoginMethods{
		Registration:  c.srv.cfg.Login.Register,
		PasswordReset: c.srv.cfg.Login.canResetPasswords(),
		OIDC:          c.srv.cfg.Login.OIDCName,
		Session:       user != nil,
	}, nil
}

// createSignInCode returns a one-time code with which the CLI signs a browser in. The new session does not outlast the
// caller's, so a stolen token cannot renew itself. A browser cannot request a code, because a script could steal the
// code although it cannot read the cookie.
func createSignInCode(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
	ends := tx.Now().Add(sessionLife)
	if own := c.caller.session; own != nil {
		if own.Kind == model.SessionBrowser {
			return nil, model.Errorf(model.Forbidden, "a browser cannot sign another one in: use muster web")
		}

		if own.Expires.Before(ends) {
			ends = own.Expires
		}
	}

	login, _ := c.caller.authentication(tx)
	code, err := account.CreateSignInCode(tx, account.SignIn{UserID: user.ID, Authentication: login, SessionEnds: ends})
	return spec.SignInCode{Code: code}, err
}

// redeemSignInCode exchanges a one-time sign-in code for the cookie of a new session. With preview, it only names the
// code's account. The page asks for that first, because anyone can send a victim a link that signs in to the sender's
// account.
//
// The command "muster web" creates such a code to sign a browser in.
func redeemSignInCode(c *call, _ *state.View, _ scope, doc spec.SignIn) (any, error) {
	// Delay addresses that have sent many invalid codes.
	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return nil, rateLimitError(err)
	}

	if doc.Preview {
		return previewSignInCode(c, attempt, doc.Code)
	}

	var session *model.SessionRow
	var key model.LoginKey
	var life time.Duration
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		code, user, err := account.RedeemSignInCode(tx, doc.Code, "")
		if err != nil {
			return err
		}

		// A link must not move a signed-in browser to the account of the link's author.
		if current := cookieUser(c, tx); current != nil && current.ID != user.ID {
			return model.Errorf(model.Conflict, "this browser is signed in as %s: sign out first", current.Username)
		}

		tx.SetActor(user.Username)

		// The request has no credentials, so set the caller for the audit record.
		c.caller = caller{name: user.Username, user: user}
		life = code.Expires.Sub(tx.Now())
		session, key, err = account.CreateSession(tx, user.ID, code.Authentication, model.SessionBrowser,
			c.req.UserAgent(), addressText(c), life)
		if err != nil {
			return err
		}

		return c.audit(tx, scope{}, reply{})
	})

	reportAttempt(attempt, err)
	if err != nil {
		return nil, err
	}

	token, err := auth.SessionToken(key, session)
	if err != nil {
		return nil, err
	}

	c.setCookie(sessionCookie, token, life)
	return spec.SignedIn{Username: c.caller.name}, nil
}

// previewSignInCode names the account of a code, and ends the attempt.
func previewSignInCode(c *call, attempt *auth.Attempt, code string) (any, error) {
	defer attempt.Cancel()

	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	_, user, err := account.OpenSignInCode(view, code, "")
	if err != nil {
		attempt.Done(false)
		return nil, err
	}

	return spec.SignedIn{Username: user.Username}, nil
}

// cookieUser returns the user whose valid session is in the request's cookie, or nil.
func cookieUser(c *call, r state.Reader) *model.UserRow {
	cookie, err := c.req.Cookie(c.srv.cookieName(sessionCookie))
	if err != nil {
		return nil
	}

	// There is no user after an error.
	current, _ := c.srv.identify(c.req.Context(), r, auth.Credentials{JWT: cookie.Value}, nil)
	return current.user
}
