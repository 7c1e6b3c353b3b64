package agents

import (
	"bytes"
	"context"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// Signing keys are derived from a cluster key, the organization's seed and their generation. A random key would be
// missing from a snapshot that is older than the rotation, and after a restore no agent would trust the cluster.

// maxSealingKeys limits how many keys are tried to decrypt a message from an agent. An agent with an older key sends
// its messages again after it receives the current keys.
const maxSealingKeys = 8

// maxLostRotations limits how far an agent can advance the key generation, so that someone with a stolen old secret
// cannot make it overflow.
const maxLostRotations = 1 << 20

// Keys are the keys with which an organization signs the messages for its agents.
type Keys struct {
	Signing ed25519.PrivateKey
	Public  model.OrgPublicKeys

	row *model.OrgKey
}

// KeysOf returns the signing keys of an organization, or a NotFound error if it has none.
func KeysOf(r state.Reader, orgID string) (Keys, error) {
	row, ok := state.Get[model.OrgKey](r, orgID)
	if !ok {
		return Keys{}, model.Errorf(model.NotFound, "the organization has no signing key")
	}

	// Deriving the key takes as long as signing with it.
	type derivation struct {
		secret     string
		generation uint64
	}

	cache := state.NodeCache(r)
	source := derivation{string(row.Secrets[0]), row.Public.Generation}
	signing, ok := cache.Get(source).(ed25519.PrivateKey)
	if !ok {
		signing = signingKey(row.Secrets[0], row.Public.Generation)
		cache.Put(source, signing, loadedKeyBytes)
	}

	return Keys{Signing: signing, Public: row.Public, row: row}, nil
}

// SealingKeysOf returns the keys that decrypt messages from an organization's agents, newest first. It returns a
// NotFound error if the organization has no keys.
func SealingKeysOf(r state.Reader, orgID string) ([]*ecdh.PrivateKey, error) {
	row, ok := state.Get[model.OrgKey](r, orgID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "the organization has no sealing key")
	}

	var keys []*ecdh.PrivateKey
	for _, raw := range row.SealingKeys {
		key, err := loadSealingKey(r, raw)
		if err != nil {
			return nil, fmt.Errorf("sealing key of organization %s: %w", orgID, err)
		}

		keys = append(keys, key)
	}

	return keys, nil
}

// SigningKeyOf returns the private signing key for public keys of any generation, or nil if they are not this
// organization's.
func (k Keys) SigningKeyOf(r state.Reader, keys model.OrgPublicKeys) ed25519.PrivateKey {
	if secret := k.secretOf(r, keys); secret != nil {
		return signingKey(secret, keys.Generation)
	}

	return nil
}

func (k Keys) secretOf(r state.Reader, keys model.OrgPublicKeys) []byte {
	if keys.Generation > k.Public.Generation+maxLostRotations {
		return nil
	}

	for _, secret := range slices.Concat(k.row.Secrets, state.DeriveSecrets(r, k.row.Seed)) {
		if bytes.Equal(signingKey(secret, keys.Generation).Public().(ed25519.PublicKey), keys.Signing) {
			return secret
		}
	}

	return nil
}

func signingKey(secret []byte, generation uint64) ed25519.PrivateKey {
	mac := hmac.New(sha256.New, secret)
	mac.Write(binary.BigEndian.AppendUint64([]byte("signing key "), generation))
	return ed25519.NewKeyFromSeed(mac.Sum(nil))
}

// CreateKeys stores the keys of a new organization. It returns an Unavailable error if the cluster has no key yet.
func CreateKeys(tx *state.Tx, orgID string) error {
	row := &model.OrgKey{OrgID: orgID, Seed: make([]byte, ed25519.SeedSize)}
	_, _ = rand.Read(row.Seed) // never fails
	return putGeneration(tx, row, 0)
}

// RotateKeys gives an organization a new signing key and a new sealing key. It can return a NotFound error or an
// Unavailable error.
func RotateKeys(tx *state.Tx, orgID string) error {
	row, ok := state.Edit[model.OrgKey](tx, orgID)
	if !ok {
		return model.Errorf(model.NotFound, "the organization has no signing key")
	}

	return putGeneration(tx, row, row.Public.Generation+1)
}

