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

// withGenerated stores a secret for each parameter with generate to which no setting resolves in some contexts, and
// then runs queue, which plans these contexts. Afterwards it plans for whatever else reads the new settings.
func withGenerated(tx *state.Tx, contexts []*model.ContextRow, queue func() error) error {
	if collectedBy(tx).active { // a later write of the site may bring a shared value
		return queue()
	}

	var before state.Reader
	var planned []string
	p := model.DeferredPlan{Kind: model.DeferredSettings}
	for _, ctx := range contexts {
		missing := plan.MissingSecrets(tx, ctx)
		if len(missing) == 0 || isImporting(tx, ctx.OrgID) {
			continue
		}

		if before == nil {
			before = tx.Snapshot()
		}

		written := model.OwnerKeys{Owner: model.Owner{Level: model.LevelHost, OrgID: ctx.OrgID, ID: ctx.HostID}}
		for _, param := range missing {
			row := &model.SettingRow{
				ID:        model.NewID(),
				Owner:     written.Owner,
				Name:      param.Key,
				Version:   1,
				Value:     generateSecret(tx, param.Key, param.Generate),
				Schema:    model.SecretSchema(nil),
				Generated: true,
			}

			if err := state.Put(tx, row); err != nil {
				return err
			}

			written.Keys = append(written.Keys, param.Key)
		}

		planned = append(planned, ctx.ID)
		if p.OrgID == "" {
			p.OrgID = ctx.OrgID
			p.Owner = written.Owner
			p.Keys = written.Keys
		} else {
			p.Settings = append(p.Settings, written)
		}
	}

	if err := queue(); err != nil || before == nil {
		return err
	}

	return planChanges(tx, before, p, planned...)
}

// generateSecret returns a new secret of n characters for a key. In a dry run it depends only on the key, so that two
// plans are equal.
func generateSecret(tx *state.Tx, key string, n int) json.RawMessage {
	if !tx.IsDryRun() {
		return model.GenerateSecret(n)
	}

	sum := sha256.Sum256([]byte(key))

	// letters and digits, like a real one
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
