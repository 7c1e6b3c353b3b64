package agent

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

// sealingKeyLifetime is how long an agent uses a key for decrypting messages. Somebody who steals its disk cannot read
// recorded messages that are older than this.
const sealingKeyLifetime = 30 * 24 * time.Hour

// sealingKeys are the keys that decrypt the messages for an agent. They never leave the machine.
type sealingKeys struct {
	Current  []byte    `json:"current"`            // X25519
	Previous []byte    `json:"previous,omitempty"` // kept until the orchestrator has confirmed Current
	Serial   uint64    `json:"serial"`
	Created  time.Time `json:"created"`
}

// readSealingKeys returns the keys in a state directory. If they are missing or damaged, it returns a new key, which
// heartbeats announce.
func readSealingKeys(dir string) sealingKeys {
	var k sealingKeys
	data, err := os.ReadFile(filepath.Join(dir, sealingFile))
	if err == nil && json.Unmarshal(data, &k) == nil && len(k.Current) == x25519KeySize {
		return k
	}

	return sealingKeys{}.next(0)
}

// x25519KeySize is in bytes. Any bytes of this length are a private key.
const x25519KeySize = 32

// next returns keys with a new current one.
func (k sealingKeys) next(serial uint64) sealingKeys {
	key := make([]byte, x25519KeySize)
	_, _ = rand.Read(key) // never fails
	return sealingKeys{Current: key, Previous: k.Current, Serial: serial, Created: time.Now().UTC()}
}

// private returns the current key, and the previous one if there is one.
func (k sealingKeys) private() (keys []*ecdh.PrivateKey) {
	for _, raw := range [][]byte{k.Current, k.Previous} {
		if key, err := ecdh.X25519().NewPrivateKey(raw); err == nil {
			keys = append(keys, key)
		}
	}

	return keys
}

func (k sealingKeys) public() []byte { return k.private()[0].PublicKey().Bytes() }

func (k sealingKeys) write(dir string) error {
	if err := atomicfile.WriteJSON(filepath.Join(dir, sealingFile), k); err != nil {
		return fmt.Errorf("store the agent's sealing key: %w", err)
	}

	return nil
}

// keyring encrypts and decrypts the agent's messages, and follows the key rotations of both the agent and the
// organization. It is safe for concurrent use.
//
// New sealing keys and organization keys are used even if they cannot be stored, so that an agent with a full disk
// stays reachable. After a restart, its heartbeat announces the stored keys, and both sides agree again.
type keyring struct {
	log     *slog.Logger
	dir     string
	changed chan struct{} // the orchestrator should get a heartbeat

	mu       sync.Mutex
	identity Identity
	signing  keys
	key      ed25519.PrivateKey // of signing
	ca       string             // digest of the pinned CA
	sealing  sealingKeys
	private  []*ecdh.PrivateKey // of sealing
	messages *wire.MessageKeys
}

func openKeyring(log *slog.Logger, dir string, id Identity, first ed25519.PrivateKey) (*keyring, error) {
	signing, err := readKeys(dir)
	if errors.Is(err, fs.ErrNotExist) && first != nil {
		signing = keys{Ed25519: first.Seed()}
	} else if err != nil {
		return nil, err
	}

	sealing := readSealingKeys(dir)
	return &keyring{
		log:      log,
		dir:      dir,
		changed:  make(chan struct{}, 1),
		identity: id,
		signing:  signing,
		key:      signing.signing(),
		ca:       pinnedDigest(dir, id),
		sealing:  sealing,
		private:  sealing.private(),
		messages: &wire.MessageKeys{},
	}, nil
}

func (k *keyring) current() wire.Agent {
	k.mu.Lock()
	defer k.mu.Unlock()
	return wire.Agent{
		ID:           k.identity.Agent,
		Key:          k.key,
		Chain:        k.signing.Chain,
		SealingKeys:  k.private,
		Organization: k.identity.Keys,
		MessageKeys:  k.messages,
	}
}

func (k *keyring) seal(kind wire.Kind, body any) ([]byte, error) { return k.current().Seal(kind, body) }

