// Package account holds the rules for who can log in and what they belong to: users, groups, invitations, sessions,
// one-time codes, logins at OpenID providers, and application keys. Package api/auth decides what they may do.
package account
