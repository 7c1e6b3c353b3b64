package account

import (
	"crypto/rand"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SignInCodeLife is how long a sign-in code can be redeemed.
const SignInCodeLife = time.Minute

// codeSession is the kind of session row that represents an unredeemed sign-in code. The row's ID is the hash of the
// code. Because codes are stored as sessions, everything that ends a user's sessions also invalidates the codes.
const codeSession = "code"

// CreateSignInCode returns a code that opens one browser session of a user. That session ends at the given time. It can
// return a NotFound error.
func CreateSignInCode(tx *state.Tx, userID string, sessionEnds time.Time) (string, error) {
	user, err := UserByID(tx, userID)
	if err != nil {
		return "", err
	}

	pruneSessions(tx, userID)
	key, err := SigningLoginKey(tx)
	if err != nil {
		return "", err
	}

	code := rand.Text()
	return code, state.Put(tx, &model.SessionRow{
		ID:       codeID(key, code),
		UserID:   userID,
		Kind:     codeSession,
		Created:  tx.Now(),
		Expires:  sessionEnds,
		Password: passwordMark(user),
	})
}

// codeID returns the ID of a sign-in code's row. The ID depends on the login key, so that rotating the keys ends all
// codes.
func codeID(key model.LoginKey, code string) string { return model.HashSecret(key.ID + code) }

// OpenSignInCode returns the row of a valid code and its user. It returns an Unauthenticated error for any other code.
func OpenSignInCode(r state.Reader, code string) (*model.SessionRow, *model.UserRow, error) {
	key, _ := CurrentLoginKey(r)
	row, user, err := OpenSession(r, codeID(key, code))
	if err != nil || row.Expires.Sub(r.Now()) < time.Minute {
		return nil, nil, model.Errorf(model.Unauthenticated,
			"this sign-in address was used or has expired: run muster web for a new one")
	}

	return row, user, nil
}

// RedeemSignInCode deletes a code, and returns its user and the duration of the session that it opens. It returns an
// Unauthenticated error if the code is not valid.
func RedeemSignInCode(tx *state.Tx, code string) (*model.UserRow, time.Duration, error) {
	row, user, err := OpenSignInCode(tx, code)
	if err != nil {
		return nil, 0, err
	}

	dropSession(tx, row.ID)
	return user, row.Expires.Sub(tx.Now()), nil
}

// validUntil returns when a session or a sign-in code ends.
func validUntil(s *model.SessionRow) time.Time {
	if s.Kind == codeSession {
		return s.Created.Add(SignInCodeLife)
	}

	return s.Expires
}
