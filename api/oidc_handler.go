package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Provider is an OpenID provider. It must be safe for concurrent use.
type Provider interface {
	// Begin returns the provider's address for a login. The browser returns to redirect with a code.
	Begin(ctx context.Context, f auth.Flow, redirect string) (address string, err error)
	// Redeem returns the person for a code. It returns an Unauthenticated error for a wrong code, and an Unavailable error
	// if the provider fails.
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

// oidcProvider returns the OpenID provider, and the address to which it redirects browsers. It returns a NotFound error
// if none is configured.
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

// beginLink starts linking an identity at the OpenID provider to the session's user, and returns the provider's URL. It
// does not redirect, because a page of another origin could send the browser to a redirecting URL.
func beginLink(c *call, view *state.View, _ scope) (any, error) {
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

	if err := c.caller.checkMayChangeLogin(view, c.caller.user.ID); err != nil {
		return nil, err
	}

	address, err := beginFlow(c, doc.Return, c.caller.session.ID)
	return spec.IdentityLink{Return: doc.Return, Address: address}, err
}

// beginFlow starts a login at the OpenID provider and returns the URL to send the browser to. back is the local path to
// return to afterward. link is the id of a session whose user wants to link the identity, or "" for a login.
//
// The flow's state is kept in a signed cookie instead of the store, so any node can finish it.
func beginFlow(c *call, back, link string) (string, error) {
	provider, redirect, err := oidcProvider(c)
	if err != nil {
		return "", err
	}

	back = cmp.Or(back, "/")

	// Browsers take "//host" and "/\host" for other sites.
	if len(back) > 500 || back[0] != '/' || strings.HasPrefix(back, "//") || strings.ContainsAny(back, "\\\r\n\t\x00") {
		return "", model.Errorf(model.Invalid,
			"return: specify a path of this site that begins with one slash, at most 500 bytes")
	}

	// The state ties the callback to this browser, the nonce ties the ID token to this login, and the verifier is for
	// PKCE.
	flow := auth.Flow{
		State:    rand.Text(),
		Nonce:    rand.Text(),
		Verifier: oauth2.GenerateVerifier(),
		Return:   back,
		Link:     link,
		Recent:   c.flag("recent", false),
	}

	address, err := provider.Begin(c.req.Context(), flow, redirect)
	if err != nil {
		return "", logProviderError(c, err)
	}

	// Anyone can start a login, so commit only if a new signing key is needed.
	local := c.srv.cfg.Store.Local()
	key, ok := account.CurrentLoginKey(local)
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

	token, err := auth.FlowToken(key, flow, now, flowLife)
	if err == nil {
		c.setCookie(loginCookie, token, flowLife)
	}

	return address, err
}

// logProviderError logs an error from the OpenID provider and returns it.
func logProviderError(c *call, err error) error {
	c.srv.cfg.Log.Warn("a login at the OpenID provider failed", "id", c.id, "error", err)
	return err
}

// finishLogin handles a browser that returns from the OpenID provider. It checks that this browser started the flow,
// exchanges the code for the person's identity, and either opens a session or links the identity. Then it redirects to
// the page where the flow started.
func finishLogin(c *call, _ *state.View, _ scope) (any, error) {
	provider, redirect, err := oidcProvider(c)
	if err != nil {
		return nil, err
	}

	flow, err := flowFromCookie(c)
	if err != nil {
		return nil, err
	}

	if c.query.Has("error") {
		return nil, model.Errorf(model.Unauthenticated, "the OpenID provider did not log you in%s: start again",
			providerCode(c.query.Get("error")))
	}

	// Delay addresses that have sent many invalid codes.
	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return nil, rateLimitError(err)
	}

	defer attempt.Cancel()

	subject, err := provider.Redeem(c.req.Context(), c.query.Get("code"), redirect, flow)
	if err != nil {
		attempt.Done(false)
		return nil, logProviderError(c, err)
	}

	token, err := completeLogin(c, subject, flow)
	if err != nil {
		return nil, err
	}

	// The flow is finished, so delete its cookie. There is no token if it only linked an identity.
	c.setCookie(loginCookie, "", 0)
	if token != "" {
		c.setCookie(sessionCookie, token, sessionLife)
	}

	c.header.Set("Location", flow.Return)
	return reply{status: http.StatusFound}, nil
}

// flowFromCookie returns the OpenID flow that this browser started. The state in the query must match the signed
// cookie, so that an attacker cannot make a browser finish the attacker's login. Otherwise it returns Unauthenticated.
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

