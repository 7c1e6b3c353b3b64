package model

import (
	"crypto/sha256"
	"encoding/hex"
	"time"
)

// SessionRow is a login session. A browser identifies its session with a cookie, and other clients use a JWT. Both are
// signed with a login key and refer to this row, so deleting the row ends the session.
type SessionRow struct {
	ID          string    `json:"id"`
	UserID      string    `json:"userId"`
	Kind        string    `json:"kind"`                  // SessionBrowser or SessionClient
	Description string    `json:"description,omitempty"` // user agent
	Address     string    `json:"address,omitempty"`     // address of the client
	Created     time.Time `json:"created"`
	Expires     time.Time `json:"expires"`
	// Password is a digest of the user's password hash, so a new password ends the session.
	Password string `json:"password"`

	Authentication Authentication `json:"authentication,omitzero"`
	// Challenge is the PKCE challenge of a sign-in code for the command line. It is empty in any other row.
	Challenge string `json:"challenge,omitempty"`
}

// The kinds of sessions.
const (
	SessionBrowser = "browser"
	SessionClient  = "client"
)

// Table names the table of sessions.
func (*SessionRow) Table() string { return "session" }

// Key returns the session's id.
func (s *SessionRow) Key() string { return s.ID }

// Ranges returns the sessions of the user.
func (s *SessionRow) Ranges() []string { return []string{SessionsOf(s.UserID)} }

// Parent returns the user.
func (s *SessionRow) Parent() (table, key string) { return "user", s.UserID }

// SessionsOf returns the range of a user's sessions.
func SessionsOf(userID string) string { return "user/" + userID }

// Session is a login session. The token is returned only when the session is created.
type Session struct {
	UUID        string `json:"uuid"`
	Kind        string `json:"kind" enum:"browser,client"` // the kind of program that opened it
	Description string `json:"description"`
	Address     string `json:"address"` // address of the client that opened the session
	Created     string `json:"created"`
	Expires     string `json:"expires"`
	LastUsed    string `json:"lastUsed,omitempty"` // accurate to about an hour
	Current     bool   `json:"current,omitempty"`  // the session of this request
	Token       string `json:"token,omitempty"`    // only in the response to its creation

	Method string `json:"method" enum:"password,oidc"` // how the user logged in
	MFA    bool   `json:"mfa"`                         // the user has presented a second factor
	// Authenticated is when the user last proved their identity. It is empty if the OpenID provider didn't say.
	Authenticated string `json:"authenticated,omitempty"`
}

// LoginKey is a key that signs session cookies and tokens.
type LoginKey struct {
	ID      string    `json:"id"`
	Secret  []byte    `json:"secret"` // 32 random bytes, for HMAC-SHA-256
	Created time.Time `json:"created"`
}

// LoginKeys is the single row that holds the signing keys for sessions, newest first. Older keys are used only for
// verification.
type LoginKeys struct {
	Keys []LoginKey `json:"keys"`
}

// LoginKeysKey is the key of the only row.
const LoginKeysKey = "login"

// Table names the table of the login keys.
func (*LoginKeys) Table() string { return "loginkeys" }

// Key returns the key of the only row.
func (*LoginKeys) Key() string { return LoginKeysKey }

// Ranges returns none.
func (*LoginKeys) Ranges() []string { return nil }

// Parent returns none.
func (*LoginKeys) Parent() (table, key string) { return "", "" }

// TOTPRow is the secret of a user's one-time codes (RFC 6238: SHA-1, 30 s, six digits).
type TOTPRow struct {
	UserID    string    `json:"userId"`
	Secret    []byte    `json:"secret"`
	Confirmed bool      `json:"confirmed"` // until then logins do not ask for a code
	LastStep  int64     `json:"lastStep"`  // time step of the last accepted code, so that no code works twice
	Created   time.Time `json:"created"`

	// Link is set during an enrollment with an administrator's link. There is no Secret until the link is used.
	Link *EnrollmentLink `json:"link,omitempty"`
}

// Table names the table of one-time codes.
func (*TOTPRow) Table() string { return "totp" }

// Key returns the user's id.
func (t *TOTPRow) Key() string { return t.UserID }

// Ranges returns none.
func (*TOTPRow) Ranges() []string { return nil }

// Parent returns the user.
func (t *TOTPRow) Parent() (table, key string) { return "user", t.UserID }

// LastUseRow records when an API key or session was last used. It is a separate row so that using a key doesn't
// conflict with editing it.
type LastUseRow struct {
	ID   string    `json:"id"` // ID of the key or session
	Time time.Time `json:"time"`
}

// LastUseEvery is how often the last use is written, at most.
const LastUseEvery = time.Hour

// Table names the table of last uses.
func (*LastUseRow) Table() string { return "lastuse" }

// Key returns the id of what was used.
func (l *LastUseRow) Key() string { return l.ID }

// Ranges returns none.
func (*LastUseRow) Ranges() []string { return nil }

// Parent returns none: the row is deleted together with the key or session.
func (*LastUseRow) Parent() (table, key string) { return "", "" }

