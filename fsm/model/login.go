package model

import (
	"cmp"
	"strings"
	"time"
)

// LoginRule says how people must log in.
type LoginRule string

// The login rules.
const (
	LoginAny  LoginRule = "any"  // a password is enough
	LoginMFA  LoginRule = "mfa"  // a second factor is required, here or at the OpenID provider
	LoginOIDC LoginRule = "oidc" // a login at the OpenID provider is required
)

// LoginPolicy says how the members of an organization, or the cluster administrators, must log in.
type LoginPolicy struct {
	Login LoginRule `json:"login"` // the kind of login that is required
	// EmergencyAccount names the user who may always log in with a password and a one-time code. Each use sends an alert.
	EmergencyAccount string `json:"emergencyAccount"`
}

// LoginPolicyRow is a stored login policy. The rule LoginAny has no row.
type LoginPolicyRow struct {
	OrgID           string    `json:"orgId,omitempty"` // empty for the policy of the cluster administrators
	Login           LoginRule `json:"login"`
	EmergencyUserID string    `json:"emergencyUserId,omitempty"`
	EmergencySince  time.Time `json:"emergencySince,omitzero"` // when that user was named
}

// Table names the table of login policies.
func (*LoginPolicyRow) Table() string { return "loginpolicy" }

// Key returns LoginPolicyKey of the organization.
func (p *LoginPolicyRow) Key() string { return LoginPolicyKey(p.OrgID) }

// Ranges lists the policy under its emergency account.
func (p *LoginPolicyRow) Ranges() []string {
	if p.EmergencyUserID == "" {
		return nil
	}

	return []string{PoliciesNaming(p.EmergencyUserID)}
}

// Parent returns the organization, or none for the policy of the cluster administrators.
func (p *LoginPolicyRow) Parent() (table, key string) {
	if p.OrgID == "" {
		return "", ""
	}

	return string(LevelOrganization), p.OrgID
}

// LoginPolicyKey returns the key of an organization's login policy. An empty ID selects the cluster administrators.
func LoginPolicyKey(orgID string) string {
	return cmp.Or(orgID, "cluster")
}

// PoliciesNaming returns the range of the login policies whose emergency account is a user.
func PoliciesNaming(userID string) string { return "emergency/" + userID }

// RecentLogin is how long an authentication is recent enough for sensitive requests.
const RecentLogin = 15 * time.Minute

// Authentication records how and when a person proved their identity. A session that is derived from another one
// inherits it unchanged. The zero value satisfies no login policy.
type Authentication struct {
	Provider bool      `json:"provider,omitempty"` // the login was at the OpenID provider, not with a password
	MFA      bool      `json:"mfa,omitempty"`      // a second factor was used
	Started  time.Time `json:"started,omitzero"`   // when Muster accepted the login
	// Verified is when the password was checked, or the provider's auth_time. It is zero if the provider sent no usable
	// value.
	Verified time.Time `json:"verified,omitzero"`
	CodeUsed time.Time `json:"codeUsed,omitzero"` // when the session last presented a one-time code
}

// Latest returns when the person last proved their identity, or the zero time if that is unknown.
func (a Authentication) Latest() time.Time {
	if a.CodeUsed.After(a.Verified) {
		return a.CodeUsed
	}

	return a.Verified
}

// IsRecent reports whether the person proved their identity within RecentLogin before now.
func (a Authentication) IsRecent(now time.Time) bool { return now.Sub(a.Latest()) <= RecentLogin }

// ProviderGroupPrefix starts the name of a member that stands for a group at the OpenID provider, as in
// "oidc:developers". Neither a user's name nor a user's ID can contain a colon.
const ProviderGroupPrefix = "oidc:"

// EnrollmentLink is an administrator's permission for a user to set up one-time codes.
type EnrollmentLink struct {
	TokenHash string    `json:"tokenHash,omitempty"` // empty once the link is used
	IssuerID  string    `json:"issuerId"`            // ID of the administrator
	Expires   time.Time `json:"expires"`
	SessionID string    `json:"sessionId,omitempty"` // the session that used the link
}

// IsProviderMember reports whether a member of a group stands for a group at the OpenID provider.
func IsProviderMember(member string) bool { return strings.HasPrefix(member, ProviderGroupPrefix) }

// GroupsWithProviderMembers returns the range of an organization's groups that list a group of the OpenID provider.
func GroupsWithProviderMembers(orgID string) string { return "provider/" + orgID }
