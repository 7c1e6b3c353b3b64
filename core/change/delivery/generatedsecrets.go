package delivery

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// generateSecrets stores the secrets that the applications in a host's view lack. An application lacks a secret if a
// parameter has "generate" and no setting provides its value. The secrets become host settings with the key
// APPLICATION:KEY, so that they survive uninstalling, and are not versioned. They are added to earlier as absent rows.
func generateSecrets(tx *state.Tx, view revision.View, earlier *state.RowSet) error {
	for _, installed := range plan.InstallationsByPosition(view, view.HostID()) {
		owner := model.Owner{Level: model.LevelHost, OrgID: installed.OrgID, ID: installed.HostID}
		for _, param := range plan.MissingSecrets(view, installed) {
			secret := newGeneratedSetting(tx, owner, resolve.GeneratedKey(view, installed, param.Key), param.Generate)
			secret.AppID = installed.AppID
			name := state.NameOf(secret)
			if earlier.Has(name) {
				continue
			}

			earlier.PutAbsent(name)
			if err := revision.PutGenerated(tx, secret); err != nil {
				return err
			}
		}
	}

	return nil
}

// newGeneratedSetting returns a setting whose value is a new secret. It does not store it.
func newGeneratedSetting(tx *state.Tx, owner model.Owner, key string, generator model.Generator) *model.SettingRow {
	return &model.SettingRow{
		ID:        model.NewID(),
		Owner:     owner,
		Name:      key,
		Version:   1,
		Value:     GenerateSecret(tx, key, generator),
		Schema:    model.SecretSchema(nil),
		Generated: true,
	}
}

// GenerateSecret returns a random secret. In a dry run it derives the secret from the key instead, so
// that repeating the dry run produces the same plan.
func GenerateSecret(tx *state.Tx, key string, generator model.Generator) json.RawMessage {
	if !tx.IsDryRun() {
		return generator.Secret()
	}

	if generator == model.GenerateSSH {
		return generator.Sample()
	}

	n := int(generator)
	sum := sha256.Sum256([]byte(key))

	// Use only letters and digits, like a real secret.
	sample := strings.NewReplacer("+", "", "/", "").Replace(base64.RawStdEncoding.EncodeToString(sum[:]))
	return model.ToJSON(strings.Repeat(sample, n/len(sample)+1)[:n])
}
