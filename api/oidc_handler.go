package api

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// Provider is an OpenID provider. It must be safe for concurrent use.
type Provider interface {
	// Begin returns the provider's address for a login. The browser returns to redirect with a code.
	Begin(ctx context.Context, f auth.Flow, redirect string) (address string, err error)
	// Redeem returns the person for a code. Errors: Unauthenticated, Unavailable.
	Redeem(ctx context.Context, code, redirect string, f auth.Flow) (auth.Subject, error)
}

// flowLife is how long a login at the provider may take.
const flowLife = 10 * time.Minute

func oidcEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"login.oidc.begin":    {secrets: holdsSecrets, audit: auditsItself, run: beginLogin},
		"login.oidc.callback": {secrets: holdsSecrets, audit: auditsItself, run: finishLogin},

		"account.identities.list": {
			secrets: noSecrets,
			read: withCaller(func(_ *call, r state.Reader, user *model.UserRow) (any, error) {
				return list(account.Identities(r, user.ID)), nil
			}),
		},
		"account.identities.link": {body: smallBody, secrets: holdsSecrets, audit: auditsItself, run: beginLink},
		"account.identities.delete": {
			secrets: noSecrets,
			prepare: confirmPassword,
			write: withCaller(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
				return nil, account.DeleteIdentity(tx, user.ID, c.params["id"])
			}),
		},
	}
}

// oidcProvider returns the OpenID provider, and the address to which it redirects browsers. Error: NotFound.
func oidcProvider(c *call) (Provider, string, error) {
	p := c.srv.cfg.Login.OIDC
	if p == nil {
		return nil, "", model.Errorf(model.NotFound, "this server has no OpenID provider: log in with your password")
	}

	return p, c.srv.cfg.Login.PublicURL + "/login/oidc/callback", nil
}

// beginLogin redirects a browser to the provider.
func beginLogin(c *call, _ *state.View, _ scope) (any, error) {
	address, err := beginFlow(c, c.query.Get("return"), "")
	if err != nil {
		return nil, err
	}

	c.header.Set("Location", address)
	return reply{status: http.StatusFound}, nil
}

// beginLink returns the provider's address for linking a login to the user of this session. It is no redirect, since a
// page of another site could send the browser to one.
func beginLink(c *call, _ *state.View, _ scope) (any, error) {
	if _, err := c.requireUser(); err != nil {
		return nil, err
	}

	if c.caller.session == nil {
		return nil, model.Errorf(model.Forbidden, "linking a login needs a browser session: log in first")
	}

	doc, err := model.Decode[spec.IdentityLink](c.body)
	if err != nil {
		return nil, err
	}

	if err := confirmPassword(c); err != nil {
		return nil, err
	}

	address, err := beginFlow(c, doc.Return, c.caller.session.ID)
	return spec.IdentityLink{Return: doc.Return, Address: address}, err
}

// beginFlow sets the cookie for a login at the provider, and returns the provider's address for it.
func beginFlow(c *call, back, link string) (string, error) {
	p, redirect, err := oidcProvider(c)
	if err != nil {
		return "", err
	}

	if back == "" {
		back = "/"
	}

	// Browsers take "//host" and "/\host" for other sites.
	if len(back) > 500 || back[0] != '/' || strings.HasPrefix(back, "//") || strings.ContainsAny(back, "\\\r\n\t\x00") {
		return "", model.Errorf(model.Invalid,
			"return: give a path of this site that begins with one slash, at most 500 bytes")
	}

	f := auth.Flow{State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Return: back, Link: link}
	address, err := p.Begin(c.req.Context(), f, redirect)
	if err != nil {
		return "", logProviderError(c, err)
	}

	local := c.srv.cfg.Store.Local()
	key, ok := account.YoungLoginKey(local)
	now := local.Now()
	if !ok {
		err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) (err error) {
			tx.SetActor("login")
			now = tx.Now()
			key, err = account.SigningLoginKey(tx)
			return err
		})
	}

	if err != nil {
		return "", err
	}

	token, err := auth.FlowToken(key, f, now, flowLife)
	if err == nil {
		c.setCookie(loginCookie, token, flowLife)
	}

	return address, err
}

// logProviderError logs an error of the provider, and returns one without the cause.
func logProviderError(c *call, err error) error {
	c.srv.cfg.Log.Warn("a login at the OpenID provider failed", "id", c.id, "error", err)
	return err
}

