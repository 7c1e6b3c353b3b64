package api

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/core/tenant/offboard"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// keyEndpoints returns the endpoints for an organization's API keys.
func keyEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"applicationkeys.list": reading(model.PermView, holdsSecrets, listKeys),
		"applicationkeys.create": creating(model.PermAdmin, holdsSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc model.ApplicationKey) (any, error) {
				return account.CreateApplicationKey(tx, at.org.ID, doc, c.caller.asActor())
			})),
		"applicationkeys.show": reading(model.PermView, holdsSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			key, err := visibleKey(r, at, c.params["key"])
			if err != nil {
				return nil, err
			}

			return keyDoc(r, key), nil
		}),
		"applicationkeys.update": changing(model.PermAdmin, holdsSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return account.UpdateApplicationKey(tx, at.org.ID, c.params["key"], c.body, c.caller.asActor())
		}),
		"applicationkeys.reset":  acting(model.PermAdmin, holdsSecrets, resetKey),
		"applicationkeys.delete": acting(model.PermAdmin, noSecrets, deleteKey),
	}
}

// maySeeKey reports whether the caller may see a key, whose document names its environment and host.
func (at scope) maySeeKey(r state.Reader, key *model.ApplicationKeyRow) bool {
	return at.grants.AtOwner(r, key.Level).Has(model.PermView)
}

// visibleKey returns the named API key. It returns NotFound if there is none, or the caller may not see it.
func visibleKey(r state.Reader, at scope, name string) (*model.ApplicationKeyRow, error) {
	key, err := lookup.ByName[model.ApplicationKeyRow](r, at.org.ID, name)
	if err != nil || !at.maySeeKey(r, key) {
		return nil, model.Errorf(model.NotFound, "API key %q not found", name)
	}

	return key, nil
}

func listKeys(_ *call, r state.Reader, at scope) (any, error) {
	docs := []model.ApplicationKey{}
	for _, key := range lookup.All[model.ApplicationKeyRow](r, at.org.ID) {
		if at.maySeeKey(r, key) {
			docs = append(docs, keyDoc(r, key))
		}
	}

	return list(docs), nil
}

// keyDoc returns a key's document, which also says if the key has fewer permissions than its group.
func keyDoc(r state.Reader, key *model.ApplicationKeyRow) model.ApplicationKey {
	doc := account.KeyDoc(r, key)
	current := access.GrantsOf(r, account.KeyActor(key), key.OrgID)
	if doc.Problem == "" && !current.Covers(access.KeyGroupGrants(r, key)) {
		doc.Problem = "it is limited to the permissions of its owner " + doc.Owner + ": reset it to become its owner"
	}

	return doc
}

// resetKey replaces the secret of the key in the path.
func resetKey(c *call, tx *state.Tx, at scope) (any, error) {
	key, err := visibleKey(tx, at, c.params["key"])
	if err != nil {
		return nil, err
	}

	// The reset restores the key's permissions. That must not revive what it issued to people who have lost them.
	if keyDoc(tx, key).Problem != "" {
		revoked, err := offboard.KeyCredentials(tx, key)
		if err != nil {
			return nil, err
		}

		warnOfItems(tx, revoked)
	}

	return account.ResetApplicationKey(tx, at.org.ID, key.Name, c.query.Get("expires"), c.caller.asActor())
}

// deleteKey deletes the key in the path, and warns about what stops with it. The query parameter transfer_to names a
// key that takes over its schedules and webhooks.
func deleteKey(c *call, tx *state.Tx, at scope) (any, error) {
	key, err := visibleKey(tx, at, c.params["key"])
	if err != nil {
		return nil, err
	}

	var successor model.Actor
	if c.query.Has("transfer_to") {
		if err := checkMayTransfer(c); err != nil {
			return nil, err
		}

		other, err := visibleKey(tx, at, c.query.Get("transfer_to"))
		if err != nil {
			return nil, model.Errorf(model.Invalid, "transfer_to: %s", err)
		}

		successor = account.KeyActor(other)
	}

	items, err := offboard.Key(tx, key, successor)
	if err != nil {
		return nil, err
	}

	warnOfItems(tx, items)
	report := model.Offboarding{Organization: at.org.Name, Username: account.KeyActor(key).Name, Items: notNil(items)}
	c.selection.Offboarding = []model.Offboarding{report}
	return nil, nil
}

// keyExpiryNotice is how long before an API key expires its requests start to warn about that.
const keyExpiryNotice = 14 * 24 * time.Hour

// keyExpiryWarnings warns a caller whose long-lived API key expires soon. The log of a CI job is where people will see
// it.
func keyExpiryWarnings(c *call, r state.Reader) []string {
	key := c.caller.key
	if key == nil {
		return nil
	}

	expiry := account.KeyExpiry(r, key)
	if expiry.Sub(key.Issued) <= keyExpiryNotice || expiry.Sub(r.Now()) > keyExpiryNotice {
		return nil
	}

	return []string{fmt.Sprintf("API key %s expires at %s, and its schedules, webhooks and tokens stop with it. "+
		"To renew it, run: muster api-key rotate %[1]s --expires default", key.Name, model.FormatTime(expiry))}
}
