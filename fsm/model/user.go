package model

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"
)

// User is a user account (contract section 3.1).
type User struct {
	UUID     string `json:"uuid,omitempty"`
	Version  int    `json:"version,omitempty"`
	Username string `json:"username"`
	Fullname string `json:"fullname"`          // the person's name
	Email    string `json:"email"`             // mail address
	Admin    bool   `json:"admin,omitempty"`   // the user is a cluster administrator; not in the contract
	Invited  bool   `json:"invited,omitempty"` // in a group: invited, but not a member yet; not in the contract
	// Accepted is set for an invited user who now waits for an administrator's confirmation. Not in the contract.
	Accepted bool `json:"accepted,omitempty"`
	// Disabled blocks the user's logins, and stops their API keys, tokens, schedules and webhooks. Not in the contract.
	Disabled bool `json:"disabled,omitempty"`
}

// UserRow is the row of a user.
type UserRow struct {
	ID           string    `json:"id"`
	Version      int       `json:"version"`
	Username     string    `json:"username"`
	Fullname     string    `json:"fullname,omitempty"`
	Email        string    `json:"email,omitempty"`
	Admin        bool      `json:"admin,omitempty"`
	Disabled     bool      `json:"disabled,omitempty"`
	PasswordHash string    `json:"passwordHash,omitempty" secret:"true"` // never shown
	Created      time.Time `json:"created"`

	// FromProvider is set if a login at the OpenID provider created the account. It can never have a password.
	FromProvider bool `json:"fromProvider,omitempty"`
	// ProviderGroups is the sorted groups claim of the user's last login at the provider, which was at ProviderLogin.
	ProviderGroups []string  `json:"providerGroups,omitempty"`
	ProviderLogin  time.Time `json:"providerLogin,omitzero"`

	// CreatedOrganizations counts the user organizations that the user has ever created, including deleted ones.
	CreatedOrganizations int `json:"createdOrganizations,omitempty"`
	// LostOrganization is set once one of those organizations has been deleted during its suspension.
	LostOrganization bool `json:"lostOrganization,omitempty"`
}

// Table names the table of users.
func (*UserRow) Table() string { return "user" }

// Key returns the user's id.
func (u *UserRow) Key() string { return u.ID }

// Ranges returns all users, and the unique user name.
func (u *UserRow) Ranges() []string { return []string{AllUsers, UserNamed(u.Username)} }

// Parent returns none.
func (*UserRow) Parent() (table, key string) { return "", "" }

// AllUsers is the range of all users.
const AllUsers = "all"

// UserNamed returns the unique range of a user name.
func UserNamed(username string) string { return "name/" + username }

// Group is a set of users and API keys that share permissions on an organization, environment or host (contract section
// 3.1).
type Group struct {
	UUID            string           `json:"uuid,omitempty"`
	Version         int              `json:"version,omitempty"`
	Name            string           `json:"name"`
	Description     string           `json:"description" readonly:"true"`
	Organization    string           `json:"organization"`
	Users           []User           `json:"users"`                           // the members of the group
	ApplicationKeys []ApplicationKey `json:"applicationKeys" readonly:"true"` // API keys that have its permissions
}

// GroupTree lists the groups of an organization, its environments and their hosts (contract section 3.1).
type GroupTree struct {
	Organization          string                 `json:"organization"`
	GroupViews            []Group                `json:"groupViews"`            // groups of the organization
	EnvironmentGroupViews []EnvironmentGroupView `json:"environmentGroupViews"` // groups of each environment
}

// EnvironmentGroupView is the part of a GroupTree below an environment.
type EnvironmentGroupView struct {
	Environment    string          `json:"environment"`
	GroupViews     []Group         `json:"groupViews"`     // groups of the environment
	HostGroupViews []HostGroupView `json:"hostGroupViews"` // groups of each host
}

// HostGroupView is the part of a GroupTree at a host.
type HostGroupView struct {
	Host       string  `json:"host"`
	GroupViews []Group `json:"groupViews"` // groups of the host
}

// GroupRow is the row of a group. A group without a row has no members.
type GroupRow struct {
	Owner   Owner    `json:"owner"`
	Name    string   `json:"name"`
	Version int      `json:"version"`
	Users   []string `json:"users"` // IDs of users, and "oidc:NAME" for groups of the OpenID provider
}

// Table names the table of groups.
func (*GroupRow) Table() string { return "group" }

// Key is made of the owner's id and the group's name.
func (g *GroupRow) Key() string { return GroupKey(g.Owner.ID, g.Name) }

// Ranges lists the group under its owner, its organization and each of its members.
func (g *GroupRow) Ranges() []string {
	r := []string{GroupsOf(g.Owner.ID), GroupsOfOrganization(g.Owner.OrgID)}
	for _, u := range g.Users {
		r = append(r, GroupsOfUser(u))
	}

	if slices.ContainsFunc(g.Users, IsProviderMember) {
		r = append(r, GroupsWithProviderMembers(g.Owner.OrgID))
	}

	return r
}

// Parent returns the owner.
func (g *GroupRow) Parent() (table, key string) { return string(g.Owner.Level), g.Owner.ID }

// GroupKey returns the key of the row of an owner's group.
func GroupKey(ownerID, name string) string { return ownerID + "/" + name }

// GroupsOf returns the range of an owner's groups.
func GroupsOf(ownerID string) string { return ObjectsOf(ownerID) }

// GroupsOfOrganization returns the range of all groups in an organization.
func GroupsOfOrganization(orgID string) string { return "org/" + orgID }

