package spec

import "github.com/muster-hq/muster/fsm/model"

// account returns the routes for accounts, sessions, one-time codes and invitations.
func account() []Section {
	return []Section{
		{Own, "Account", []Row{
			{
				Name:     "account.show",
				Method:   GET,
				Path:     "/account",
				Status:   200,
				Response: jsonOf[Account](),
				Func:     "GetAccount",
				Doc:      "returns the caller's account and permissions.",
			},
			{
				Name:     "version.show",
				Method:   GET,
				Path:     "/version",
				Status:   200,
				Response: jsonOf[ServerVersion](),
				Func:     "GetVersion",
				Doc:      "returns the version of Muster that the responding node runs.",
			},
			{
				Name:     "account.sessions.list",
				Method:   GET,
				Path:     "/account/sessions/",
				Status:   200,
				Response: listOf[model.Session](),
				Func:     "ListSessions",
				Doc:      "returns the caller's sessions.",
			},
			{
				Name:          "account.sessions.create",
				Method:        POST,
				Path:          "/account/sessions/",
				Status:        201,
				NoTransaction: true,
				Body:          jsonOf[SessionRequest](),
				Response:      jsonOf[model.Session](),
				Func:          "CreateSession",
				Doc:           "creates a session. Its token is only returned once, as a cookie for browsers.",
			},
			{
				Name:   "account.sessions.delete",
				Method: DELETE,
				Path:   "/account/sessions/{id}",
				Status: 204,
				Func:   "DeleteSession",
				Doc:    "ends one of the caller's sessions. Use the ID current for the session that sent the request.",
			},
			{
				Name:     "account.totp.begin",
				Method:   POST,
				Path:     "/account/totp",
				Status:   200,
				Response: jsonOf[TOTPSecret](),
				Func:     "BeginTOTP",
				Doc:      "creates a secret for one-time codes. It is only returned once. A session must also send the password.",
			},
			{
				Name:     "account.totp.confirm",
				Method:   PUT,
				Path:     "/account/totp/_confirm",
				Status:   200,
				Body:     jsonOf[TOTPCode](),
				Response: jsonOf[Done](),
				Func:     "ConfirmTOTP",
				Doc:      "enables one-time codes. The body must contain a valid code.",
			},
			{
				Name:   "account.totp.delete",
				Method: DELETE,
				Path:   "/account/totp",
				Status: 204,
				Func:   "DeleteTOTP",
				Doc:    "disables the caller's one-time codes. It requires a current code and the password.",
			},
			{
				Name:          "account.register",
				Method:        POST,
				Path:          "/account/_register",
				Status:        200,
				Public:        true,
				NoTransaction: true,
				Body:          jsonOf[UserAccount](),
				Response:      jsonOf[Done](),
				Func:          "Register",
				Doc:           "registers an account and sends a confirmation email.",
			},
			{
				Name:          "account.confirm",
				Method:        POST,
				Path:          "/account/_confirm",
				Status:        200,
				Public:        true,
				NoTransaction: true,
				Body:          jsonOf[Confirmation](),
				Response:      jsonOf[model.User](),
				Func:          "ConfirmRegistration",
				Doc:           "activates an account with the token from the confirmation email.",
			},
			{
				Name:          "account.password.forgot",
				Method:        POST,
				Path:          "/account/password/_forgot",
				Status:        200,
				Public:        true,
				NoTransaction: true,
				Body:          jsonOf[ForgottenPassword](),
				Response:      jsonOf[Done](),
				Func:          "RequestPasswordReset",
				Doc:           "emails a link that resets a password. The response is the same if no account matches.",
			},
			{
				Name:          "account.password.reset",
				Method:        POST,
				Path:          "/account/password/_reset",
				Status:        200,
				Public:        true,
				NoTransaction: true,
				Body:          jsonOf[PasswordReset](),
				Response:      jsonOf[model.User](),
				Func:          "ResetPassword",
				Doc:           "sets a new password with the token from that link, and ends the account's sessions.",
			},
			{
				Name:     "account.identities.list",
				Method:   GET,
				Path:     "/account/identities/",
				Status:   200,
				Response: listOf[model.Identity](),
				Func:     "ListIdentities",
				Doc:      "returns the caller's logins at the OpenID provider.",
			},
			{
				Name:          "account.identities.link",
				Method:        POST,
				Path:          "/account/identities/",
				Status:        200,
				NoTransaction: true,
				Body:          jsonOf[IdentityLink](),
				Response:      jsonOf[IdentityLink](),
				Doc:           "starts linking a login at the OpenID provider to the caller's account. It sets a cookie.",
			},
			{
				Name:   "account.identities.delete",
				Method: DELETE,
				Path:   "/account/identities/{id}",
				Status: 204,
				Func:   "DeleteIdentity",
				Doc:    "unlinks a login at the OpenID provider from the caller's account.",
			},
			{
				Name:     "account.signin_code",
				Method:   POST,
				Path:     "/account/_signin_code",
				Status:   200,
				Response: jsonOf[SignInCode](),
				Func:     "CreateSignInCode",
				Doc:      "creates a code that signs a browser in. The code is only returned once.",
			},
			{
				Name:     "login.show",
				Method:   GET,
				Path:     "/login",
				Status:   200,
				Public:   true,
				Response: jsonOf[LoginMethods](),
				Func:     "GetLoginMethods",
				Doc:      "returns the login methods that the server offers besides passwords.",
			},
			{
				Name:          "login.code",
				Method:        POST,
				Path:          "/login/code",
				Status:        200,
				Public:        true,
				NoTransaction: true,
				Body:          jsonOf[SignIn](),
				Response:      jsonOf[SignedIn](),
				Doc:           "redeems a sign-in code for a session cookie. With preview, it only returns the account.",
			},
			{
				Name:   "login.oidc.begin",
				Method: GET,
				Path:   "/login/oidc",
				Status: 302,
				Writes: true,
				Public: true,
				Query: []Param{
					param[string]("return", "Path in the web interface to open after the login."),
					param[bool]("recent", "Ask the provider to authenticate the user again."),
				},
				Doc: "redirects a browser to the OpenID provider, and sets a cookie.",
			},
			{
				Name:   "login.oidc.callback",
				Method: GET,
				Path:   "/login/oidc/callback",
				Status: 302,
				Writes: true,
				Public: true,
				Query: []Param{
					param[string]("code", "Authorization code of the provider."),
					param[string]("state", "State value from the start of the login."),
					param[string]("error", "Error code of the provider."),
				},
				Doc: "completes an OpenID login. It sets a session cookie and redirects to the return path.",
			},
			{
				Name:     "users.identities.list",
				Method:   GET,
				Path:     "/users/{name}/identities/",
				Status:   200,
				Response: listOf[model.Identity](),
				Func:     "ListUserIdentities",
				Doc:      "returns a user's logins at the OpenID provider.",
			},
			{
				Name:     "users.identities.create",
				Method:   POST,
				Path:     "/users/{name}/identities/",
				Status:   201,
				Body:     jsonOf[model.Identity](),
				Response: jsonOf[model.Identity](),
				Func:     "CreateUserIdentity",
				Doc:      "links a login at the OpenID provider to a user.",
			},
			{
				Name:   "users.identities.delete",
				Method: DELETE,
				Path:   "/users/{name}/identities/{id}",
				Status: 204,
				Func:   "DeleteUserIdentity",
				Doc:    "unlinks a login at the OpenID provider from a user.",
			},
			{
				Name:     "loginkeys.rotate",
				Method:   POST,
				Path:     "/loginkeys",
				Status:   200,
				Response: jsonOf[Done](),
				Func:     "RotateLoginKeys",
				Doc:      "replaces the keys that sign sessions, which ends all sessions.",
			},
		}},
		{Own, "Login policies", loginPolicyRows()},
		{Own, "Offboarding", []Row{
			{
				Name:   "members.offboard",
				Method: PUT,
				Path:   "{O}/members/{member}/_offboard",
				Status: 200,
				Query: []Param{param[string]("transfer_to",
					"Member who takes over the person's API keys, schedules, webhooks, notification channels and discovery rules.")},
				Response: jsonOf[model.Offboarding](),
				Func:     "OffboardMember",
				Doc:      "removes a person from an organization, and revokes or transfers everything that acts in their name.",
			},
		}},
		{Own, "Invitations", []Row{
			{
				Name:     "invitations.list",
				Method:   GET,
				Path:     "{O}/invitations/",
				Status:   200,
				Response: listOf[model.Invitation](),
				Func:     "ListInvitations",
				Doc:      "returns the open invitations to the groups of an organization.",
			},
			{
				Name:     "invitations.confirm",
				Method:   PUT,
				Path:     "{O}/invitations/{id}/_confirm",
				Status:   200,
				Response: jsonOf[model.Group](),
				Func:     "ConfirmInvitation",
				Doc:      "adds a user who has accepted an invitation to the group. The username can replace the ID.",
			},
			{
				Name:   "invitations.delete",
				Method: DELETE,
				Path:   "{O}/invitations/{id}",
				Status: 204,
				Func:   "DeleteInvitation",
				Doc:    "withdraws an invitation, or all invitations for a username.",
			},
			{
				Name:     "account.invitations.list",
				Method:   GET,
				Path:     "/account/invitations/",
				Status:   200,
				Response: listOf[model.Invitation](),
				Func:     "ListOwnInvitations",
				Doc:      "returns the invitations that the caller has received.",
			},
			{
				Name:     "account.invitations.accept",
				Method:   PUT,
				Path:     "/account/invitations/{organization}/_accept",
				Status:   200,
				Response: listOf[model.Invitation](),
				Func:     "AcceptInvitations",
				Doc: "accepts the invitations of an organization. It returns those that wait for an administrator of the " +
					"organization.",
			},
			{
				Name:   "account.invitations.decline",
				Method: DELETE,
				Path:   "/account/invitations/{organization}",
				Status: 204,
				Func:   "DeclineInvitations",
				Doc:    "declines the invitations of an organization.",
			},
		}},
	}
}