// providerCode formats an error code of RFC 6749 section 4.1.2.1 for a message. It returns "" for anything that does
// not look like such a code, because an attacker can choose the text in the URL.
func providerCode(code string) string {
	if len(code) > 40 || strings.Trim(code, "abcdefghijklmnopqrstuvwxyz_") != "" || code == "" {
		return ""
	}

	return " (" + code + ")"
}

// completeLogin commits the result of an OpenID flow with its audit record. For a login it creates a session for who
// and returns the session's token. If the flow was started to link an identity, it links who to that session's user and
// returns "".
func completeLogin(c *call, who auth.Subject, flow auth.Flow) (token string, err error) {
	var session *model.SessionRow
	var key model.LoginKey
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		// The transaction may be repeated, so discard the session from an earlier run.
		session = nil
		var user *model.UserRow
		var err error
		if flow.Link != "" {
			user, err = linkSubject(tx, flow.Link, who)
		} else {
			user, err = userOfSubject(c, tx, who)
		}

		if err != nil {
			return err
		}

		tx.SetActor(user.Username)
		if err := account.RecordProviderLogin(tx, user.ID, who.Groups); err != nil {
			return err
		}

		if flow.Link == "" {
			session, key, err = account.CreateSession(tx, user.ID, providerAuthentication(who, tx.Now()), model.SessionBrowser,
				c.req.UserAgent(), addressText(c), sessionLife)
			if err != nil {
				return err
			}
		}

		// The request itself has no credentials, so name the user in the record explicitly.
		rec := c.recordWithMessage(scope{}, "users/"+user.Username, "logged in by the OpenID provider")
		rec.Actor = user.Username
		rec.Kind = model.ActorUser
		rec.Fullname = user.Fullname

		// The empty organization id selects the cluster's audit log.
		if err := notify.Audit(tx, "", rec); err != nil {
			return err
		}

		return isolateAfterLogin(tx, user)
	})
	if err != nil || session == nil {
		return "", err
	}

	return auth.SessionToken(key, session)
}

// isolateAfterLogin isolates the environments in which a user's new provider groups, together with their other groups,
// give them root access that they lack elsewhere. No administrator sees the response, so it logs them.
func isolateAfterLogin(tx *state.Tx, user *model.UserRow) error {
	isolated, err := access.IsolateEnvironments(tx)
	if err != nil {
		return err
	}

	for _, env := range isolated {
		line := env.Name + " is now isolated, because of the groups with which " + user.Username + " has logged in"
		if err := notify.Log(tx, model.OtherLogOf(env.OrgID), env.ID, "", line); err != nil {
			return err
		}
	}

	return nil
}

// providerAuthentication describes a login at the provider that Muster accepts at the time now.
func providerAuthentication(who auth.Subject, now time.Time) model.Authentication {
	login := model.Authentication{Provider: true, MFA: who.MFA, Started: now, Verified: who.AuthTime}
	if login.Verified.After(now) { // the provider's clock is ahead
		login.Verified = now
	}

	return login
}

// linkSubject links a login at the provider to the user of a session, and returns that user.
func linkSubject(tx *state.Tx, sessionID string, who auth.Subject) (*model.UserRow, error) {
	session, user, err := account.OpenSession(tx, sessionID)
	if err != nil {
		return nil, err
	}

	// Like a password, a second login would keep working after the provider has disabled the first one.
	if _, isLinked := account.UserOfIdentity(tx, who.Issuer, who.Subject); user.FromProvider && !isLinked {
		return nil, model.Errorf(model.Forbidden,
			"your account was created by the OpenID provider: ask a cluster administrator to link another login")
	}

	// A policy may have been set since the flow started.
	if err := (caller{user: user, session: session}).checkMayChangeLogin(tx, user.ID); err != nil {
		return nil, err
	}

	_, err = account.LinkIdentity(tx, user.ID, who.Issuer, who.Subject)
	return user, err
}

// userOfSubject returns the user who is linked to a login at the provider, or creates one if the server allows that.
// Otherwise it returns a Forbidden error.
func userOfSubject(c *call, tx *state.Tx, who auth.Subject) (*model.UserRow, error) {
	if user, known := account.UserOfIdentity(tx, who.Issuer, who.Subject); known {
		return user, nil
	}

	if !c.srv.cfg.Login.OIDCRegister {
		return nil, model.Errorf(model.Forbidden, "no account is linked to this login of the provider: "+
			"log in with your password and link it, or ask a cluster administrator")
	}

	tx.SetActor("registration")
	doc := model.User{Username: who.Username, Fullname: who.Fullname}
	if who.EmailVerified { // an unverified address may belong to somebody else
		doc.Email = who.Email
	}

	return account.RegisterIdentity(tx, who.Issuer, who.Subject, doc)
}
