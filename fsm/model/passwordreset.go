package model

import "time"

// PasswordResetRow is the latest link that was emailed to a user who has forgotten their password. It remains after the
// link has been used or has expired, because it also counts the day's emails.
type PasswordResetRow struct {
	UserID    string    `json:"userId"`
	TokenHash string    `json:"tokenHash"` // SHA-256 of the link's token
	Expires   time.Time `json:"expires"`
	// Account is a digest of the user's password hash and version, so any change of the account ends the link.
	Account string `json:"account"`

	Day  string `json:"day"`  // in UTC
	Sent int    `json:"sent"` // links that were created on that day
}

// Table names the table of password resets.
func (*PasswordResetRow) Table() string { return "passwordreset" }

// Key returns the user's ID.
func (p *PasswordResetRow) Key() string { return p.UserID }

// Ranges returns the unique token.
func (p *PasswordResetRow) Ranges() []string { return []string{PasswordResetOfToken(p.TokenHash)} }

// Parent returns the user.
func (p *PasswordResetRow) Parent() (table, key string) { return "user", p.UserID }

// PasswordResetOfToken returns the unique range of the digest of a token.
func PasswordResetOfToken(hash string) string { return "token/" + hash }
