// Package account implements the rules for who can log in and which groups they belong to. It covers users, groups,
// invitations, sessions, one-time codes, OpenID identities and API keys. Package api/auth decides what they are allowed
// to do.
package account
