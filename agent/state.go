package agent

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Files of the state directory beside the journal.
const (
	lockFile     = "lock"
	keysFile     = "keys.json"
	sealingFile  = "sealing.json"
	identityFile = "identity.json"
	caFile       = "ca.pem"
	expectedFile = "expected.json"
	contentsDir  = "contents"
	originalsDir = "originals" // describes the machine, so it outlives an enrollment

	addressesFile   = "addresses.json"
	policyFile      = "policy.json"
	correctionsFile = "corrections.json"
	pauseFile       = "pause.json" // written by another process
)

// ErrInUse is returned by OpenState if another agent uses the directory.
var ErrInUse = errors.New("the state directory is in use by another agent")

// Identity is what the agent learned at its enrollment. It holds no secret.
type Identity struct {
	Agent        string                `json:"agent"`
	Organization string                `json:"organization"`
	Environment  string                `json:"environment"`
	Host         string                `json:"host"`
	OrgID        string                `json:"orgId"`
	Keys         wire.OrganizationKeys `json:"keys"` // they follow the organization's rotations
	Epoch        uint64                `json:"epoch"`
	Token        string                `json:"token,omitempty"`    // id of the enrollment token that was used
	PinnedCA     bool                  `json:"pinnedCA,omitempty"` // ca.pem alone verifies the bus
	// Bus has the addresses of the bus at the time of enrollment, so that Diagnose works without a configuration.
	Bus []string `json:"bus,omitempty"`
}

// keys has the agent's signing keys. They never leave the machine.
type keys struct {
	Ed25519 []byte        `json:"ed25519"`           // seed of the first key, which gives the agent its id
	Current []byte        `json:"current,omitempty"` // seed of the key that has replaced it
	Chain   wire.KeyChain `json:"chain,omitempty"`   // leads to Current
}

// signing returns the key that signs now.
func (k keys) signing() ed25519.PrivateKey {
	if k.Current != nil {
		return ed25519.NewKeyFromSeed(k.Current)
	}

	return ed25519.NewKeyFromSeed(k.Ed25519)
}

func readKeys(dir string) (k keys, err error) {
	path := filepath.Join(dir, keysFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return k, fmt.Errorf("read the agent's keys: %w", err)
	}

	if err := json.Unmarshal(data, &k); err != nil || len(k.Ed25519) != ed25519.SeedSize ||
		(k.Current != nil && len(k.Current) != ed25519.SeedSize) {
		return k, fmt.Errorf("%s is damaged: remove the state directory and enroll this machine again", path)
	}

	return k, nil
}

func (k keys) write(dir string) error {
	if err := atomicfile.WriteJSON(filepath.Join(dir, keysFile), k); err != nil {
		return fmt.Errorf("store the agent's keys: %w", err)
	}

	return nil
}

// State is the agent's open and locked state directory.
type State struct {
	Dir      string
	Key      ed25519.PrivateKey // the first one; see SigningKey
	Identity *Identity          // nil until the agent is enrolled
	sealing  sealingKeys        // for the enrollment
	lock     *os.File
}

// lockTimeout is how long OpenState waits for the lock of an agent that was killed: the kernel keeps it until
// the process and its forked children are gone.
const lockTimeout = 2 * time.Second

// takeLock locks f, retrying until the timeout.
func takeLock(f *os.File, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) || time.Now().After(deadline) {
			return err
		}

		time.Sleep(20 * time.Millisecond)
	}
}

// OpenState opens the state directory, locks it against other agents, and loads the keys and the identity. It creates
// the directory and the keys if they do not exist. The error wraps ErrInUse if another agent holds the lock.
func OpenState(dir string) (*State, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("the state directory cannot be created; name another with --state: %w", err)
	}

	lock, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("the state directory must be writable for this user: %w", err)
	}

	s := &State{Dir: dir, lock: lock}
	if err := takeLock(lock, lockTimeout); err != nil {
		_ = lock.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("%s: %w; stop it, or name another directory with --state", dir, ErrInUse)
		}

		return nil, fmt.Errorf("lock the state directory: %w", err)
	}

	if err := s.load(dir); err != nil {
		_ = lock.Close()
		return nil, err
	}

	return s, nil
}