// Account is the caller's own account.
type Account struct {
	model.User
	TOTP    bool `json:"totp"`    // one-time codes are needed
	Session bool `json:"session"` // the request was sent in a session, not with the password

	SessionExpires string  `json:"sessionExpires,omitempty"` // when this session ends
	Rights         []Right `json:"rights"`                   // what the caller may do, and where

	// Suspended lists the caller's suspended organizations. The caller has no permissions in them.
	Suspended []model.SuspendedOrganization `json:"suspended,omitempty"`

	// MayCreateOrganization is true for cluster administrators, and for users who can create another organization.
	MayCreateOrganization bool `json:"mayCreateOrganization,omitempty"`

	// ClusterIsCopy is true if the cluster was restored as a copy of another, and so changes no machines.
	ClusterIsCopy bool `json:"clusterIsCopy,omitempty"`

	// UnmetPolicies lists the login policies that this login does not satisfy. Their organizations are hidden.
	UnmetPolicies []UnmetPolicy `json:"unmetPolicies,omitempty"`
	// ConfirmWith says how this session reauthenticates when a request requires a recent login.
	ConfirmWith ConfirmationMethod `json:"confirmWith,omitempty"`
	// FromProvider is set if the OpenID provider created the account, which then cannot have a password.
	FromProvider bool `json:"fromProvider,omitempty"`
	// ProviderGroups lists the groups that the OpenID provider reported at the last login.
	ProviderGroups []string `json:"providerGroups,omitempty"`
}

