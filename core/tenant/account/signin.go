package account

import (
	"crypto/rand"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SignInCodeLife is how long a sign-in code can be redeemed.
const SignInCodeLife = time.Minute

// cliCodeLife replaces SignInCodeLife for the command line, where the user may have to paste the code.
const cliCodeLife = 5 * time.Minute

// codeSession is the kind of session row that represents an unredeemed sign-in code. The row's ID is the hash of the
// code. Because codes are stored as sessions, everything that ends a user's sessions also invalidates the codes.
const codeSession = "code"

// SignIn describes the session that a sign-in code opens.
type SignIn struct {
	UserID         string
	Authentication model.Authentication
	SessionEnds    time.Time
	Challenge      string // the PKCE challenge of a command line; empty for a browser
}

// CreateSignInCode returns a code that opens one session. It can return a NotFound error.
func CreateSignInCode(tx *state.Tx, signIn SignIn) (string, error) {
	user, err := UserByID(tx, signIn.UserID)
	if err != nil {
		return "", err
	}

	pruneSessions(tx, user.ID)
	key, err := SigningLoginKey(tx)
	if err != nil {
		return "", err
	}

	code := rand.Text()
	return code, state.Put(tx, &model.SessionRow{
		ID:             codeID(key, code),
		UserID:         user.ID,
		Kind:           codeSession,
		Created:        tx.Now(),
		Expires:        signIn.SessionEnds,
		Password:       passwordMark(user),
		Authentication: signIn.Authentication,
		Challenge:      signIn.Challenge,
	})
}

// codeID returns the ID of a sign-in code's row. The ID depends on the login key, so that rotating the keys ends all
// codes.
func codeID(key model.LoginKey, code string) string { return model.HashSecret(key.ID + code) }

// OpenSignInCode returns the row of a valid code and its user. The code must have been created with the same challenge.
// It returns an Unauthenticated error for any other code.
func OpenSignInCode(r state.Reader, code, challenge string) (*model.SessionRow, *model.UserRow, error) {
	key, _ := CurrentLoginKey(r)
	row, user, err := OpenSession(r, codeID(key, code))
	if err == nil && row.Challenge == challenge && row.Expires.Sub(r.Now()) >= time.Minute {
		return row, user, nil
	}

	if challenge != "" {
		return nil, nil, model.Errorf(model.Unauthenticated,
			"this code was used, has expired or belongs to another login: run muster login again")
	}

	return nil, nil, model.Errorf(model.Unauthenticated,
		"this sign-in address was used or has expired: run muster web for a new one")
}

// RedeemSignInCode is like OpenSignInCode, and deletes the code. The row has the authentication and the end of the
// session to open.
func RedeemSignInCode(tx *state.Tx, code, challenge string) (*model.SessionRow, *model.UserRow, error) {
	row, user, err := OpenSignInCode(tx, code, challenge)
	if err != nil {
		return nil, nil, err
	}

	dropSession(tx, row.ID)
	return row, user, nil
}

// validUntil returns when a session or a sign-in code ends.
func validUntil(s *model.SessionRow) time.Time {
	if s.Challenge != "" {
		return s.Created.Add(cliCodeLife)
	}

	if s.Kind == codeSession {
		return s.Created.Add(SignInCodeLife)
	}

	return s.Expires
}