// GroupsOfUser returns the range of a user's groups.
func GroupsOfUser(userID string) string { return "user/" + userID }

// GroupUUID returns the id of a group. It is derived from owner and name, since a group exists even without a row.
func GroupUUID(ownerID, name string) string {
	sum := sha256.Sum256([]byte("group/" + ownerID + "/" + name))
	return strings.ToUpper(hex.EncodeToString(sum[:16]))
}

// The authentication methods of an API key (contract section 1.2).
const (
	KeyToken     = "TOKEN"
	KeyBasicAuth = "BASIC_AUTH"
)

// ApplicationKey is an API key, with which a program acts with the permissions of a group. Its token or secret key is
// returned only when the key is created or reset (contract section 3.1).
type ApplicationKey struct {
	UUID         string `json:"uuid,omitempty"`
	Version      int    `json:"version,omitempty"`
	Name         string `json:"name"`
	Description  string `json:"description"`
	Organization string `json:"organization"`
	Creator      string `json:"creator" readonly:"true"` // who created it
	Created      string `json:"created" readonly:"true"`
	Method       string `json:"method" enum:"TOKEN,BASIC_AUTH"` // how it authenticates
	Group        string `json:"group"`                          // name of the group whose permissions it has
	// ExpirationDate is when the key stops working. A request can also specify a lifetime such as 90d, "never", or
	// "default", which is 90 days or the organization's maximum if that is shorter.
	ExpirationDate string `json:"expirationDate,omitempty"`
	LastUsed       string `json:"lastUsed,omitempty" readonly:"true"` // accurate to about an hour; not in the contract

	// Token is the credential for TOKEN. It is returned only when the key is created or reset.
	Token string `json:"token,omitempty" readonly:"true" secret:"true"`

	AccessKey string `json:"accessKey,omitempty" readonly:"true"` // for BASIC_AUTH: the user name
	// SecretKey is the password for BASIC_AUTH. It is returned only when the key is created or reset.
	SecretKey string `json:"secretKey,omitempty" readonly:"true" secret:"true"`

	// The remaining fields are not in the contract.
	Environment string `json:"environment,omitempty"` // limits the key to one environment
	Host        string `json:"host,omitempty"`        // limits the key to one host of that environment
	// Owner is the user who created or last reset the key. The key never has more permissions than its owner.
	Owner string `json:"owner,omitempty" readonly:"true"`
	// Holders are the users who know the key's secret, and so cannot approve its requests. An update can only add names.
	Holders []string `json:"holders,omitempty"`
	// Problem explains why the key does not work, or has fewer permissions than its group.
	Problem string `json:"problem,omitempty" readonly:"true"`
}

// The words that ApplicationKey.ExpirationDate accepts in a request.
const (
	KeyExpiresDefault = "default"
	KeyExpiresNever   = "never"
)

// ParseLifetime parses a positive number of days such as 90d, or a duration such as 12h. It returns an Invalid error
// that names the field.
func ParseLifetime(field, text string) (time.Duration, error) {
	lifetime := ParseDuration(text)
	if lifetime <= 0 {
		return 0, Errorf(Invalid, "%s is %.40q: specify a duration such as 90d or 12h", field, text)
	}

	return lifetime, nil
}

// ApplicationKeyRow is the stored form of an API key. It contains only SHA-256 digests of the random secrets.
type ApplicationKeyRow struct {
	Object
	Description string    `json:"description,omitempty"`
	Creator     string    `json:"creator"`
	Created     time.Time `json:"created"`
	Method      string    `json:"method"`
	Group       string    `json:"group"`
	Expires     time.Time `json:"expires,omitzero"` // zero: never
	TokenHash   string    `json:"tokenHash,omitempty" secret:"true"`
	AccessKey   string    `json:"accessKey,omitempty"`
	SecretHash  string    `json:"secretHash,omitempty" secret:"true"`

	Level    Owner     `json:"level"`              // the organization, environment or host whose group the key is in
	Issued   time.Time `json:"issued"`             // when its current lifetime began, which a reset by a person renews
	UserID   string    `json:"userId"`             // ID of its owner
	ParentID string    `json:"parentId,omitempty"` // ID of the key that created it

	// Holders has the IDs of the users who may know its secret, including the owner. FormerHolders only knew an earlier
	// secret.
	Holders       []string `json:"holders"`
	FormerHolders []string `json:"formerHolders,omitempty"`
}

// Table names the table of API keys.
func (*ApplicationKeyRow) Table() string { return "applicationkey" }

// Ranges extends Object.Ranges with the key's level, and the unique ranges of its token or access key.
func (k *ApplicationKeyRow) Ranges() []string {
	r := append(k.Object.Ranges(), ApplicationKeysAt(k.Level.ID))
	if k.TokenHash != "" {
		r = append(r, ApplicationKeyOfToken(k.TokenHash))
	}

	if k.AccessKey != "" {
		r = append(r, ApplicationKeyOfAccess(k.AccessKey))
	}

	return r
}

// ApplicationKeysAt returns the range of the keys in the groups of one organization, environment or host.
func ApplicationKeysAt(levelID string) string { return "level/" + levelID }

// ApplicationKeyOfToken returns the unique range of the digest of a token.
func ApplicationKeyOfToken(hash string) string { return "token/" + hash }

// ApplicationKeyOfAccess returns the unique range of an access key.
func ApplicationKeyOfAccess(accessKey string) string { return "access/" + accessKey }

// HashSecret returns the stored digest of a random secret: SHA-256 in hexadecimal digits.
func HashSecret(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}
