package account

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// The limits of sessions and of the keys that sign them.
const (
	MaxSessionLife      = 30 * 24 * time.Hour
	providerSessionLife = 12 * time.Hour      // counted from the login at the OpenID provider
	sessionsPerUser     = 50                  // at the limit, the session that expires first is deleted
	loginKeyAge         = 30 * 24 * time.Hour // after this time, the next login creates a new key
)

// passwordMark returns a digest of a user's password hash. A session stores it, and becomes invalid when the password
// changes.
func passwordMark(u *model.UserRow) string { return model.HashSecret("session\x00" + u.PasswordHash) }

// CreateSession creates a login session that lasts for the duration life, and returns it together with the login key
// that the caller must sign its token with. It also deletes the user's expired sessions, and the session that expires
// first if the user has too many. It returns a NotFound error if the user does not exist, and an Invalid error if life
// is out of range.
func CreateSession(
	tx *state.Tx, userID string, login model.Authentication, kind, description, address string, life time.Duration,
) (*model.SessionRow, model.LoginKey, error) {
	u, err := UserByID(tx, userID)
	if err != nil {
		return nil, model.LoginKey{}, err
	}

	if u.Disabled {
		return nil, model.LoginKey{}, ErrDisabled()
	}

	if life < time.Minute || life > MaxSessionLife {
		return nil, model.LoginKey{}, model.Errorf(model.Invalid, "expires: specify a duration from 1m to %s, not %s",
			MaxSessionLife, life)
	}

	pruneSessions(tx, userID)
	key, err := SigningLoginKey(tx)
	if err != nil {
		return nil, key, err
	}

	s := &model.SessionRow{
		ID:          model.NewID(),
		UserID:      userID,
		Kind:        kind,
		Description: model.CutText(description, 200),
		Address:     address,
		Created:     tx.Now(),
		Expires:     tx.Now().Add(life),
		// With this digest of the password hash, the session becomes invalid when the password changes.
		Password:       passwordMark(u),
		Authentication: login,
	}

	// Muster doesn't hear when the provider disables an account, so the user must return there regularly.
	if limit := login.Started.Add(providerSessionLife); login.Provider && s.Expires.After(limit) {
		s.Expires = limit
	}

	return s, key, state.Put(tx, s)
}

// RecordCodeUse notes that a session has just presented a valid one-time code. It returns an Unauthenticated error if
// the session has ended.
func RecordCodeUse(tx *state.Tx, sessionID string) error {
	session, ok := state.Edit[model.SessionRow](tx, sessionID)
	if !ok {
		return model.Errorf(model.Unauthenticated, "the session has ended: log in again")
	}

	session.Authentication.MFA = true
	session.Authentication.CodeUsed = tx.Now()
	return state.Put(tx, session)
}

// pruneSessions deletes a user's expired sessions. If the user is still at the limit, it deletes the sessions that
// expire first, to make room for one more.
func pruneSessions(tx *state.Tx, userID string) {
	var live []*model.SessionRow
	for _, s := range state.List[model.SessionRow](tx, model.SessionsOf(userID)) {
		if tx.Now().Before(validUntil(s)) {
			live = append(live, s)
			continue
		}

		dropSession(tx, s.ID)
	}

	slices.SortFunc(live, func(a, b *model.SessionRow) int {
		return cmp.Or(validUntil(a).Compare(validUntil(b)), cmp.Compare(a.ID, b.ID))
	})
	for len(live) >= sessionsPerUser {
		dropSession(tx, live[0].ID)
		live = live[1:]
	}
}

func dropSession(tx *state.Tx, id string) {
	state.Delete[model.SessionRow](tx, id)
	state.Delete[model.LastUseRow](tx, id)
}

// SigningLoginKey returns the key that signs new sessions. If there is none or the newest is older than loginKeyAge, it
// creates one, and deletes the keys that are too old to have signed a valid session.
func SigningLoginKey(tx *state.Tx) (model.LoginKey, error) {
	row, ok := state.Edit[model.LoginKeys](tx, model.LoginKeysKey)
	if !ok {
		row = &model.LoginKeys{}
	}

	if len(row.Keys) > 0 && tx.Now().Sub(row.Keys[0].Created) < loginKeyAge {
		return row.Keys[0], nil
	}

	row.Keys = slices.DeleteFunc(row.Keys, func(k model.LoginKey) bool {
		return tx.Now().Sub(k.Created) >= loginKeyAge+MaxSessionLife
	})
	k := newLoginKey(tx)
	row.Keys = append([]model.LoginKey{k}, row.Keys...)
	return k, state.Put(tx, row)
}

// CurrentLoginKey is a read-only SigningLoginKey. It returns false if SigningLoginKey would create a new key.
func CurrentLoginKey(r state.Reader) (model.LoginKey, bool) {
	row, ok := state.Get[model.LoginKeys](r, model.LoginKeysKey)
	if !ok || len(row.Keys) == 0 || r.Now().Sub(row.Keys[0].Created) >= loginKeyAge {
		return model.LoginKey{}, false
	}

	return row.Keys[0], true
}