// RegistrationRow is a sign-up that has not been confirmed yet. It is not a user, and it doesn't reserve the username.
type RegistrationRow struct {
	ID           string    `json:"id"`
	Username     string    `json:"username"`
	Fullname     string    `json:"fullname,omitempty"`
	Email        string    `json:"email"`
	PasswordHash string    `json:"passwordHash"`
	TokenHash    string    `json:"tokenHash"` // SHA-256 of the token in the mail
	Network      string    `json:"network"`   // network that the request came from
	Created      time.Time `json:"created"`
	Expires      time.Time `json:"expires"`
}

// Table names the table of registrations.
func (*RegistrationRow) Table() string { return "registration" }

// Key returns the row's id.
func (r *RegistrationRow) Key() string { return r.ID }

// Ranges returns all of them, and the unique token.
func (r *RegistrationRow) Ranges() []string {
	return []string{AllRegistrations, RegistrationOfToken(r.TokenHash)}
}

// Parent returns none.
func (*RegistrationRow) Parent() (table, key string) { return "", "" }

// AllRegistrations is the range of all registrations.
const AllRegistrations = "all"

// RegistrationOfToken returns the unique range of the digest of a token.
func RegistrationOfToken(hash string) string { return "token/" + hash }

// IdentityRow connects a subject of an OpenID provider with a user.
type IdentityRow struct {
	ID      string    `json:"id"` // IdentityKey
	UserID  string    `json:"userId"`
	Issuer  string    `json:"issuer"`
	Subject string    `json:"subject"`
	Created time.Time `json:"created"`
}

// Table names the table of identities.
func (*IdentityRow) Table() string { return "identity" }

// Key is made of issuer and subject.
func (i *IdentityRow) Key() string { return i.ID }

// Ranges returns the identities of the user.
func (i *IdentityRow) Ranges() []string { return []string{IdentitiesOf(i.UserID)} }

// Parent returns the user.
func (i *IdentityRow) Parent() (table, key string) { return "user", i.UserID }

// Identity links a user to an account at an OpenID provider.
type Identity struct {
	UUID    string `json:"uuid"`
	Issuer  string `json:"issuer"`  // URL of the OpenID provider
	Subject string `json:"subject"` // id of the user at the provider
	Created string `json:"created"`
}

// IdentityKey returns the key of the row of an issuer's subject.
func IdentityKey(issuer, subject string) string {
	sum := sha256.Sum256([]byte(issuer + "\x00" + subject))
	return hex.EncodeToString(sum[:])
}

// IdentitiesOf returns the range of a user's identities.
func IdentitiesOf(userID string) string { return "user/" + userID }

// InvitationRow is a group membership that the user has yet to accept. It grants no permissions, and it looks the same
// whether or not an account with that name exists.
type InvitationRow struct {
	ID       string    `json:"id"`
	Owner    Owner     `json:"owner"`
	Group    string    `json:"group"`
	Username string    `json:"username"`
	By       string    `json:"by"`
	Created  time.Time `json:"created"`
	// AcceptedBy is the ID of a user who accepted with an account that is newer than the invitation. An administrator must
	// confirm such an acceptance.
	AcceptedBy string `json:"acceptedBy,omitempty"`
	// OwnedBy is who invited the user. The invitation can be accepted only while that actor manages the group.
	OwnedBy Actor `json:"ownedBy,omitzero"`
}

// Table names the table of invitations.
func (*InvitationRow) Table() string { return "invitation" }

// Key returns the invitation's id.
func (i *InvitationRow) Key() string { return i.ID }

// Ranges returns the invitations of the group, its owner, the organization and the user name.
func (i *InvitationRow) Ranges() []string {
	return []string{
		InvitationsTo(i.Owner.ID, i.Group),
		InvitationsBelow(i.Owner.ID),
		InvitationsOf(i.Owner.OrgID),
		InvitationsFor(i.Username),
	}
}

// Parent returns the owner of the group.
func (i *InvitationRow) Parent() (table, key string) { return string(i.Owner.Level), i.Owner.ID }

// InvitationsTo returns the range of the invitations to a group.
func InvitationsTo(ownerID, group string) string { return "group/" + ownerID + "/" + group }

// InvitationsBelow returns the range of the invitations to the groups of an owner.
func InvitationsBelow(ownerID string) string { return ObjectsOf(ownerID) }

// InvitationsOf returns the range of the invitations of an organization, at all levels.
func InvitationsOf(orgID string) string { return "org/" + orgID }

// InvitationsFor returns the range of the invitations of a user name, to all organizations.
func InvitationsFor(username string) string { return "name/" + username }

// Invitation is an invitation for a user to join a group.
type Invitation struct {
	UUID         string `json:"uuid"`
	Organization string `json:"organization"`
	Environment  string `json:"environment,omitempty"`
	Host         string `json:"host,omitempty"`
	Group        string `json:"group"` // name of the group
	Username     string `json:"username"`
	By           string `json:"by"` // who invited the user
	Created      string `json:"created"`
	// Accepted is whether the user has accepted it and waits for a confirmation. Fullname and Email are only set then.
	Accepted bool   `json:"accepted"`
	Fullname string `json:"fullname,omitempty"` // the person's name
	Email    string `json:"email,omitempty"`    // mail address of the user
}
