package api

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"time"

	"golang.org/x/oauth2"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// loginPolicyEndpoints returns the endpoints that set login policies, and those with which people come to satisfy them.
func loginPolicyEndpoints() map[string]endpoint {
	show := func(_ *call, r state.Reader, at scope) (any, error) { return account.PolicyDoc(r, at.policyID()), nil }
	set := withBody(setLoginPolicy)
	return map[string]endpoint{
		"loginpolicy.show":         reading(model.PermView, noSecrets, show),
		"loginpolicy.set":          changing(model.PermAdmin, noSecrets, set),
		"cluster.loginpolicy.show": {clusterAdmin: true, secrets: noSecrets, read: show},
		"cluster.loginpolicy.set":  {clusterAdmin: true, body: objectBody, secrets: noSecrets, write: set},

		"users.totp.link":     {secrets: holdsSecrets, prepare: confirmPassword, write: withCaller(createEnrollmentLink)},
		"account.totp.enroll": {body: smallBody, secrets: holdsSecrets, write: withCaller(withBody(enrollWithLink))},
		"account.totp.verify": {body: smallBody, secrets: noSecrets, audit: auditsItself, run: withBody(verifyCode)},

		"account.cli_code": {body: smallBody, secrets: holdsSecrets, write: withCaller(withBody(createCLICode))},
		"login.token":      {body: smallBody, secrets: holdsSecrets, audit: auditsItself, run: withBody(redeemCLICode)},
	}
}

// setLoginPolicy replaces a login policy. The caller's login must satisfy both the old policy and the new one, so that
// nobody can lock themselves out.
func setLoginPolicy(c *call, tx *state.Tx, at scope, doc model.LoginPolicy) (any, error) {
	if c.caller.user == nil {
		return nil, model.Errorf(model.Forbidden, "an API key cannot change the login policy: log in as a user")
	}

	if doc.Login == model.LoginOIDC && c.srv.cfg.Login.OIDC == nil {
		return nil, model.Errorf(model.Conflict, "this server has no OpenID provider: configure oidc-issuer first")
	}

	// The check at the end of the transaction sees only the new policy, which may require nothing.
	orgID := at.policyID()
	if !tx.IsDryRun() {
		if err := c.caller.checkRecentLogin(tx, orgID); err != nil {
			return nil, err
		}
	}

	_, hadPolicy := account.Policy(tx, orgID)
	if err := account.SetPolicy(tx, orgID, doc); err != nil {
		return nil, err
	}

	if c.caller.checkLogin(tx, orgID) != nil {
		advice := "turn on one-time codes and log in with one"
		if doc.Login == model.LoginOIDC {
			advice = "log in through the OpenID provider"
		}

		return nil, model.Errorf(model.Forbidden, "this policy would lock you out: %s first", advice)
	}

	if keys := lookup.All[model.ApplicationKeyRow](tx, orgID); !hadPolicy && doc.Login != model.LoginAny && len(keys) > 0 {
		c.addWarnings([]string{"existing API keys keep working, although a password may have been enough to create them: " +
			"review them with muster api-key list"})
	}

	c.summary = "set the login policy to " + string(doc.Login)
	if doc.EmergencyAccount != "" {
		c.summary += ", with the emergency account " + doc.EmergencyAccount
	}

	return account.PolicyDoc(tx, orgID), nil
}

// createEnrollmentLink returns a token with which the user in the path can set up one-time codes once.
func createEnrollmentLink(c *call, tx *state.Tx, issuer *model.UserRow) (any, error) {
	user, err := account.UserByName(tx, c.params["name"])
	if !c.caller.isAdmin() && (err != nil || !administersLogins(tx, issuer.ID, user)) {
		return nil, model.Errorf(model.Forbidden, "only a cluster administrator, or an administrator of all of the user's "+
			"organizations that have a login policy, may create this link")
	}

	if err != nil {
		return nil, err
	}

	token, expires, err := account.CreateEnrollmentLink(tx, user.ID, issuer.ID)
	return spec.EnrollmentLink{Token: token, Expires: model.FormatTime(expires)}, err
}