// open opens a message of the organization, and adopts the new keys that come with it.
func (k *keyring) open(envelope []byte, kind wire.Kind, into any) error {
	keys, err := k.current().Open(envelope, kind, into)
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	if keys.Equal(k.identity.Keys) || keys.Generation < k.identity.Keys.Generation {
		return nil
	}

	k.identity.Keys = keys
	k.log.Info("the organization has new keys", "generation", keys.Generation)
	if err := writeIdentity(k.dir, k.identity); err != nil {
		k.log.Warn("the new keys of the organization are not stored", "error", err)
	}

	sleep.Wake(k.changed)
	return nil
}

// status returns the public keys that a heartbeat announces. It first replaces the sealing key if that is due.
func (k *keyring) status() wire.KeyStatus {
	k.mu.Lock()
	defer k.mu.Unlock()

	// Use the absolute age, because the clock may have been ahead when the key was created.
	if k.sealing.Previous == nil && time.Since(k.sealing.Created).Abs() >= sealingKeyLifetime {
		k.use(k.sealing.next(k.sealing.Serial + 1))
	}

	return wire.KeyStatus{
		Organization: k.identity.Keys,
		Unconfirmed:  k.sealing.Previous != nil,
		CA:           k.ca,
		Sealing:      wire.SealingKey{Public: k.private[0].PublicKey().Bytes(), Serial: k.sealing.Serial},
	}
}

// follow handles the orchestrator's response to the keys in a heartbeat. The response confirms the sealing key, and may
// ask the agent to replace its signing key or the CA of the bus. A failure is only logged, because the request is
// repeated after the next heartbeat.
func (k *keyring) follow(answer wire.KeyAnswer) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.confirm(answer.SealingKey)
	if answer.Replace.Equal(k.key.Public()) {
		if err := k.replaceKeys(); err != nil {
			k.log.Warn("the agent keeps its signing key", "error", err)
		}
	}

	if answer.OldCA != "" && answer.OldCA == k.ca {
		if err := replaceCA(k.dir, answer.NewCA); err != nil {
			k.log.Warn("the agent keeps the old CA of the bus", "error", err)
			return
		}

		k.ca = pinnedDigest(k.dir, k.identity)
		k.log.Info("the bus has a new CA", "ca", k.ca)
		sleep.Wake(k.changed)
	}
}

// replaceKeys creates a new signing key and a new sealing key. The signing key is used only after it is stored, because
// once the orchestrator has seen it, it refuses the old one. The caller holds the lock.
func (k *keyring) replaceKeys() error {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return fmt.Errorf("generate a signing key: %w", err)
	}

	next := keys{Ed25519: k.signing.Ed25519, Current: key.Seed(), Chain: k.signing.Chain.Extend(k.key, public)}
	if err := next.write(k.dir); err != nil {
		return err
	}

	k.signing = next
	k.key = key
	if k.sealing.Previous == nil { // otherwise the current one is new
		k.use(k.sealing.next(k.sealing.Serial + 1))
	}

	k.log.Info("the agent has new keys")
	sleep.Wake(k.changed)
	return nil
}

// confirm handles the sealing key that the orchestrator has recorded. The caller holds the lock.
func (k *keyring) confirm(recorded wire.SealingKey) {
	switch same := bytes.Equal(recorded.Public, k.sealing.public()); {
	case same && k.sealing.Previous != nil:
		confirmed := k.sealing
		confirmed.Previous = nil
		k.use(confirmed)
	case !same && recorded.Serial >= k.sealing.Serial:
		// The agent has lost that key, as when its machine returns to a snapshot.
		k.use(k.sealing.next(recorded.Serial + 1))
		sleep.Wake(k.changed)
	}
}

// use replaces the sealing keys. The caller holds the lock.
func (k *keyring) use(keys sealingKeys) {
	k.sealing = keys
	k.private = keys.private()
	k.messages = &wire.MessageKeys{} // the old ones could decrypt messages for a deleted key
	if err := keys.write(k.dir); err != nil {
		k.log.Warn("the sealing key is not stored", "error", err)
	}
}
