package account

import (
	"crypto/rand"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// totpSecretBytes is the length of the secret that one-time codes are derived from. RFC 4226 recommends the length of a
// SHA-1 digest.
const totpSecretBytes = 20

// BeginTOTP creates and returns a new secret for a user's one-time codes. Logins don't require a code until ConfirmTOTP
// has succeeded. It returns a NotFound error if the user does not exist, and a Conflict error if codes are already
// enabled.
func BeginTOTP(tx *state.Tx, userID string) ([]byte, error) {
	if _, err := UserByID(tx, userID); err != nil {
		return nil, err
	}

	t, ok := state.Edit[model.TOTPRow](tx, userID)
	if ok && t.Confirmed {
		return nil, model.Errorf(model.Conflict, "one-time codes are in use already: end them first")
	}

	secret := newTOTPSecret()
	return secret, state.Put(tx, &model.TOTPRow{UserID: userID, Secret: secret, Created: tx.Now()})
}

func newTOTPSecret() []byte {
	secret := make([]byte, totpSecretBytes)
	_, _ = rand.Read(secret) // never fails: crypto/rand ends the program instead
	return secret
}

// TOTP returns the secret of a user's one-time codes. It returns false if the user has none or has not confirmed it.
func TOTP(r state.Reader, userID string) (*model.TOTPRow, bool) {
	t, ok := state.Get[model.TOTPRow](r, userID)
	return t, ok && t.Confirmed
}

// CodeStep returns the time step for which a secret produces the given one-time code. It returns false if no step near
// the current time does.
type CodeStep func(secret []byte, code string) (step int64, ok bool)

// ConfirmTOTP enables one-time codes after the user has proved with a valid code that their device has the secret. It
// returns a Conflict error if no secret is waiting for confirmation, and an Invalid error if the code is wrong.
func ConfirmTOTP(tx *state.Tx, userID, code string, step CodeStep) error {
	t, ok := state.Edit[model.TOTPRow](tx, userID)
	if !ok || t.Confirmed || len(t.Secret) == 0 {
		return model.Errorf(model.Conflict, "there are no one-time codes to confirm: ask for a secret first")
	}

	at, ok := step(t.Secret, code)
	if !ok {
		return model.Errorf(model.Invalid,
			"code: it is not the present one: check the clock of the device that makes the codes")
	}

	t.Confirmed = true
	t.Link = nil
	t.LastStep = at
	return state.Put(tx, t)
}

// UseCode verifies a user's one-time code and records its time step, so that neither it nor an earlier code can be used
// again. It returns an Unauthenticated error if the code is not accepted.
func UseCode(tx *state.Tx, userID, code string, step CodeStep) error {
	t, ok := state.Edit[model.TOTPRow](tx, userID)
	if ok && t.Confirmed {
		if at, valid := step(t.Secret, code); valid && at > t.LastStep {
			t.LastStep = at
			return state.Put(tx, t)
		}
	}

	return model.Errorf(model.Unauthenticated,
		"the one-time code is not right, or was used already: wait for the next one").WithKind(model.KindOneTimeCode, "")
}

// EndTOTP turns one-time codes off. Their device may have been stolen, so it also ends the user's sessions except for
// the caller's, which may be nil. It returns a NotFound error if there are no codes.
func EndTOTP(tx *state.Tx, userID string, caller *model.SessionRow) error {
	row, ok := state.Get[model.TOTPRow](tx, userID)
	if !ok {
		return model.Errorf(model.NotFound, "there are no one-time codes")
	}

	if row.Confirmed {
		deleteOtherSessions(tx, userID, caller)
	}

	state.Delete[model.TOTPRow](tx, userID)
	return nil
}