// administersLogins reports whether someone administers every organization whose policy applies to a user. A second
// factor counts in all of them, so the administrator of just one must not be able to hand it out.
func administersLogins(r state.Reader, adminID string, user *model.UserRow) bool {
	orgIDs := account.OrganizationsWithPolicy(r, user.ID)
	isForeign := func(orgID string) bool {
		return !access.GrantsOf(r, model.Actor{UserID: adminID}, orgID).At("", "").Has(model.PermAdmin)
	}

	return !user.Admin && len(orgIDs) > 0 && !slices.ContainsFunc(orgIDs, isForeign)
}

// enrollWithLink uses up an enrollment link, and returns the secret for the caller's one-time codes.
func enrollWithLink(c *call, tx *state.Tx, user *model.UserRow, doc spec.EnrollmentLink) (any, error) {
	session, err := c.requireSession()
	if err != nil {
		return nil, err
	}

	secret, issuerID, err := account.UseEnrollmentLink(tx, session, doc.Token)
	if err != nil {
		return nil, err
	}

	// The user may have joined another organization since, or the administrator may have left.
	issuer, err := account.UserByID(tx, issuerID)
	if err != nil || issuer.Disabled || (!issuer.Admin && !administersLogins(tx, issuerID, user)) {
		return nil, model.Errorf(model.Forbidden, "the author of this link may no longer create it: ask for a new one")
	}

	return spec.TOTPSecret{Secret: auth.TOTPSecret(secret), URI: auth.TOTPURI(secret, user.Username)}, nil
}

// requireSession returns the caller's session, or a Forbidden error if the request has a password or an API key.
func (c *call) requireSession() (*model.SessionRow, error) {
	if c.caller.session == nil {
		return nil, model.Errorf(model.Forbidden, "this requires a session: log in with muster login first")
	}

	return c.caller.session, nil
}

// verifyCode reauthenticates the caller's session with a one-time code.
func verifyCode(c *call, _ *state.View, _ scope, doc spec.TOTPCode) (any, error) {
	session, err := c.requireSession()
	if err != nil {
		return nil, err
	}

	attempt, err := c.srv.guard.BeginCodeAttempt(c.req.Context(), session.UserID)
	if err != nil {
		return nil, rateLimitError(err)
	}

	err = commitLogin(c, func(tx *state.Tx) (*model.SessionRow, error) {
		if _, hasCodes := account.TOTP(tx, session.UserID); !hasCodes {
			return nil, model.Errorf(model.Conflict,
				"your account has no one-time codes: set them up with a link from an administrator")
		}

		if err := account.UseCode(tx, session.UserID, doc.Code, codeStep(tx)); err != nil {
			return nil, err
		}

		return session, account.RecordCodeUse(tx, session.ID)
	})

	reportAttempt(attempt, err)
	return done{true}, err
}

// commitLogin commits a transaction in which the caller proves their identity to Muster itself, with its audit record.
// authenticate returns the session concerned. If the caller uses an emergency account, it also sends the alerts.
func commitLogin(c *call, authenticate func(tx *state.Tx) (*model.SessionRow, error)) error {
	alert := c.recordWithMessage(scope{}, "users/"+c.caller.name,
		fmt.Sprintf("the emergency account %s was used from %s", c.caller.name, addressText(c)))

	alertAdmins := false
	err := c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		tx.SetActor(c.caller.name)

		// The credentials were verified before this transaction, and may have been changed since.
		if err := c.caller.checkStillValid(tx); err != nil {
			return err
		}

		session, err := authenticate(tx)
		if err != nil {
			return err
		}

		if !session.Authentication.Provider {
			if alertAdmins, err = account.AlertEmergencyUse(tx, session.UserID, alert); err != nil {
				return err
			}
		}

		// The empty scope sends the record to the cluster's audit log, because a login belongs to no organization.
		return c.audit(tx, scope{}, reply{})
	})
	if err == nil && alertAdmins {
		c.srv.alertAdministrators(c.req.Context(), alert.Message)
	}

	return err
}

