package spec

import "github.com/muster-hq/muster/fsm/model"

// account returns the routes for accounts, sessions, one-time codes and invitations.
func account() []Section {
	return []Section{
		{Own, "Account", []Row{
			{GET, "/account", "account.show", 200, "", "", "Account"},
			{GET, "/account/sessions/", "account.sessions.list", 200, "", "", "list of Session"},
			{POST, "/account/sessions/", "account.sessions.create", 201, "", "SessionRequest", "Session with its token, this once, or a cookie"},
			{DELETE, "/account/sessions/{id}", "account.sessions.delete", 204, "", "", "ignored"},
			{POST, "/account/totp", "account.totp.begin", 200, "", "empty", "TOTPSecret, this once"},
			{PUT, "/account/totp/_confirm", "account.totp.confirm", 200, "", "TOTPCode", "non-empty JSON"},
			{DELETE, "/account/totp", "account.totp.delete", 204, "", "", "ignored"},
			{POST, "/account/_register", "account.register", 200, "", "UserAccount", "non-empty JSON; needs no credentials"},
			{POST, "/account/_confirm", "account.confirm", 200, "", "Confirmation", "User; needs no credentials"},
			{GET, "/account/identities/", "account.identities.list", 200, "", "", "list of Identity"},
			{POST, "/account/identities/", "account.identities.link", 200, "", "IdentityLink", "IdentityLink with the provider's address, and a cookie"},
			{DELETE, "/account/identities/{id}", "account.identities.delete", 204, "", "", "ignored"},
			{POST, "/account/_signin_code", "account.signin_code", 200, "", "empty", "SignInCode, this once"},
			{GET, "/login", "login.show", 200, "", "", "LoginMethods; needs no credentials"},
			{POST, "/login/code", "login.code", 200, "", "SignInCode", "non-empty JSON, and the cookie of a session; needs no credentials"},
			{GET, "/login/oidc", "login.oidc.begin", 302, "return", "", "302 to the OpenID provider, and a cookie; needs no credentials"},
			{GET, "/login/oidc/callback", "login.oidc.callback", 302, "code, state, error", "", "302 to what return named, with the cookie of a session; needs no credentials"},
			{GET, "/users/{name}/identities/", "users.identities.list", 200, "", "", "list of Identity"},
			{POST, "/users/{name}/identities/", "users.identities.create", 201, "", "Identity", "Identity"},
			{DELETE, "/users/{name}/identities/{id}", "users.identities.delete", 204, "", "", "ignored"},
			{POST, "/loginkeys", "loginkeys.rotate", 200, "", "empty", "non-empty JSON; ends all sessions"},
		}},
		{Own, "Invitations", []Row{
			{GET, "{O}/invitations/", "invitations.list", 200, "", "", "list of Invitation"},
			{PUT, "{O}/invitations/{id}/_confirm", "invitations.confirm", 200, "", "empty", "Group"},
			{DELETE, "{O}/invitations/{id}", "invitations.delete", 204, "", "", "ignored"},
			{GET, "/account/invitations/", "account.invitations.list", 200, "", "", "list of Invitation"},
			{PUT, "/account/invitations/{organization}/_accept", "account.invitations.accept", 200, "", "empty", "list of Invitation, which wait for an administrator of the organization"},
			{DELETE, "/account/invitations/{organization}", "account.invitations.decline", 204, "", "", "ignored"},
		}},
	}
}

// Account is the caller's own account.
type Account struct {
	model.User
	TOTP    bool `json:"totp"`    // one-time codes are needed
	Session bool `json:"session"` // the request was sent in a session, not with the password

	SessionExpires string  `json:"sessionExpires,omitempty"`
	Rights         []Right `json:"rights"`
}

// Right lists what the caller may do in an organization, environment or host. The innermost one that is listed decides.
type Right struct {
	Organization string   `json:"organization"`
	Environment  string   `json:"environment,omitempty"`
	Host         string   `json:"host,omitempty"`
	May          []string `json:"may"` // read, design, operate, secrets, manage; of an organization also events
}

// SessionRequest is the body that creates a session.
type SessionRequest struct {
	Description string `json:"description"` // name of the client; default its User-Agent
	Expires     string `json:"expires"`     // from now: "12h" (the default), up to 720h
	Cookie      bool   `json:"cookie"`      // for a browser: send the token as a cookie only
}

// LoginMethods says what a server offers besides passwords.
type LoginMethods struct {
	Registration bool   `json:"registration"`   // anybody may ask for an account
	OIDC         string `json:"oidc,omitempty"` // name of the OpenID provider
	Session      bool   `json:"session"`        // the request has the cookie of a valid session
}

// SignInCode signs a browser in, once and within 60 seconds.
type SignInCode struct {
	Code string `json:"code"`
}

// TOTPSecret is the secret for one-time codes, to type (Base32) or to scan.
type TOTPSecret struct {
	Secret string `json:"secret"`
	URI    string `json:"uri"`
}

// IdentityLink starts linking a login at the OpenID provider to the caller's account.
type IdentityLink struct {
	Return  string `json:"return"`            // path of this site to return to; default /
	Address string `json:"address,omitempty"` // in the answer: address for the browser
}

// TOTPCode is a one-time code.
type TOTPCode struct {
	Code string `json:"code"`
}

// Confirmation is the body that confirms a registration.
type Confirmation struct {
	Token string `json:"token"`
}