// load reads the keys and the identity from the locked directory.
func (s *State) load(dir string) (err error) {
	// If the identity file was deleted, remove the old keys and journal too, so that the machine enrolls as a new agent.
	if err := clearFormerIdentity(dir); err != nil {
		return err
	}

	if err := s.loadKeys(); err != nil {
		return err
	}

	s.Identity, err = ReadIdentity(dir)
	if err != nil {
		return err
	}

	if s.Identity != nil && s.Identity.Agent != s.AgentID() {
		return fmt.Errorf("%s belongs to agent %s but keys.json to %s: the directory mixes two agents",
			identityFile, s.Identity.Agent, s.AgentID())
	}

	return nil
}

// clearFormerIdentity deletes the keys, the journal and related files if the identity file is gone, so that the machine
// enrolls as a new agent.
//
// They must go together. With the old journal, the new host's orders, which are numbered from 1, would be below the
// fence. With the old keys and no journal, an old order could run again. The journal is deleted last, because its
// existence shows that the cleanup is unfinished.
func clearFormerIdentity(dir string) error {
	journalFile := filepath.Join(dir, journal.FileName)
	if _, err := os.Lstat(filepath.Join(dir, identityFile)); !errors.Is(err, fs.ErrNotExist) {
		return nil // it exists, or ReadIdentity returns the error
	}

	if _, err := os.Lstat(journalFile); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, name := range []string{
		keysFile, sealingFile, caFile, expectedFile, policyFile, correctionsFile, contentsDir, journal.FileName,
	} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("delete the files of an earlier enrollment: %w", err)
		}
	}

	return nil
}

// Close unlocks the directory.
func (s *State) Close() error { return s.lock.Close() }

// AgentID returns the id that is derived from the agent's first key.
func (s *State) AgentID() string {
	return wire.AgentID(s.Key.Public().(ed25519.PublicKey))
}

// SigningKey returns the key with which the agent signs now. The running agent replaces it.
func (s *State) SigningKey() (ed25519.PrivateKey, error) {
	k, err := readKeys(s.Dir)
	if err != nil {
		return nil, err
	}

	return k.signing(), nil
}

func (s *State) loadKeys() error {
	k, err := readKeys(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return s.makeKeys()
	}

	if err == nil {
		s.Key = ed25519.NewKeyFromSeed(k.Ed25519)
		s.sealing = readSealingKeys(s.Dir)
	}

	return err
}

func (s *State) makeKeys() error {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return fmt.Errorf("generate the agent's keys: %w", err)
	}

	s.sealing = sealingKeys{}.next(0)
	if err := s.sealing.write(s.Dir); err != nil {
		return err
	}

	if err := (keys{Ed25519: key.Seed()}).write(s.Dir); err != nil {
		return err
	}

	s.Key = key
	return nil
}

// ReadIdentity reads the identity in a state directory. It returns nil, nil if the agent is not enrolled.
func ReadIdentity(dir string) (*Identity, error) {
	path := filepath.Join(dir, identityFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	if err != nil {
		return nil, fmt.Errorf("read the agent's identity: %w", err)
	}

	var id Identity
	if err := json.Unmarshal(data, &id); err != nil || id.Agent == "" || len(id.Keys.Signing) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("%s is damaged: remove it and enroll this machine again", path)
	}

	return &id, nil
}

// saveIdentity stores the result of an enrollment. The CA is written first, because the identity refers to it.
func (s *State) saveIdentity(id Identity, ca []byte) error {
	if len(ca) > 0 {
		if err := atomicfile.Write(filepath.Join(s.Dir, caFile), ca); err != nil {
			return fmt.Errorf("store the CA of the bus: %w", err)
		}

		id.PinnedCA = true
	}

	if err := writeIdentity(s.Dir, id); err != nil {
		return err
	}

	s.Identity = &id
	return nil
}

func writeIdentity(dir string, id Identity) error {
	data, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the agent's identity: %w", err)
	}

	if err := atomicfile.Write(filepath.Join(dir, identityFile), append(data, '\n')); err != nil {
		return fmt.Errorf("store the agent's identity: %w", err)
	}

	return nil
}