func newLoginKey(tx *state.Tx) model.LoginKey {
	k := model.LoginKey{ID: model.NewID(), Secret: make([]byte, 32), Created: tx.Now()}
	_, _ = rand.Read(k.Secret) // never fails: crypto/rand ends the program instead
	return k
}

// RotateLoginKeys replaces all login keys with a new one, which ends the sessions of all users.
func RotateLoginKeys(tx *state.Tx) error {
	return state.Put(tx, &model.LoginKeys{Keys: []model.LoginKey{newLoginKey(tx)}})
}

// LoginKey returns the login key with the given ID, or false if it does not exist or was deleted.
func LoginKey(r state.Reader, id string) (model.LoginKey, bool) {
	row, ok := state.Get[model.LoginKeys](r, model.LoginKeysKey)
	if !ok {
		return model.LoginKey{}, false
	}

	return slicesx.Find(row.Keys, func(k model.LoginKey) bool { return k.ID == id })
}

// OpenSession returns a session and its user. It returns an Unauthenticated error if the session was revoked or has
// expired, or if the user's password has changed since it started.
func OpenSession(r state.Reader, id string) (*model.SessionRow, *model.UserRow, error) {
	s, ok := state.Get[model.SessionRow](r, id)
	if !ok || !r.Now().Before(validUntil(s)) {
		return nil, nil, model.Errorf(model.Unauthenticated, "the session has ended: log in again")
	}

	u, ok := state.Get[model.UserRow](r, s.UserID)
	if !ok || u.Disabled || subtle.ConstantTimeCompare([]byte(s.Password), []byte(passwordMark(u))) != 1 {
		return nil, nil, model.Errorf(model.Unauthenticated, "the session has ended: log in again")
	}

	return s, u, nil
}

// Sessions returns a user's valid sessions, newest first. It omits sign-in codes.
func Sessions(r state.Reader, userID string) []model.Session {
	out := []model.Session{}
	rows := state.List[model.SessionRow](r, model.SessionsOf(userID))
	slices.SortFunc(rows, func(a, b *model.SessionRow) int {
		return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(a.ID, b.ID))
	})
	for _, s := range rows {
		if _, _, err := OpenSession(r, s.ID); err == nil && s.Kind != codeSession {
			out = append(out, SessionDoc(r, s))
		}
	}

	return out
}

// SessionDoc returns the API document of a session.
func SessionDoc(r state.Reader, s *model.SessionRow) model.Session {
	method := "password"
	if s.Authentication.Provider {
		method = "oidc"
	}

	return model.Session{
		UUID:          s.ID,
		Kind:          s.Kind,
		Description:   s.Description,
		Address:       s.Address,
		Created:       model.FormatTime(s.Created),
		Expires:       model.FormatTime(s.Expires),
		LastUsed:      lastUsed(r, s.ID),
		Method:        method,
		MFA:           s.Authentication.MFA,
		Authenticated: model.FormatTime(s.Authentication.Latest()),
	}
}

// DeleteSession ends a session of a user, and the user's sign-in codes, which that session may have created. It returns
// a NotFound error if the user has no such session.
func DeleteSession(tx *state.Tx, userID, id string) error {
	s, ok := state.Get[model.SessionRow](tx, id)
	if !ok || s.UserID != userID {
		return model.Errorf(model.NotFound, "there is no session %q", id)
	}

	dropSession(tx, id)
	for _, other := range state.List[model.SessionRow](tx, model.SessionsOf(userID)) {
		if other.Kind == codeSession {
			dropSession(tx, other.ID)
		}
	}

	return nil
}

// deleteOtherSessions ends all of a user's sessions except for own, which may be nil.
func deleteOtherSessions(tx *state.Tx, userID string, own *model.SessionRow) {
	DeleteSessions(tx, userID, cmp.Or(own, &model.SessionRow{}).ID)
}

// DeleteSessions ends all of a user's sessions except the one with the ID keep, which may be empty.
func DeleteSessions(tx *state.Tx, userID, keep string) {
	for _, id := range state.Keys[model.SessionRow](tx, model.SessionsOf(userID)) {
		if id != keep {
			dropSession(tx, id)
		}
	}
}

// lastUsed returns the formatted time at which an API key or a session was last used, or "" if it is unknown.
func lastUsed(r state.Reader, id string) string {
	if l, ok := state.Get[model.LastUseRow](r, id); ok {
		return model.FormatTime(l.Time)
	}

	return ""
}

// LastUseDue reports whether the recorded last use of an API key or a session is missing or old enough to be updated.
// Callers check it first so that not every request causes a commit.
func LastUseDue(r state.Reader, id string) bool {
	l, ok := state.Get[model.LastUseRow](r, id)
	return !ok || r.Now().Sub(l.Time) >= model.LastUseEvery
}

// NoteUse records that the API key or session with the given ID was used. It does nothing if neither exists, or if a
// recent use is already recorded.
func NoteUse(tx *state.Tx, id string) error {
	_, key := state.Get[model.ApplicationKeyRow](tx, id)
	_, session := state.Get[model.SessionRow](tx, id)
	if (!key && !session) || !LastUseDue(tx, id) {
		return nil
	}

	return state.Put(tx, &model.LastUseRow{ID: id, Time: tx.Now()})
}
