package orchestrate

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// withGenerated generates the secrets that the given contexts lack, and then calls queue, which must plan those
// contexts. A context is an application on a host, and it lacks a secret if a parameter has "generate" and no setting
// provides its value. The secrets are stored as host settings, so withGenerated finally plans any other contexts that
// read them.
func withGenerated(tx *state.Tx, contexts []*model.ContextRow, queue func() error) error {
	// While a site (a set of YAML files) is being applied, a later write may still provide a shared value. The function
	// Together, which wraps all of the site's writes, generates what is still missing at the end.
	if collectedBy(tx).active {
		return queue()
	}

	var before state.Reader
	var written []model.OwnerKeys
	var planned []string
	for _, installed := range contexts {
		missing := plan.MissingSecrets(tx, installed)
		if len(missing) == 0 || isImporting(tx, installed.OrgID) {
			continue
		}

		// Remember the state before the first secret, so that planChanges can find the other readers.
		if before == nil {
			before = tx.Snapshot()
		}

		settings := model.OwnerKeys{Owner: model.Owner{Level: model.LevelHost, OrgID: installed.OrgID, ID: installed.HostID}}
		for _, param := range missing {
			if err := putGeneratedSetting(tx, settings.Owner, param.Key, param.Generate); err != nil {
				return err
			}

			settings.Keys = append(settings.Keys, param.Key)
		}

		written = append(written, settings)
		planned = append(planned, installed.ID)
	}

	if err := queue(); err != nil || len(written) == 0 {
		return err
	}

	// Queue changes for the other readers of the new settings, leaving out the contexts in planned, which queue has
	// handled. A DeferredPlan describes the write: the first host's settings go in Owner and Keys, and the others in
	// Settings.
	return planChanges(tx, before, model.DeferredPlan{
		Kind:     model.DeferredSettings,
		OrgID:    written[0].Owner.OrgID,
		Owner:    written[0].Owner,
		Keys:     written[0].Keys,
		Settings: append([]model.OwnerKeys(nil), written[1:]...),
	}, planned...)
}

// putGeneratedSetting stores a setting whose value is a new secret of the given length.
func putGeneratedSetting(tx *state.Tx, owner model.Owner, key string, length int) error {
	return state.Put(tx, &model.SettingRow{
		ID:        model.NewID(),
		Owner:     owner,
		Name:      key,
		Version:   1,
		Value:     generateSecret(tx, key, length),
		Schema:    model.SecretSchema(nil),
		Generated: true,
	})
}

// generateSecret returns a random secret of n characters. In a dry run it derives the secret from the key instead, so
// that repeating the dry run produces the same plan.
func generateSecret(tx *state.Tx, key string, n int) json.RawMessage {
	if !tx.IsDryRun() {
		return model.GenerateSecret(n)
	}

	sum := sha256.Sum256([]byte(key))

	// Use only letters and digits, like a real secret.
	sample := strings.NewReplacer("+", "", "/", "").Replace(base64.RawStdEncoding.EncodeToString(sum[:]))
	return model.ToJSON(strings.Repeat(sample, n/len(sample)+1)[:n])
}

// isImporting reports whether an organization is being imported. Its settings are not complete then, and no host has a
// machine.
func isImporting(r state.Reader, orgID string) bool {
	org, ok := state.Get[model.OrganizationRow](r, orgID)
	return ok && org.Importing != nil
}

// copiedSettings returns the settings of a host for its copy, without the secrets that were generated for it alone.
func copiedSettings(r state.Reader, h *model.HostRow) (all []model.Setting) {
	for _, s := range lookup.OwnSettings(r, lookup.OwnerOf(h)) {
		if !s.Generated {
			all = append(all, s)
		}
	}

	return all
}
