package account

import (
	"cmp"
	"crypto/subtle"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of an API key.
const (
	maxLineage = 4   // keys in a chain in which each has created the next
	maxHolders = 200 // users that requests can name as holders
)

// KeyDoc returns the API document of a key, without its secret.
func KeyDoc(r state.Reader, k *model.ApplicationKeyRow) model.ApplicationKey {
	doc := model.ApplicationKey{
		UUID:           k.ID,
		Version:        k.Version,
		Name:           k.Name,
		Description:    k.Description,
		Organization:   lookup.OrganizationName(r, k.OrgID),
		Creator:        k.Creator,
		Created:        model.FormatTime(k.Created),
		Method:         k.Method,
		Group:          k.Group,
		ExpirationDate: model.FormatTime(KeyExpiry(r, k)),
		AccessKey:      k.AccessKey,
		LastUsed:       lastUsed(r, k.ID),
		Owner:          ActorName(r, model.Actor{UserID: k.UserID}),
		Problem:        InactiveReason(r, KeyActor(k), k.OrgID),
	}

	doc.Environment, doc.Host = LevelNames(r, k.Level)
	for _, id := range KeyHolders(r, k) {
		if holder, ok := state.Get[model.UserRow](r, id); ok {
			doc.Holders = append(doc.Holders, holder.Username)
		}
	}

	slices.Sort(doc.Holders)
	return doc
}

// keyActorPrefix distinguishes the name of an API key from the name of a user.
const keyActorPrefix = "key "

// KeyActor returns an API key as the actor of its requests.
func KeyActor(k *model.ApplicationKeyRow) model.Actor {
	return model.Actor{KeyID: k.ID, Name: keyActorPrefix + k.Name}
}

// KeyLineage returns a key, followed by the key that created it, and so on for as long as those keys exist.
func KeyLineage(r state.Reader, k *model.ApplicationKeyRow) []*model.ApplicationKeyRow {
	lineage := []*model.ApplicationKeyRow{k}
	for k.ParentID != "" {
		parent, ok := state.Get[model.ApplicationKeyRow](r, k.ParentID)
		if !ok {
			break
		}

		lineage = append(lineage, parent)
		k = parent
	}

	return lineage
}

// DescendsFrom reports whether k is the key with ancestorID, or was created by that key directly or through other keys.
func DescendsFrom(r state.Reader, k *model.ApplicationKeyRow, ancestorID string) bool {
	return slices.ContainsFunc(KeyLineage(r, k), func(other *model.ApplicationKeyRow) bool {
		return other.ID == ancestorID
	})
}

// KeyHolders returns the sorted IDs of the users who may know a key's secret. They include the holders of the key that
// created it.
func KeyHolders(r state.Reader, k *model.ApplicationKeyRow) (ids []string) {
	for _, key := range KeyLineage(r, k) {
		ids = model.Union(ids, key.Holders)
	}

	return ids
}

// CreateApplicationKey creates an API key, which authenticates a program as a member of one group of the organization,
// of an environment or of a host. The method defaults to a token. Only a hash of the secret is stored, so the returned
// document is the only place where the secret appears.
//
// The creator owns the key. If the creator is a key itself, the new key has the same owner and ends with that key.
//
// It returns a NotFound error if the organization does not exist, an Invalid error for an invalid field, and a Conflict
// error if the name is taken.
func CreateApplicationKey(
	tx *state.Tx, orgID string, doc model.ApplicationKey, creator model.Actor,
) (model.ApplicationKey, error) {
	none := model.ApplicationKey{}
	org, err := lookup.OrganizationByID(tx, orgID)
	if err != nil {
		return none, err
	}

	k := &model.ApplicationKeyRow{
		Object:      model.NewObject(orgID, orgID, doc.Name),
		Description: doc.Description,
		Creator:     creator.Name,
		Created:     tx.Now(),
		Issued:      tx.Now(),
		Method:      cmp.Or(doc.Method, model.KeyToken),
		Group:       model.StoredGroupName(doc.Group),
		UserID:      Person(tx, creator),
		ParentID:    creator.KeyID,
	}

	if err := validateNewKey(tx, k); err != nil {
		return none, err
	}

	if k.Level, err = keyLevel(tx, org, doc); err != nil {
		return none, err
	}

	if err := setExpiry(tx, k, doc.ExpirationDate); err != nil {
		return none, err
	}

	k.Holders = []string{k.UserID}
	if err := addHolders(tx, k, doc.Holders); err != nil {
		return none, err
	}

	return newKeySecret(tx, k)
}

func validateNewKey(r state.Reader, k *model.ApplicationKeyRow) error {
	if k.Method != model.KeyToken && k.Method != model.KeyBasicAuth {
		return model.Errorf(model.Invalid, "method is %q: use TOKEN or BASIC_AUTH", k.Method)
	}

	if !slices.Contains(model.GroupNames(), k.Group) {
		return model.Errorf(model.Invalid, "group is %q: use one of %s", k.Group, strings.Join(model.GroupLabels(), ", "))
	}

	if len(KeyLineage(r, k)) > maxLineage {
		return model.Errorf(model.Forbidden, "this API key is at the end of a chain of %d keys that created each other, "+
			"so it cannot create another one. Use the first key, or log in as a person", maxLineage)
	}

	if _, err := lookup.ByName[model.ApplicationKeyRow](r, k.OrgID, k.Name); err == nil {
		return model.NameTaken("API key", k.Name)
	}

	return nil
}

// keyLevel returns the organization, environment or host that a key's document names, or an Invalid error.
func keyLevel(r state.Reader, org *model.OrganizationRow, doc model.ApplicationKey) (model.Owner, error) {
	if doc.Environment == "" && doc.Host != "" {
		return model.Owner{}, model.Errorf(model.Invalid, "environment is missing: specify the environment of host %q",
			doc.Host)
	}

	if doc.Environment == "" {
		return lookup.OwnerOf(org), nil
	}

	env, err := lookup.ByName[model.EnvironmentRow](r, org.ID, doc.Environment)
	if err != nil {
		return model.Owner{}, model.Errorf(model.Invalid, "environment: %s", err)
	}

	if doc.Host == "" {
		return lookup.OwnerOf(env), nil
	}

	host, err := lookup.HostByName(r, org.ID, env.ID, doc.Host)
	if err != nil {
		return model.Owner{}, model.Errorf(model.Invalid, "host: %s", err)
	}

	return lookup.OwnerOf(host), nil
}

// addHolders adds the named members of the organization to a key's holders. It can return an Invalid error.
func addHolders(r state.Reader, k *model.ApplicationKeyRow, names []string) error {
	known := KeyHolders(r, k)
	names = model.Union(names)
	if len(names) > maxHolders {
		return model.Errorf(model.Invalid, "holders: specify at most %d users", maxHolders)
	}

	for _, name := range names {
		if user, err := UserByName(r, name); err == nil && slices.Contains(known, user.ID) {
			continue
		}

		member, err := ActiveMember(r, k.OrgID, name)
		if err != nil {
			return model.Errorf(model.Invalid, "holders: %s", err)
		}

		k.Holders = model.Union(k.Holders, []string{member.ID})
	}

	return nil
}

// newKeySecret generates a new secret for an API key, stores the key with the secret's hash, and returns the key's
// document with the secret in plaintext.
func newKeySecret(tx *state.Tx, k *model.ApplicationKeyRow) (model.ApplicationKey, error) {
	secret := model.NewSecret()
	if k.Method == model.KeyToken {
		k.TokenHash = model.HashSecret(secret)
	} else {
		k.AccessKey = model.NewSecret()
		k.SecretHash = model.HashSecret(secret)
	}

	if err := state.Put(tx, k); err != nil {
		return model.ApplicationKey{}, err
	}

	doc := KeyDoc(tx, k)
	if k.Method == model.KeyToken {
		doc.Token = secret
	} else {
		doc.SecretKey = secret
	}

	return doc, nil
}

// editKey returns a modifiable copy of a key. It returns a NotFound error if there is no such key.
//
// An editor that is a key itself could outlive its expiration by extending its own life or by taking another key's
// secret. So it gets a Forbidden error unless it is that key or has created it, and it cannot extend its own life.
func editKey(tx *state.Tx, orgID, name string, editor model.Actor) (*model.ApplicationKeyRow, error) {
	stored, err := lookup.ByName[model.ApplicationKeyRow](tx, orgID, name)
	if err != nil {
		return nil, err
	}

	if editor.KeyID != "" && !DescendsFrom(tx, stored, editor.KeyID) {
		return nil, model.Errorf(model.Forbidden,
			"an API key can only change itself and the keys that it created: log in as a person to change key %q", name)
	}

	k, _ := state.Edit[model.ApplicationKeyRow](tx, stored.ID) // it was just found
	k.Version++
	return k, nil
}

// changeExpiry is like setExpiry, but returns a Forbidden error if the editor is the key itself.
func changeExpiry(tx *state.Tx, k *model.ApplicationKeyRow, text string, editor model.Actor) error {
	if editor.KeyID == k.ID {
		return model.Errorf(model.Forbidden, "an API key cannot change its own expiration date: log in as a person")
	}

	return setExpiry(tx, k, text)
}

// UpdateApplicationKey applies a JSON patch to the name, description and expiration date of an API key, and adds the
// holders that the patch names. The secret stays the same. It returns the errors of editKey, an Invalid error if a
// field is invalid or cannot change, and a Conflict error if the new name is taken.
func UpdateApplicationKey(
	tx *state.Tx, orgID, name string, patch []byte, editor model.Actor,
) (model.ApplicationKey, error) {
	none := model.ApplicationKey{}
	k, err := editKey(tx, orgID, name, editor)
	if err != nil {
		return none, err
	}

	old := KeyDoc(tx, k)
	doc, err := model.Merge(old, patch)
	if err != nil {
		return none, err
	}

	isMoved := doc.Environment != old.Environment || doc.Host != old.Host
	if doc.Method != k.Method || model.StoredGroupName(doc.Group) != k.Group || isMoved {
		return none, model.Errorf(model.Invalid,
			"the environment, host, method and group of an API key cannot change: create a new key")
	}

	if doc.Name != k.Name {
		if _, err := lookup.ByName[model.ApplicationKeyRow](tx, orgID, doc.Name); err == nil {
			return none, model.NameTaken("API key", doc.Name)
		}
	}

	if doc.ExpirationDate != old.ExpirationDate { // a key that has expired can still be renamed
		if err := changeExpiry(tx, k, doc.ExpirationDate, editor); err != nil {
			return none, err
		}
	}

	if err := addHolders(tx, k, doc.Holders); err != nil {
		return none, err
	}

	k.Name = doc.Name
	k.Description = doc.Description
	if err := state.Put(tx, k); err != nil {
		return none, err
	}

	return KeyDoc(tx, k), nil
}

// ResetApplicationKey replaces the secret of an API key and returns the new one in the key's document. The old secret
// stops working immediately, and whatever the key owns keeps working. A person who resets a key becomes its owner. If
// expires is not empty, it replaces the expiration date. It returns the errors of editKey, and an Invalid error for an
// invalid date.
func ResetApplicationKey(
	tx *state.Tx, orgID, name, expires string, editor model.Actor,
) (model.ApplicationKey, error) {
	k, err := editKey(tx, orgID, name, editor)
	if err != nil {
		return model.ApplicationKey{}, err
	}

	if editor.UserID != "" {
		k.UserID = editor.UserID
		k.Issued = tx.Now()
		replaceHolders(tx, k, editor.UserID)
	}

	if expires != "" {
		if err := changeExpiry(tx, k, expires, editor); err != nil {
			return model.ApplicationKey{}, err
		}
	}

	return newKeySecret(tx, k)
}

// TransferKey gives an API key a new secret after one of its holders was offboarded, and returns the secret in the
// key's document. The user with successorID becomes the owner if the key's owner is no longer active. recipientID is
// the user who receives the document.
func TransferKey(tx *state.Tx, keyID, successorID, recipientID string) (model.ApplicationKey, error) {
	k, ok := state.Edit[model.ApplicationKeyRow](tx, keyID)
	if !ok {
		return model.ApplicationKey{}, model.Errorf(model.NotFound, "API key not found")
	}

	if userInactiveReason(tx, k.UserID, k.OrgID) != "" {
		k.UserID = successorID
	}

	k.Version++
	replaceHolders(tx, k, successorID, recipientID)
	return newKeySecret(tx, k)
}

// replaceHolders updates the holders of a key that gets a new secret. Active holders stay, because the new secret
// usually goes where the old one was.
func replaceHolders(r state.Reader, k *model.ApplicationKeyRow, newIDs ...string) {
	var active []string
	for _, id := range k.Holders {
		if userInactiveReason(r, id, k.OrgID) == "" {
			active = append(active, id)
		} else {
			k.FormerHolders = model.Union(k.FormerHolders, []string{id})
		}
	}

	k.Holders = model.Union(active, newIDs)
}

// DeleteKey deletes an API key. The keys that it has created stop working.
func DeleteKey(tx *state.Tx, id string) {
	state.Delete[model.ApplicationKeyRow](tx, id)
	state.Delete[model.LastUseRow](tx, id)
}

// KeyByToken returns the API key that a token belongs to. It returns an Unauthenticated error if the token is unknown
// or the key is not active.
func KeyByToken(r state.Reader, token string) (*model.ApplicationKeyRow, error) {
	k, ok := state.Find[model.ApplicationKeyRow](r, model.ApplicationKeyOfToken(model.HashSecret(token)))
	return validKey(r, k, ok && token != "")
}

// KeyByAccess returns the API key with the given access key and secret. It returns an Unauthenticated error if either
// is wrong or the key is not active.
func KeyByAccess(r state.Reader, accessKey, secret string) (*model.ApplicationKeyRow, error) {
	k, ok := state.Find[model.ApplicationKeyRow](r, model.ApplicationKeyOfAccess(accessKey))
	ok = ok && accessKey != "" && subtle.ConstantTimeCompare([]byte(k.SecretHash), []byte(model.HashSecret(secret))) == 1
	return validKey(r, k, ok)
}

// validKey returns k if the credentials matched (ok), its organization still exists, and it is active. Otherwise it
// returns Unauthenticated, together with k if only the last condition has failed.
func validKey(r state.Reader, k *model.ApplicationKeyRow, ok bool) (*model.ApplicationKeyRow, error) {
	if !ok || !lookup.OrganizationExists(r, k.OrgID) {
		return nil, model.Errorf(model.Unauthenticated, "unknown API key")
	}

	if reason := keyInactiveReason(r, k); reason != "" {
		return k, model.Errorf(model.Unauthenticated, "%s", reason)
	}

	return k, nil
}
