package account

import (
	"crypto/rand"
	"crypto/subtle"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// enrollmentLinkLife is how long an enrollment link works.
const enrollmentLinkLife = 3 * 24 * time.Hour

// linkedEnrollment is a note that a transaction changes a user's one-time codes with an administrator's permission.
type linkedEnrollment struct{ userID string }

// CreateEnrollmentLink returns a token with which a user can set up one-time codes, whatever the login policies are. It
// replaces an earlier link and a secret that was never confirmed. It returns a Conflict error if the user has codes.
func CreateEnrollmentLink(tx *state.Tx, userID, issuerID string) (token string, expires time.Time, err error) {
	if _, hasCodes := TOTP(tx, userID); hasCodes {
		return "", time.Time{}, model.Errorf(model.Conflict,
			"the user already has one-time codes: if the device is lost, a cluster administrator must reset them first")
	}

	token = rand.Text()
	link := &model.EnrollmentLink{
		TokenHash: model.HashSecret(token),
		IssuerID:  issuerID,
		Expires:   tx.Now().Add(enrollmentLinkLife),
	}

	return token, link.Expires, state.Put(tx, &model.TOTPRow{UserID: userID, Created: tx.Now(), Link: link})
}

// UseEnrollmentLink is like BeginTOTP for a session that has the token of a link. It also returns the ID of the link's
// author. It returns a Forbidden error if the token is not a valid link for the session's user.
func UseEnrollmentLink(
	tx *state.Tx, session *model.SessionRow, token string,
) (secret []byte, issuerID string, err error) {
	link, ok := pendingLink(tx, session.UserID)
	if !ok || subtle.ConstantTimeCompare([]byte(link.TokenHash), []byte(model.HashSecret(token))) != 1 {
		return nil, "", model.Errorf(model.Forbidden,
			"this link was used, has expired or is for another account: ask an administrator for a new one")
	}

	link.TokenHash = ""
	link.SessionID = session.ID
	row := &model.TOTPRow{UserID: session.UserID, Secret: newTOTPSecret(), Created: tx.Now(), Link: &link}
	tx.Note(linkedEnrollment{session.UserID})
	return row.Secret, link.IssuerID, state.Put(tx, row)
}

// ConfirmEnrollment calls ConfirmTOTP for a user, whose session may be nil, and ends their other sessions. If that
// session has used an enrollment link, the link also authorizes this step, and the code counts as the session's second
// factor.
func ConfirmEnrollment(tx *state.Tx, userID string, session *model.SessionRow, code string, step CodeStep) error {
	link, hasLink := pendingLink(tx, userID)
	if err := ConfirmTOTP(tx, userID, code, step); err != nil {
		return err
	}

	deleteOtherSessions(tx, userID, session)
	if !hasLink || session == nil || link.SessionID != session.ID {
		return nil
	}

	tx.Note(linkedEnrollment{userID})
	return RecordCodeUse(tx, session.ID)
}

// pendingLink returns a user's enrollment link, or false if there is none or it has expired.
func pendingLink(r state.Reader, userID string) (model.EnrollmentLink, bool) {
	row, ok := state.Get[model.TOTPRow](r, userID)
	if !ok || row.Link == nil {
		return model.EnrollmentLink{}, false
	}

	return *row.Link, r.Now().Before(row.Link.Expires)
}