func putGeneration(tx *state.Tx, row *model.OrgKey, generation uint64) error {
	secrets := state.DeriveSecrets(tx, row.Seed)
	if len(secrets) == 0 {
		return model.Errorf(model.Unavailable, "the cluster has no key yet, as it is still starting: try again in a moment")
	}

	sealing, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return fmt.Errorf("generate a sealing key: %w", err)
	}

	row.Secrets = withFirst(row.Secrets, secrets[0])
	row.SealingKeys = withFirst(row.SealingKeys[:min(len(row.SealingKeys), maxSealingKeys-1)], sealing.Bytes())
	row.Public = model.OrgPublicKeys{
		Generation: generation,
		Signing:    signingKey(secrets[0], generation).Public().(ed25519.PublicKey),
		Sealing:    sealing.PublicKey().Bytes(),
	}

	return state.Put(tx, row)
}

// withFirst returns a list that begins with key and contains no other copy of it.
func withFirst(keys [][]byte, key []byte) [][]byte {
	return append([][]byte{key}, slices.DeleteFunc(slices.Clone(keys), func(k []byte) bool {
		return bytes.Equal(k, key)
	})...)
}

// OvertakeKeys handles an agent that trusts newer keys than the organization has, because a restore lost a rotation.
// Agents never go back to an earlier generation, so it rotates the organization's keys to the generation after trusted.
// It does nothing if the trusted keys are older, current, or not the organization's.
func OvertakeKeys(tx *state.Tx, orgID string, trusted model.OrgPublicKeys) error {
	k, err := KeysOf(tx, orgID)
	if err != nil || trusted.Generation < k.Public.Generation || bytes.Equal(trusted.Signing, k.Public.Signing) {
		return err
	}

	secret := k.secretOf(tx, trusted)
	if secret == nil {
		return nil
	}

	row, _ := state.Edit[model.OrgKey](tx, orgID)
	row.Secrets = withFirst(row.Secrets, secret)
	return putGeneration(tx, row, trusted.Generation+1)
}

// organizationsPerCommit is the number of organizations that RememberSecrets handles in one commit.
const organizationsPerCommit = 50