// finishLogin answers a browser that returns from the provider.
func finishLogin(c *call, _ *state.View, _ scope) (any, error) {
	p, redirect, err := oidcProvider(c)
	if err != nil {
		return nil, err
	}

	f, err := flowFromCookie(c)
	if err != nil {
		return nil, err
	}

	if c.query.Has("error") {
		return nil, model.Errorf(model.Unauthenticated, "the OpenID provider did not log you in%s: start again",
			providerCode(c.query.Get("error")))
	}

	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return nil, rateLimitError(err)
	}
	defer attempt.Cancel()

	who, err := p.Redeem(c.req.Context(), c.query.Get("code"), redirect, f)
	if err != nil {
		attempt.Done(false)
		return nil, logProviderError(c, err)
	}

	token, err := completeLogin(c, who, f)
	if err != nil {
		return nil, err
	}

	c.setCookie(loginCookie, "", 0)
	if token != "" {
		c.setCookie(sessionCookie, token, sessionLife)
	}

	c.header.Set("Location", f.Return)
	return reply{status: http.StatusFound}, nil
}

// flowFromCookie returns the login that this browser began. Error: Unauthenticated.
func flowFromCookie(c *call) (f auth.Flow, err error) {
	notBegun := model.Errorf(model.Unauthenticated,
		"this login was not started in this browser, or took too long: start again")
	cookie, err := c.req.Cookie(c.srv.cookieName(loginCookie))
	if err != nil {
		return f, notBegun
	}

	view := c.srv.cfg.Store.Local()
	if f, err = auth.VerifyFlowToken(cookie.Value, loginKeys(view), view.Now()); err != nil {
		// Another node may have created the key just now.
		if view, err = c.srv.cfg.Store.View(c.req.Context()); err != nil {
			return f, err
		}

		if f, err = auth.VerifyFlowToken(cookie.Value, loginKeys(view), view.Now()); err != nil {
			return f, err
		}
	}

	if subtle.ConstantTimeCompare([]byte(f.State), []byte(c.query.Get("state"))) != 1 {
		return f, notBegun
	}

	return f, nil
}

// providerCode returns an error code of RFC 6749 section 4.1.2.1 for the error text; "" for any other text, since it
// comes from the address of the request.
func providerCode(code string) string {
	if len(code) > 40 || strings.Trim(code, "abcdefghijklmnopqrstuvwxyz_") != "" || code == "" {
		return ""
	}

	return " (" + code + ")"
}

// completeLogin creates a session for the person who logged in, or links the login to the session that asked for that.
func completeLogin(c *call, who auth.Subject, f auth.Flow) (token string, err error) {
	var row *model.SessionRow
	var key model.LoginKey
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		row = nil
		var user *model.UserRow
		var err error
		if f.Link != "" {
			if _, user, err = account.OpenSession(tx, f.Link); err == nil {
				tx.SetActor(user.Username)
				_, err = account.LinkIdentity(tx, user.ID, who.Issuer, who.Subject)
			}
		} else if user, err = userOfSubject(c, tx, who); err == nil {
			tx.SetActor(user.Username)
			row, key, err = account.CreateSession(tx, user.ID, model.SessionBrowser,
				c.req.UserAgent(), addressText(c), sessionLife)
		}

		if err != nil {
			return err
		}

		rec := c.record(scope{}, "users/"+user.Username)
		rec.Actor = user.Username
		rec.Kind = model.ActorUser
		rec.Fullname = user.Fullname
		rec.Message = "logged in by the OpenID provider"
		return notify.Audit(tx, "", rec)
	})
	if err != nil || row == nil {
		return "", err
	}

	return auth.SessionToken(key, row)
}

// userOfSubject returns the user who is linked to a login at the provider, or creates one if the server allows that.
// Error: Forbidden.
func userOfSubject(c *call, tx *state.Tx, who auth.Subject) (*model.UserRow, error) {
	if user, known := account.UserOfIdentity(tx, who.Issuer, who.Subject); known {
		return user, nil
	}

	if !c.srv.cfg.Login.OIDCRegister {
		return nil, model.Errorf(model.Forbidden, "no account is linked to this login of the provider: "+
			"log in with your password and link it, or ask the administrator of the site")
	}

	tx.SetActor("registration")
	doc := model.User{Username: who.Username, Fullname: who.Fullname}
	if who.EmailVerified { // an unverified address may belong to somebody else
		doc.Email = who.Email
	}

	return account.RegisterIdentity(tx, who.Issuer, who.Subject, doc)
}
