package agents_test

import (
	"bytes"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// keyWorld is an organization in a cluster whose keys can be rotated.
type keyWorld struct {
	t    *testing.T
	db   *statetest.DB
	ring *seal.Keyring
	org  string
}

func newKeyWorld(t *testing.T) *keyWorld {
	w := &keyWorld{t: t, ring: &seal.Keyring{}}
	w.ring.Add(seal.NewKey())
	w.db = statetest.NewOptions(t, state.Options{Tables: statetest.Tables(t, orchestrate.Tables()...), Keys: w.ring})
	w.update(func(tx *state.Tx) error {
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", false)
		if err == nil {
			w.org = org.ID
		}

		return err
	})

	return w
}

func (w *keyWorld) update(fn func(tx *state.Tx) error) {
	w.t.Helper()
	if err := w.db.Update(w.t.Context(), fn); err != nil {
		w.t.Fatal(err)
	}
}

func (w *keyWorld) keys() agents.Keys {
	w.t.Helper()
	k, err := agents.KeysOf(w.db.Local(), w.org)
	if err != nil {
		w.t.Fatal(err)
	}

	return k
}

func (w *keyWorld) rotate() model.OrgPublicKeys {
	w.update(func(tx *state.Tx) error { return agents.RotateKeys(tx, w.org) })
	return w.keys().Public
}

func TestNewClusterKeyGivesSigningKeysThatOldSecretsDoNotYield(t *testing.T) {
	w := newKeyWorld(t)
	first := w.keys().Public
	stolen := w.db.Save(t)
	withOldKey := w.rotate()
	w.db.Restore(t, stolen)
	next := seal.NewKey()
	w.ring.Add(next)
	w.update(func(tx *state.Tx) error { return state.PutClusterKeys(tx, state.ClusterKeys{Active: next.ID()}) })
	withNewKey := w.rotate()
	if bytes.Equal(withOldKey.Signing, withNewKey.Signing) || bytes.Equal(first.Signing, withOldKey.Signing) {
		t.Error("a rotation repeated a signing key")
	}

	w.db.Restore(t, stolen)
	w.update(func(tx *state.Tx) error { return agents.OvertakeKeys(tx, w.org, withNewKey) })
	k := w.keys()
	if k.Public.Generation != 2 || k.SigningKeyOf(w.db.Local(), withNewKey) == nil ||
		k.SigningKeyOf(w.db.Local(), first) == nil {
		t.Errorf("after a restore, generation %d does not follow both earlier ones", k.Public.Generation)
	}
}

func TestKeysOfAnotherOrganizationAreNotFollowed(t *testing.T) {
	w := newKeyWorld(t)
	other := newKeyWorld(t)
	theirs := other.rotate()
	w.update(func(tx *state.Tx) error { return agents.OvertakeKeys(tx, w.org, theirs) })
	if k := w.keys(); k.Public.Generation != 0 || k.SigningKeyOf(w.db.Local(), theirs) != nil {
		t.Errorf("generation %d", k.Public.Generation)
	}
}

func TestRotationsKeepBoundedKeys(t *testing.T) {
	w := newKeyWorld(t)
	first := w.keys().Public
	for range 20 {
		w.rotate()
	}

	row, _ := state.Get[model.OrgKey](w.db.Local(), w.org)
	if len(row.Secrets) != 1 || len(row.SealingKeys) != 8 || w.keys().SigningKeyOf(w.db.Local(), first) == nil {
		t.Errorf("%d secrets and %d sealing keys", len(row.Secrets), len(row.SealingKeys))
	}
}

func TestReplayedHeartbeatDoesNotBringAnOldSealingKeyBack(t *testing.T) {
	w := coretest.New(t)
	w.Enroll("a", "web1")
	trusted := model.OrgPublicKeys{Generation: 1}
	w.Do(func(tx *state.Tx) error { return agents.RecordKeys(tx, "a", trusted, []byte("new"), 2) })
	for _, serial := range []uint64{1, 2} {
		w.Do(func(tx *state.Tx) error {
			return agents.RecordKeys(tx, "a", model.OrgPublicKeys{}, []byte("old"), serial)
		})
	}

	if a, _ := state.Get[model.Agent](w.DB.Local(), "a"); string(a.SealingKey) != "new" {
		t.Errorf("the key is %q", a.SealingKey)
	}
}

func TestSealedSettingOpensAfterRotationsAndAfterAnOlderRestore(t *testing.T) {
	w := newKeyWorld(t)
	sealed := func(key string) model.Setting {
		public, err := orchestrate.SealingKeyOf(w.db.Local(), w.org)
		doc := model.Setting{Key: key}
		if err == nil {
			place := model.SealedPlace(model.SecretRef{Owner: model.Owner{ID: w.org}, Key: key})
			doc.Sealed, err = seal.SealSetting(public.Recipient, public.Generation, place, "hunter2")
		}

		if err != nil {
			t.Fatal(err)
		}

		return doc
	}

	docs := []model.Setting{sealed("first")}
	snapshot := w.db.Save(t)
	next := seal.NewKey()
	w.ring.Add(next)
	w.update(func(tx *state.Tx) error { return state.PutClusterKeys(tx, state.ClusterKeys{Active: next.ID()}) })
	w.rotate()
	docs = append(docs, sealed("second"))
	for range 2 {
		w.update(func(tx *state.Tx) error {
			return orchestrate.BulkSettings(tx, model.Owner{Level: model.LevelOrganization, OrgID: w.org, ID: w.org},
				docs, true, delivery.Trigger{})
		})

		w.db.Restore(t, snapshot)
	}
}
