package account

import (
	"crypto/rand"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The limits of registrations that wait to be confirmed.
const (
	RegistrationLife           = 24 * time.Hour
	maxRegistrations           = 1000
	maxRegistrationsPerNetwork = 20 // registrations from one address, or IPv6 /64 network
)

// CheckAccount validates the user name, full name and email address of a new account. It can return an Invalid error.
func CheckAccount(doc model.User) error {
	if err := model.CheckName("user", doc.Username); err != nil {
		return err
	}

	if strings.Contains(doc.Username, ":") {
		return model.Errorf(model.Invalid,
			"user: name %q contains a colon, which Basic authentication cannot carry: remove it", doc.Username)
	}

	// Logs, revisions and requests name their actor, and people can choose their own name when they register.
	if strings.HasPrefix(doc.Username, keyActorPrefix) {
		return model.Errorf(model.Invalid, "user: name %q looks like an API key in the audit log: choose another",
			doc.Username)
	}

	return checkPerson(doc)
}

// checkPerson validates the full name and email address of an account. It can return an Invalid error.
func checkPerson(doc model.User) error {
	if len(doc.Fullname) > 200 || len(doc.Email) > 254 {
		return model.Errorf(model.Invalid, "fullname has at most 200 bytes, email at most 254")
	}

	for _, s := range []string{doc.Fullname, doc.Email} {
		if strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return model.Errorf(model.Invalid, "fullname and email hold no line ends or other control characters: remove them")
		}
	}

	return nil
}

// Register stores a request for a new account, and returns the token that ConfirmRegistration requires to create it.
// Only the token's hash is stored. Register does not look at existing users, so an anonymous caller cannot use it to
// learn which names are taken.
//
// network identifies where the request came from, and limits how many registrations one source can have pending.
// Register returns an Invalid error for invalid fields, and an Unavailable error if too many registrations are pending.
func Register(tx *state.Tx, doc model.User, passwordHash, network string) (token string, err error) {
	if err := CheckAccount(doc); err != nil {
		return "", err
	}

	// Delete the expired registrations, so that they don't count toward the limits.
	registrations := state.List[model.RegistrationRow](tx, model.AllRegistrations)
	pending := len(registrations)
	fromNetwork := 0
	for _, reg := range registrations {
		if !tx.Now().Before(reg.Expires) {
			state.Delete[model.RegistrationRow](tx, reg.ID)
			pending--
		} else if reg.Network == network {
			fromNetwork++
		}
	}

	if pending >= maxRegistrations || fromNetwork >= maxRegistrationsPerNetwork {
		e := model.Errorf(model.Unavailable,
			"too many registrations wait to be confirmed, from your network or in total: confirm one, or try again tomorrow")
		e.RetryAfter = time.Hour
		return "", e
	}

	token = rand.Text()
	return token, state.Put(tx, &model.RegistrationRow{
		ID:           model.NewID(),
		Username:     doc.Username,
		Fullname:     doc.Fullname,
		Email:        doc.Email,
		PasswordHash: passwordHash,
		TokenHash:    model.HashSecret(token),
		Network:      network,
		Created:      tx.Now(),
		Expires:      tx.Now().Add(RegistrationLife),
	})
}

// ConfirmRegistration creates the account that was requested with Register. It returns a NotFound error if the token is
// unknown or has expired, and a Conflict error if the user name is taken.
func ConfirmRegistration(tx *state.Tx, token string) (*model.UserRow, error) {
	w, ok := state.Find[model.RegistrationRow](tx, model.RegistrationOfToken(model.HashSecret(token)))
	if !ok || !tx.Now().Before(w.Expires) {
		return nil, model.Errorf(model.NotFound, "the registration token is unknown or has expired: register again")
	}

	u, err := CreateUser(tx, model.User{Username: w.Username, Fullname: w.Fullname, Email: w.Email}, w.PasswordHash)
	if err != nil {
		return nil, err
	}

	state.Delete[model.RegistrationRow](tx, w.ID)
	return u, nil
}

// dropUserRows deletes a user's sessions, one-time code secret, password reset and OpenID identities.
func dropUserRows(tx *state.Tx, userID string) {
	DeleteSessions(tx, userID, "")
	state.Delete[model.TOTPRow](tx, userID)
	state.Delete[model.PasswordResetRow](tx, userID)
	for _, key := range state.Keys[model.IdentityRow](tx, model.IdentitiesOf(userID)) {
		state.Delete[model.IdentityRow](tx, key)
	}
}