// alertTimeout limits how long a broken mail server can delay a login in an emergency.
const alertTimeout = 5 * time.Second

// alertAdministrators logs a message, and emails it to the cluster administrators if there is a mail server.
func (s *Server) alertAdministrators(ctx context.Context, message string) {
	s.cfg.Log.Warn(message)
	if s.cfg.Login.Mail == nil {
		return
	}

	// The caller must not be able to suppress the alert by disconnecting.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), alertTimeout)
	defer cancel()

	text := "Alert from Muster" + atURL(s.cfg.Login.PublicURL) + ": " + message + ".\n"
	for _, user := range account.Users(s.cfg.Store.Local()) {
		if !user.Admin || user.Email == "" {
			continue
		}

		if err := s.cfg.Login.Mail.Send(ctx, user.Email, "Muster's emergency account was used", text); err != nil {
			s.cfg.Log.Error("an alert could not be sent", "user", user.Username, "error", err)
		}
	}
}

// createCLICode returns a one-time code that "muster login" exchanges for a session. The new session inherits the
// browser's authentication and doesn't outlast it. The browser must have logged in recently, so that a script or a
// passerby cannot turn an old cookie into a token.
func createCLICode(c *call, tx *state.Tx, user *model.UserRow, doc spec.CLILogin) (any, error) {
	session, err := c.requireSession()
	if err != nil {
		return nil, err
	}

	if digest, err := base64.RawURLEncoding.DecodeString(doc.Challenge); err != nil || len(digest) != sha256.Size {
		return nil, model.Errorf(model.Invalid, "challenge: specify an S256 challenge of RFC 7636, or run muster login again")
	}

	// A provider that sends no auth_time is enough for a login, but not for a reauthentication.
	login, _ := c.caller.authentication(tx)
	isNew := tx.Now().Sub(login.Started) <= model.RecentLogin
	if !login.IsRecent(tx.Now()) && (doc.Recent || !isNew) {
		return nil, errReauthenticate()
	}

	code, err := account.CreateSignInCode(tx, account.SignIn{
		UserID:         user.ID,
		Authentication: login,
		SessionEnds:    session.Expires,
		Challenge:      doc.Challenge,
	})
	return spec.SignInCode{Code: code}, err
}

// redeemCLICode exchanges a code from createCLICode and its PKCE verifier for a session.
func redeemCLICode(c *call, _ *state.View, _ scope, doc spec.TokenRequest) (any, error) {
	life, err := tokenLife(doc.Expires, sessionLife)
	if err != nil {
		return nil, err
	}

	// Delay addresses that have sent many invalid codes.
	attempt, err := c.srv.guard.BeginAddressAttempt(c.req.Context(), c.address)
	if err != nil {
		return nil, rateLimitError(err)
	}

	var session *model.SessionRow
	var key model.LoginKey
	err = c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		code, user, err := account.RedeemSignInCode(tx, doc.Code, oauth2.S256ChallengeFromVerifier(doc.Verifier))
		if err != nil {
			return err
		}

		// The request has no credentials, so set the caller for the audit record.
		tx.SetActor(user.Username)
		c.caller = caller{name: user.Username, user: user}
		session, key, err = account.CreateSession(tx, user.ID, code.Authentication, model.SessionClient, doc.Description,
			addressText(c), min(life, code.Expires.Sub(tx.Now())))
		if err != nil {
			return err
		}

		return c.audit(tx, scope{}, reply{})
	})

	reportAttempt(attempt, err)
	if err != nil {
		return nil, err
	}

	response := account.SessionDoc(c.srv.cfg.Store.Local(), session)
	response.Token, err = auth.SessionToken(key, session)
	return response, err
}

// confirmationMethod returns how a client should reauthenticate a session.
func confirmationMethod(login model.Authentication, hasCodes bool) spec.ConfirmationMethod {
	switch {
	case login.Provider && (!login.Verified.IsZero() || !hasCodes):
		return spec.ConfirmAtProvider
	case hasCodes:
		return spec.ConfirmWithCode
	}

	return spec.ConfirmWithPassword
}
