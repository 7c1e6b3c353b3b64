package api

import (
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Limits of a password, in characters and in bytes.
const (
	minPassword = 8
	maxPassword = 512
)

// ValidatePassword returns Invalid if a password is too short or too long.
func ValidatePassword(p string) error {
	if utf8.RuneCountInString(p) < minPassword || len(p) > maxPassword {
		return model.Errorf(model.Invalid, "password: specify at least %d characters, and at most %d bytes",
			minPassword, maxPassword)
	}

	return nil
}

// hashPassword validates the password in the body and returns its hash. Hashing is slow, so it is a prepare step and
// not part of the transaction, which may run many times.
func hashPassword(c *call) (string, error) {
	doc, err := model.Decode[spec.Password](c.body)
	if err != nil {
		return "", err
	}

	if err := ValidatePassword(doc.Password); err != nil {
		return "", err
	}

	hash, err := c.srv.passwords.Hash(c.req.Context(), c.address, doc.Password)
	return hash, rateLimitError(err)
}

// hashNewPassword is hashPassword for a password that replaces an existing one. A caller with a session must confirm
// the change with their own current password, in the body or in a header.
func hashNewPassword(c *call) (string, error) {
	if err := checkMaySetPassword(c); err != nil {
		return "", err
	}

	doc, err := model.Decode[spec.Password](c.body)
	if err != nil {
		return "", err
	}

	if doc.Current == "" || c.caller.user.PasswordHash == "" {
		err = confirmPassword(c)
	} else if c.caller.session != nil {
		err = verifyPassword(c, doc.Current)
	}

	if err != nil {
		return "", err
	}

	return hashPassword(c)
}

// createUser creates the user in the body with a hashed password.
func createUser(c *call, tx *state.Tx, _ scope, passwordHash string) (any, error) {
	doc, err := model.Decode[model.User](c.body)
	if err != nil {
		return nil, err
	}

	if strings.Contains(doc.Username, ":") {
		return nil, model.Errorf(model.Invalid,
			"username: it cannot hold a colon, which separates user and password at login")
	}

	row, err := account.CreateUser(tx, doc, passwordHash)
	if err != nil {
		return nil, err
	}

	return account.UserDoc(row), nil
}

// setPassword replaces the password of the user in the path.
func setPassword(c *call, tx *state.Tx, _ scope, passwordHash string) (any, error) {
	user, err := account.UserByName(tx, c.params["name"])
	if err != nil {
		return nil, err
	}

	return done{true}, account.SetPassword(tx, user.ID, passwordHash)
}

// freshSession is how long a new session counts as proof of identity for an account without a password.
const freshSession = 10 * time.Minute

// confirmPassword is the prepare step of every change to how an account logs in. A caller with a session must also send
// their password, so that someone who finds an open browser or a token cannot lock the owner out or keep a way in. An
// account without a password must have signed in recently instead. Otherwise it returns Forbidden.
func confirmPassword(c *call) error {
	session := c.caller.session

	// Without a session, the request either has the password already, or an API key that the route will refuse.
	if session == nil {
		return nil
	}

	if c.caller.user.PasswordHash == "" {
		view, err := c.srv.cfg.Store.View(c.req.Context()) // the local state's time stands still while nothing is written
		if err != nil {
			return err
		}

		if view.Now().Sub(session.Authentication.Started) > freshSession && !session.Authentication.IsRecent(view.Now()) {
			return model.Errorf(model.Forbidden, "this changes how an account logs in, and yours has no password to confirm "+
				"it with: sign out, sign in again, and repeat it within %d minutes", freshSession/time.Minute)
		}

		return nil
	}

	password, err := url.PathUnescape(c.req.Header.Get(spec.HeaderPassword))
	if password == "" || err != nil {
		return model.Errorf(model.Forbidden,
			"this changes how an account logs in, so a session needs your password, too: send it percent-encoded in %s",
			spec.HeaderPassword)
	}

	return verifyPassword(c, password)
}

// verifyPassword returns Forbidden unless password is the caller's. A wrong one counts as a failed login.
func verifyPassword(c *call, password string) error {
	u := c.caller.user
	a, err := c.srv.guard.BeginAttempt(c.req.Context(), u.Username, c.address)
	if err != nil {
		return rateLimitError(err)
	}

	defer a.Cancel()

	right, err := c.srv.passwords.Verify(c.req.Context(), a, u.Username, u.PasswordHash, password)
	if err != nil {
		return rateLimitError(err)
	}

	a.Done(right)
	if !right {
		return model.Errorf(model.Forbidden, "that is not your current password")
	}

	return nil
}

// checkMaySetPassword refuses callers other than the user in the path and cluster administrators.
func checkMaySetPassword(c *call) error {
	if c.caller.isAdmin() || (c.caller.user != nil && c.caller.user.Username == c.params["name"]) {
		return nil
	}

	return model.Errorf(model.Forbidden, "only a cluster administrator may set another user's password")
}

// withUser calls f with the user that the path names.
func withUser[R state.Reader](
	f func(c *call, r R, user *model.UserRow) (any, error),
) func(c *call, r R, _ scope) (any, error) {
	return func(c *call, r R, _ scope) (any, error) {
		user, err := account.UserByName(r, c.params["name"])
		if err != nil {
			return nil, err
		}

		return f(c, r, user)
	}
}

// withCaller returns a handler that calls f with the user who sent the request. It returns Forbidden for an API key.
func withCaller[R state.Reader](
	f func(c *call, r R, user *model.UserRow) (any, error),
) func(c *call, r R, _ scope) (any, error) {
	return func(c *call, r R, _ scope) (any, error) {
		user, err := c.requireUser()
		if err != nil {
			return nil, err
		}

		return f(c, r, user)
	}
}

// userEndpoints returns the endpoints with which cluster administrators manage users, their sessions and their OpenID
// identities. Users can also set their own password.
func userEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"users.list": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: func(_ *call, r state.Reader, _ scope) (any, error) {
				return list(slicesx.Map(account.Users(r), account.UserDoc)), nil
			},
		},
		"users.create": {
			clusterAdmin: true,
			body:         smallBody,
			secrets:      noSecrets,
			creates:      true,
			newSteps:     prepared(hashPassword, createUser),
		},
		"users.show": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: withUser(func(_ *call, _ state.Reader, user *model.UserRow) (any, error) {
				return account.UserDoc(user), nil
			}),
		},
		"users.update": {
			clusterAdmin: true,
			body:         smallBody,
			secrets:      noSecrets,
			write: withUser(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
				row, err := account.UpdateUser(tx, user.ID, c.body)
				if err != nil {
					return nil, err
				}

				if row.Disabled && row.ID == c.caller.user.ID {
					return nil, model.Errorf(model.Conflict, "you cannot disable yourself: let another administrator do it")
				}

				return account.UserDoc(row), nil
			}),
		},
		"users.totp.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			prepare:      confirmPassword,
			write: withUser(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
				return nil, account.EndTOTP(tx, user.ID, c.caller.session)
			}),
		},
		"users.sessions.list": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: withUser(func(_ *call, r state.Reader, user *model.UserRow) (any, error) {
				return list(account.Sessions(r, user.ID)), nil
			}),
		},
		"users.sessions.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			write: withUser(func(_ *call, tx *state.Tx, user *model.UserRow) (any, error) {
				// The last argument names a session to keep, and here there is none.
				account.DeleteSessions(tx, user.ID, "")
				return nil, nil
			}),
		},
		"users.password": {
			body:     smallBody,
			secrets:  noSecrets,
			newSteps: prepared(hashNewPassword, setPassword),
		},
		"users.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			write:        withUser(deleteUser),
		},
		"users.identities.list": {
			clusterAdmin: true,
			secrets:      noSecrets,
			read: withUser(func(_ *call, r state.Reader, user *model.UserRow) (any, error) {
				return list(account.Identities(r, user.ID)), nil
			}),
		},
		"users.identities.create": {
			clusterAdmin: true,
			body:         smallBody,
			secrets:      noSecrets,
			creates:      true,
			prepare:      confirmPassword,
			write: withUser(withBody(func(c *call, tx *state.Tx, user *model.UserRow, doc model.Identity) (any, error) {
				return account.LinkIdentity(tx, user.ID, doc.Issuer, doc.Subject)
			})),
		},
		"users.identities.delete": {
			clusterAdmin: true,
			secrets:      noSecrets,
			prepare:      confirmPassword,
			write: withUser(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
				return nil, account.DeleteIdentity(tx, user.ID, c.params["id"])
			}),
		},
	}
}