// Right lists the caller's permissions in an organization, environment or host. The most specific entry takes
// precedence.
type Right struct {
	Organization string   `json:"organization"`
	Environment  string   `json:"environment,omitempty"`
	Host         string   `json:"host,omitempty"`
	May          []string `json:"may"` // names of permissions; for an organization also "events"
}

// SessionRequest is the body that creates a session.
type SessionRequest struct {
	Description string `json:"description"` // name of the client; default its User-Agent
	Expires     string `json:"expires"`     // from now: "12h" (the default), up to 720h
	Cookie      bool   `json:"cookie"`      // for a browser: send the token as a cookie only
}

// LoginMethods says what a server offers besides passwords.
type LoginMethods struct {
	Registration  bool   `json:"registration"`            // anyone may register an account
	PasswordReset bool   `json:"passwordReset,omitempty"` // a forgotten password can be reset by email
	OIDC          string `json:"oidc,omitempty"`          // name of the OpenID provider
	Session       bool   `json:"session"`                 // the request has the cookie of a valid session
}

// SignInCode signs a browser in within 60 seconds, or the command line within 5 minutes. It works once.
type SignInCode struct {
	Code string `json:"code"` // the secret code
}

// SignIn is the body that redeems a sign-in code.
type SignIn struct {
	Code    string `json:"code"`              // the secret code
	Preview bool   `json:"preview,omitempty"` // only name the account; the code stays valid
}

// SignedIn names the account of a sign-in code.
type SignedIn struct {
	Username string `json:"username"`
}

// TOTPSecret is the secret for one-time codes, to type (Base32) or to scan.
type TOTPSecret struct {
	Secret string `json:"secret"` // in Base32
	URI    string `json:"uri"`    // an otpauth URI, for a QR code
}

// IdentityLink starts linking a login at the OpenID provider to the caller's account.
type IdentityLink struct {
	Return  string `json:"return"`            // path of this site to return to; default /
	Address string `json:"address,omitempty"` // in the response: address for the browser
}

// TOTPCode is a one-time code.
type TOTPCode struct {
	Code string `json:"code"` // the digits that the authenticator shows
}

// Confirmation is the body that confirms a registration.
type Confirmation struct {
	Token string `json:"token"` // from the confirmation email
}

// ForgottenPassword is the body that asks for a password reset.
type ForgottenPassword struct {
	Account string `json:"account"` // username or email address
}

// PasswordReset is the body that replaces a forgotten password. The web interface accepts its token as
// /reset-password#token=TOKEN.
type PasswordReset struct {
	Token    string `json:"token"`    // from the email
	Password string `json:"password"` // the new one; at least 8 characters
}