// RememberSecrets lets every organization in view recognize signing keys that were derived from the keys in ring, which
// belong to another cluster. A restore needs this if that cluster rotated its keys after the snapshot. Only derived
// secrets are stored, not the cluster keys themselves.
func RememberSecrets(ctx context.Context, db Updater, view *state.View, ring *seal.Keyring) error {
	orgIDs := state.Keys[model.OrganizationRow](view, model.AllOrganizations)
	for batch := range slices.Chunk(orgIDs, organizationsPerCommit) {
		err := db.Update(ctx, func(tx *state.Tx) error {
			for _, orgID := range batch {
				if err := addDerivedSecrets(tx, orgID, ring); err != nil {
					return err
				}
			}

			return nil
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// addDerivedSecrets stores the secrets that the keys in ring yield for one organization.
func addDerivedSecrets(tx *state.Tx, orgID string, ring *seal.Keyring) error {
	row, ok := state.Edit[model.OrgKey](tx, orgID)
	if !ok {
		return nil
	}

	current := row.Secrets[0]
	for _, k := range ring.Keys() {
		row.Secrets = withFirst(row.Secrets, k.Derive(row.Seed))
	}

	// The first secret is the one that signs, and it must not change.
	row.Secrets = withFirst(row.Secrets, current)
	return state.Put(tx, row)
}

// RecordKeys records which keys of its organization an agent trusts, and the agent's sealing key if its serial is
// higher than the recorded one. It does nothing for an agent that was deleted.
func RecordKeys(tx *state.Tx, agentID string, trusted model.OrgPublicKeys, sealingKey []byte, serial uint64) error {
	a, ok := state.Edit[model.Agent](tx, agentID)
	if !ok || (a.OrgKeys.Equal(trusted) && serial <= a.SealingSerial) {
		return nil
	}

	if err := OvertakeKeys(tx, a.OrgID, trusted); err != nil {
		return err
	}

	a.OrgKeys = trusted
	if serial > a.SealingSerial {
		a.SealingKey = sealingKey
		a.SealingSerial = serial
	}

	return state.Put(tx, a)
}

// RotateAgentKeys asks each agent of an organization to replace its own keys, at its next heartbeat. It can return a
// NotFound error.
func RotateAgentKeys(tx *state.Tx, orgID string) error {
	row, ok := state.Edit[model.OrgKey](tx, orgID)
	if !ok {
		return model.Errorf(model.NotFound, "the organization has no signing key")
	}

	row.AgentRound++
	return state.Put(tx, row)
}

// KeyIsDue reports whether an agent was asked to replace its signing key. Keys never expire, because a new key locks
// out every earlier backup of the machine's disk.
func KeyIsDue(org *model.OrgKey, a *model.Agent) bool { return a.KeyRound < org.AgentRound }

// RecordAgentKey replaces an agent's public signing key from with next. The caller must have verified that next is its
// successor. It does nothing if the agent was deleted or has another key by now.
func RecordAgentKey(tx *state.Tx, agentID string, from, next []byte) error {
	a, ok := state.Edit[model.Agent](tx, agentID)
	if !ok || !bytes.Equal(a.PublicKey, from) || bytes.Equal(from, next) {
		return nil
	}

	a.PublicKey = next
	if org, ok := state.Get[model.OrgKey](tx, a.OrgID); ok {
		a.KeyRound = org.AgentRound
	}

	return state.Put(tx, a)
}

// RecordCA records the CA that an agent pins. It does nothing for an agent that was deleted.
func RecordCA(tx *state.Tx, agentID, pin string) error {
	a, ok := state.Edit[model.Agent](tx, agentID)
	if !ok || a.CA == pin {
		return nil
	}

	a.CA = pin
	return state.Put(tx, a)
}

// AgentsWithOldCA counts the agents of all organizations that have not confirmed the current CA after its rotation.
func AgentsWithOldCA(r state.Reader, ca model.BusCA) (n int) {
	if len(ca.Replaced) == 0 {
		return 0
	}

	for _, a := range state.List[model.Agent](r, model.AllAgents) {
		if a.CA != ca.Pin {
			n++
		}
	}

	return n
}

// AgentsWithOldKeys counts the agents of an organization that have not confirmed its current keys, or not replaced
// their own on request.
func AgentsWithOldKeys(r state.Reader, orgID string) (n int) {
	row, ok := state.Get[model.OrgKey](r, orgID)
	if !ok || (row.Public.Generation == 0 && row.AgentRound == 0) {
		return 0
	}

	for _, a := range state.List[model.Agent](r, model.AgentsOf(orgID)) {
		if !a.OrgKeys.Equal(row.Public) || a.KeyRound < row.AgentRound {
			n++
		}
	}

	return n
}

// Updater commits transactions.
type Updater interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// DeleteOldSealingKeys deletes the earlier sealing keys of the organizations whose agents have all confirmed the
// current one in view.
func DeleteOldSealingKeys(ctx context.Context, db Updater, view *state.View) error {
	for _, seen := range state.List[model.OrgKey](view, model.OrgKeysInRotation) {
		if AgentsWithOldKeys(view, seen.OrgID) > 0 {
			continue
		}

		err := db.Update(ctx, func(tx *state.Tx) error {
			row, ok := state.Edit[model.OrgKey](tx, seen.OrgID)
			if !ok || !row.Public.Equal(seen.Public) {
				return nil
			}

			row.SealingKeys = row.SealingKeys[:1]
			return state.Put(tx, row)
		})
		if err != nil {
			return fmt.Errorf("delete the old sealing keys of organization %s: %w", seen.OrgID, err)
		}
	}

	return nil
}

// loadedKeyBytes is about the memory of a private key in the node's cache.
const loadedKeyBytes = 256

// loadSealingKey returns the X25519 key with the given bytes. Loading one computes its public key, which takes as long
// as decrypting a message, so the result is cached.
func loadSealingKey(r state.Reader, raw []byte) (*ecdh.PrivateKey, error) {
	type sealingKeyBytes string
	cache := state.NodeCache(r)
	if key, ok := cache.Get(sealingKeyBytes(raw)).(*ecdh.PrivateKey); ok {
		return key, nil
	}

	key, err := ecdh.X25519().NewPrivateKey(raw)
	if err != nil {
		return nil, err
	}

	cache.Put(sealingKeyBytes(raw), key, loadedKeyBytes)
	return key, nil
}
