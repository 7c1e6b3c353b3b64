package account

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The limits of password resets.
const (
	PasswordResetLife = 30 * time.Minute // how long a link works
	maxResetsPerDay   = 5                // links for one account in a UTC day
	maxResetAccounts  = 5                // accounts with the same email address that one request reaches
)

// canResetPassword reports whether access to a user's mailbox may be enough to replace their password. It never is for
// a cluster administrator, and an account from the OpenID provider must not get a password.
func canResetPassword(user *model.UserRow) bool {
	isLocal := !user.FromProvider && user.PasswordHash != ""
	return isLocal && !user.Admin && !user.Disabled && user.Email != ""
}

// ResettableUsers returns the users who have a username or an email address, and can reset their password by email.
func ResettableUsers(r state.Reader, nameOrEmail string) (users []*model.UserRow) {
	for _, user := range state.List[model.UserRow](r, model.AllUsers) {
		isMatch := user.Username == nameOrEmail || strings.EqualFold(user.Email, nameOrEmail)
		if isMatch && canResetPassword(user) && len(users) < maxResetAccounts {
			users = append(users, user)
		}
	}

	return users
}

// resetMark returns a digest of the account for which a link is created. Every edit of the account changes it, and
// undoing the edit doesn't restore it.
func resetMark(user *model.UserRow) string {
	return model.HashSecret(fmt.Sprintf("reset\x00%s\x00%d", user.PasswordHash, user.Version))
}

// BeginPasswordReset returns a token for ResetPassword, which must be sent only to user.Email. It replaces the user's
// earlier token, and stores only its hash. The token is empty if the user has received too many today. It returns a
// NotFound error if the user has been deleted.
func BeginPasswordReset(tx *state.Tx, user *model.UserRow) (token string, err error) {
	if _, err := UserByID(tx, user.ID); err != nil {
		return "", err
	}

	today := tx.Now().UTC().Format(time.DateOnly)
	sent := 0
	if old, ok := state.Get[model.PasswordResetRow](tx, user.ID); ok && old.Day == today {
		sent = old.Sent
	}

	if sent >= maxResetsPerDay {
		return "", nil
	}

	// The mark is for the caller's copy of the user, so a token that goes to an outdated address never works.
	token = rand.Text()
	return token, state.Put(tx, &model.PasswordResetRow{
		UserID:    user.ID,
		TokenHash: model.HashSecret(token),
		Expires:   tx.Now().Add(PasswordResetLife),
		Account:   resetMark(user),
		Day:       today,
		Sent:      sent + 1,
	})
}

// UserOfPasswordReset returns the user whose password a token can replace. It returns a NotFound error if the token is
// unknown, used or expired, or if the account has changed since the token was created.
func UserOfPasswordReset(r state.Reader, token string) (*model.UserRow, error) {
	reset, ok := state.Find[model.PasswordResetRow](r, model.PasswordResetOfToken(model.HashSecret(token)))
	if ok && r.Now().Before(reset.Expires) {
		user, ok := state.Get[model.UserRow](r, reset.UserID)
		if ok && canResetPassword(user) && reset.Account == resetMark(user) {
			return user, nil
		}
	}

	return nil, model.Errorf(model.NotFound,
		"this link was used, has expired or was replaced by a newer one: ask for another password reset")
}

// ResetPassword replaces the password of a token's user, which ends the user's sessions and the token. It leaves the
// user's one-time codes on. It returns the errors of UserOfPasswordReset.
func ResetPassword(tx *state.Tx, token, passwordHash string) (*model.UserRow, error) {
	user, err := UserOfPasswordReset(tx, token)
	if err != nil {
		return nil, err
	}

	// Every hash has a new salt, so this changes the user's resetMark even if the password stays the same.
	return user, SetPassword(tx, user.ID, passwordHash)
}
