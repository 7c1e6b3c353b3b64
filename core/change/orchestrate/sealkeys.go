package orchestrate

import (
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// SealKeyOf describes an organization's encryption key and the progress of its rotation. The result is empty if the
// organization has no key yet. It can fail with a NotFound error.
func SealKeyOf(r state.Reader, orgID string) (model.SealKey, error) {
	if _, err := lookup.OrganizationByID(r, orgID); err != nil {
		return model.SealKey{}, err
	}

	d, ok := state.DataKeysOf(r, orgID)
	if !ok {
		return model.SealKey{}, nil
	}

	newest := d.Versions[len(d.Versions)-1]
	doc := model.SealKey{
		ID:         newest.ID,
		Created:    model.FormatTime(newest.Created),
		ClusterKey: newest.By,
		Rotating:   len(d.Versions) > 1,
	}

	if keys, ok := state.Get[model.OrgKey](r, orgID); ok {
		doc.Generation = keys.Public.Generation
		doc.AgentsWithOldKeys = agents.AgentsWithOldKeys(r, orgID)
	}

	return doc, nil
}

// RotateSealKey replaces an organization's data key and the keys that its agents trust. A background task then
// reencrypts the existing rows. It returns a NotFound error if the organization does not exist or has no key yet, and a
// Conflict error if a rotation is in progress.
func RotateSealKey(tx *state.Tx, orgID string) (model.SealKey, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return model.SealKey{}, err
	}

	if err := state.RotateDataKey(tx, orgID); err != nil {
		return model.SealKey{}, err
	}

	if err := agents.RotateKeys(tx, orgID); err != nil {
		return model.SealKey{}, err
	}

	return SealKeyOf(tx, orgID)
}

// SealingKeyOf returns the public key to which the settings of an organization are sealed. The private keys are
// derived, so a snapshot from before a rotation has them too. It can fail with a NotFound error.
func SealingKeyOf(r state.Reader, orgID string) (model.SealingKey, error) {
	row, ok := state.Get[model.OrgKey](r, orgID)
	if !ok {
		return model.SealingKey{}, model.Errorf(model.NotFound, "the organization has no key")
	}

	recipient, err := seal.SettingRecipient(row.Secrets[0], row.Public.Generation)
	return model.SealingKey{Recipient: recipient, Generation: row.Public.Generation}, err
}

// openSealed decrypts a value that a client encrypted for this setting with the organization's public key. It can fail
// with an Invalid error.
func openSealed(tx *state.Tx, o model.Owner, key, text string) (json.RawMessage, error) {
	var secrets [][]byte
	if row, ok := state.Get[model.OrgKey](tx.Untracked(), o.OrgID); ok {
		secrets = slices.Concat(row.Secrets, state.DeriveSecrets(tx, row.Seed))
	}

	// Decrypting is expensive, so wait until the organization may start such work.
	state.Admit(tx, o.OrgID)

	value, err := seal.OpenSetting(secrets, model.SealedPlace(model.SecretRef{Owner: o, Key: key}), text)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "setting %q: sealed: %v: seal it for %s with muster secret seal",
			key, err, resolve.SecretPath(tx, model.SecretRef{Owner: o, Key: key}))
	}

	return model.ToJSON(value), nil
}
