package account

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxIdentities is the number of OpenID identities that one user can have.
const maxIdentities = 20

// UserOfIdentity returns the user who is linked to an OpenID provider's subject, or false if there is none.
func UserOfIdentity(r state.Reader, issuer, subject string) (*model.UserRow, bool) {
	i, ok := state.Get[model.IdentityRow](r, model.IdentityKey(issuer, subject))
	if !ok {
		return nil, false
	}

	return state.Get[model.UserRow](r, i.UserID)
}

// LinkIdentity links an OpenID provider's subject to a user, so that the user can log in through that provider. Linking
// the same identity again changes nothing. It returns a NotFound error if the user does not exist, an Invalid error if
// the issuer or subject is empty or too long, and a Conflict error if the identity belongs to another user or the user
// has too many.
func LinkIdentity(tx *state.Tx, userID, issuer, subject string) (model.Identity, error) {
	if _, err := UserByID(tx, userID); err != nil {
		return model.Identity{}, err
	}

	// OpenID Connect Core 1.0, section 2: a subject has at most 255 ASCII characters.
	if issuer == "" || len(issuer) > 500 || subject == "" || len(subject) > 255 {
		return model.Identity{}, model.Errorf(model.Invalid,
			"specify the issuer (at most 500 bytes) and the subject (at most 255)")
	}

	key := model.IdentityKey(issuer, subject)
	if i, ok := state.Get[model.IdentityRow](tx, key); ok {
		if i.UserID == userID {
			return identityDoc(i), nil
		}

		return model.Identity{}, model.Errorf(model.Conflict, "this login of the provider is another user's")
	}

	if len(state.Keys[model.IdentityRow](tx, model.IdentitiesOf(userID))) >= maxIdentities {
		return model.Identity{}, model.Errorf(model.Conflict, "a user has at most %d logins at providers: delete one first",
			maxIdentities)
	}

	row := &model.IdentityRow{ID: key, UserID: userID, Issuer: issuer, Subject: subject, Created: tx.Now()}
	return identityDoc(row), state.Put(tx, row)
}

// RegisterIdentity creates a user without a password and links an OpenID provider's subject to it. It never links to an
// existing account with the same name, because the provider's claim to a name does not prove ownership of that account.
// It returns an Invalid error for invalid fields, and a Conflict error if the name is taken.
func RegisterIdentity(tx *state.Tx, issuer, subject string, doc model.User) (*model.UserRow, error) {
	doc.Admin = false
	if _, err := UserByName(tx, doc.Username); err == nil {
		return nil, model.Errorf(model.Conflict,
			"there is an account %q already: log in to it with its password and link this login of the provider", doc.Username)
	}

	u, err := CreateUser(tx, doc, "")
	if err != nil {
		return nil, err
	}

	registered := *u
	registered.FromProvider = true
	if err := state.Put(tx, &registered); err != nil {
		return nil, err
	}

	_, err = LinkIdentity(tx, u.ID, issuer, subject)
	return &registered, err
}

// Identities returns the OpenID identities that are linked to a user, oldest first.
func Identities(r state.Reader, userID string) []model.Identity {
	out := []model.Identity{}
	for _, i := range state.List[model.IdentityRow](r, model.IdentitiesOf(userID)) {
		out = append(out, identityDoc(i))
	}

	slices.SortFunc(out, func(a, b model.Identity) int {
		return cmp.Or(cmp.Compare(a.Created, b.Created), cmp.Compare(a.UUID, b.UUID))
	})
	return out
}

// DeleteIdentity unlinks an OpenID identity from a user. It also ends all the user's sessions, because any of them may
// have been started with that identity. It returns a NotFound error if the user has no such identity, and a Conflict
// error if it is the user's only way to log in.
func DeleteIdentity(tx *state.Tx, userID, id string) error {
	u, err := UserByID(tx, userID)
	if err != nil {
		return err
	}

	i, ok := state.Get[model.IdentityRow](tx, id)
	if !ok || i.UserID != userID {
		return model.Errorf(model.NotFound, "identity not found")
	}

	if u.PasswordHash == "" && len(state.Keys[model.IdentityRow](tx, model.IdentitiesOf(userID))) == 1 {
		return model.Errorf(model.Conflict,
			"this is the user's only way to log in: link another login first, or delete the user")
	}

	state.Delete[model.IdentityRow](tx, id)
	DeleteSessions(tx, userID, "")

	// The groups may have come from that identity. Let them expire, so that those which restrict the user stay.
	unlinked := *u
	unlinked.ProviderLogin = time.Time{}
	return state.Put(tx, &unlinked)
}

func identityDoc(i *model.IdentityRow) model.Identity {
	return model.Identity{UUID: i.ID, Issuer: i.Issuer, Subject: i.Subject, Created: model.FormatTime(i.Created)}
}
