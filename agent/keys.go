package agent

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// sealingKeyLifetime is how long an agent uses a sealing key. A thief of its disk cannot read recorded messages that are older.
const sealingKeyLifetime = 30 * 24 * time.Hour

// sealingKeys are the keys that decrypt the messages for an agent. They never leave the machine.
type sealingKeys struct {
	Current  []byte    `json:"current"`            // X25519
	Previous []byte    `json:"previous,omitempty"` // kept until the orchestrator has confirmed Current
	Serial   uint64    `json:"serial"`
	Created  time.Time `json:"created"`
}

// readSealingKeys returns the keys in a state directory. If they are missing or damaged, it returns a new key, which heartbeats announce.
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
	data, err := json.Marshal(k)
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, sealingFile), data)
	}
	if err != nil {
		return fmt.Errorf("store the agent's sealing key: %w", err)
	}
	return nil
}

// keyring seals and opens the messages of an agent, and follows the rotations of both sides. It is safe for concurrent use.
//
// Keys that cannot be stored are used anyway, so that an agent with a full disk stays reachable. After a restart its heartbeat shows
// the stored keys, and both sides agree again.
type keyring struct {
	log     *slog.Logger
	dir     string
	key     ed25519.PrivateKey
	changed chan struct{} // the orchestrator should get a heartbeat

	mu       sync.Mutex
	identity Identity
	sealing  sealingKeys
	private  []*ecdh.PrivateKey // of sealing
}

func openKeyring(log *slog.Logger, dir string, id Identity, key ed25519.PrivateKey) *keyring {
	sealing := readSealingKeys(dir)
	return &keyring{log: log, dir: dir, key: key, changed: make(chan struct{}, 1), identity: id, sealing: sealing, private: sealing.private()}
}

func (k *keyring) current() wire.Agent {
	k.mu.Lock()
	defer k.mu.Unlock()
	return wire.Agent{Key: k.key, SealingKeys: k.private, Organization: k.identity.Keys}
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
	wakeUp(k.changed)
	return nil
}

// status returns the keys for a heartbeat. It replaces the sealing key when that is due.
func (k *keyring) status() wire.KeyStatus {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.sealing.Previous == nil && time.Since(k.sealing.Created).Abs() >= sealingKeyLifetime { // the clock may have been ahead
		k.use(k.sealing.next(k.sealing.Serial + 1))
	}
	return wire.KeyStatus{
		Organization: k.identity.Keys, Unconfirmed: k.sealing.Previous != nil,
		Sealing: wire.SealingKey{Public: k.private[0].PublicKey().Bytes(), Serial: k.sealing.Serial},
	}
}

// confirm handles the sealing key that the orchestrator has recorded.
func (k *keyring) confirm(recorded wire.SealingKey) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch same := bytes.Equal(recorded.Public, k.sealing.public()); {
	case same && k.sealing.Previous != nil:
		confirmed := k.sealing
		confirmed.Previous = nil
		k.use(confirmed)
	case !same && recorded.Serial >= k.sealing.Serial: // the agent has lost that key, as when its machine returns to a snapshot
		k.use(k.sealing.next(recorded.Serial + 1))
		wakeUp(k.changed)
	}
}

// use replaces the sealing keys. The caller holds the lock.
func (k *keyring) use(keys sealingKeys) {
	k.sealing, k.private = keys, keys.private()
	if err := keys.write(k.dir); err != nil {
		k.log.Warn("the sealing key is not stored", "error", err)
	}
}
