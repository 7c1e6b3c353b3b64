package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// Cluster keys wrap the data keys that rows are encrypted with. They are stored in a file on each member and in
// no row, so neither log nor snapshot can be read without that file. Rows say which cluster key is active. A
// rotation registers the next key, waits until every member that answers has it, activates it, and wraps all
// data keys with it. Old keys stay in the files, since older snapshots need them.

// clusterKeyFile is the name of the file below DATA/pki.
const clusterKeyFile = "cluster-keys"

// keyStore is a node's file of cluster keys.
type keyStore struct {
	ring       *seal.Keyring
	dir        pki.Dir
	path       string                   // for messages
	mu         sync.Mutex               // held while the file is written
	missingIDs atomic.Pointer[[]string] // ids that the state refers to and this node lacks, as of the last check
	reportAt   time.Time                // when fetchMissingKeys logs them; zero once it has
}

const missingKeyGrace = 5 * time.Second

// KeyDir returns the directory of the keys in a node's data directory. secret is nil if they are not encrypted.
func KeyDir(dataDir string, secret *pki.Secret) pki.Dir {
	return pki.Dir{Path: filepath.Join(dataDir, "pki"), Secret: secret}
}

// ReadKeyFile returns the plaintext of the file with the cluster keys. It may be called while the node is running.
func ReadKeyFile(dataDir string, secret *pki.Secret) ([]byte, error) {
	return KeyDir(dataDir, secret).Read(clusterKeyFile)
}

// ClusterKeyPath returns the path of the cluster keys in a node's data directory.
func ClusterKeyPath(dataDir string) string { return filepath.Join(dataDir, "pki", clusterKeyFile) }

// exportMark returns the path of the empty file that says that a cluster key was exported.
func exportMark(dataDir, id string) string { return filepath.Join(dataDir, "pki", "exported-"+id) }

// MarkExported records in a node's data directory that the cluster keys with the given IDs were exported, which
// KeyStatus then reports. It may be called while the node is running.
func MarkExported(dataDir string, ids ...string) error {
	for _, id := range ids {
		if _, err := os.Stat(exportMark(dataDir, id)); err == nil {
			continue
		}

		if err := os.WriteFile(exportMark(dataDir, id), nil, 0o600); err != nil {
			return fmt.Errorf("record the export: %w", err)
		}
	}

	return nil
}

// exportedKey returns the id of the active cluster key if this node knows that it was exported, else "".
func (n *Node) exportedKey() string {
	id := state.ClusterKeysOf(n.Local()).Active
	if _, err := os.Stat(exportMark(n.cfg.DataDir, id)); err != nil {
		return ""
	}

	return id
}

// checkExport sets s.Replaced and s.Exported. If any member knows that the active key was exported, this node records
// that too, so that the fact survives the replacement of that member.
func (n *Node) checkExport(s *KeyStatus, infos map[string]info) {
	s.Replaced = len(n.keys.ring.IDs()) > 1
	for _, in := range infos {
		s.Exported = s.Exported || (s.Active != "" && in.ExportedKey == s.Active)
	}

	if s.Exported {
		if err := MarkExported(n.cfg.DataDir, s.Active); err != nil {
			n.log.Debug("only other members know that the cluster key was exported", "error", err)
		}
	}
}

// loadKeys reads the cluster keys from a key directory. A new node has no key file, and gets an empty store.
func loadKeys(dir pki.Dir) (*keyStore, error) {
	k := &keyStore{ring: &seal.Keyring{}, dir: dir, path: filepath.Join(dir.Path, clusterKeyFile)}
	text, err := dir.Read(clusterKeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		return k, nil
	}

	if errors.Is(err, pki.ErrWrongSecret) { // the secret fits the other files, so that error means damage
		return nil, errDamagedKeys(k.path, err)
	}

	if err != nil {
		return nil, fmt.Errorf("reading the cluster's keys: %w", err)
	}

	if k.ring, err = seal.ParseKeyring(text); err != nil {
		return nil, errDamagedKeys(k.path, err)
	}

	return k, nil
}

func errDamagedKeys(path string, cause error) error {
	return fmt.Errorf(
		"the file of the cluster's keys, %s, is damaged: put it back from another member or from your copy, or remove it, "+
			"if other members run, and this node gets the keys from them: %w", path, cause)
}

// add saves keys to the file, and only then makes them usable, so that nothing is encrypted with a key that a crash
// could lose.
func (k *keyStore) add(keys ...*seal.Key) error {
	k.mu.Lock()
	defer k.mu.Unlock()

	next := &seal.Keyring{}
	next.Add(k.ring.Keys()...)
	if !next.Add(keys...) {
		return nil
	}

	if err := k.dir.Write(clusterKeyFile, next.Text()); err != nil {
		return err
	}

	k.ring.Add(keys...)
	return nil
}

// ImportKeys adds cluster keys to the data directory of a stopped node, and returns the IDs of the keys that it didn't
// have. A damaged key file is set aside with the suffix .damaged. ImportKeys fails while a server uses the directory.
// secret is nil if the node's keys are not encrypted.
func ImportKeys(dataDir string, secret *pki.Secret, keys *seal.Keyring) (added []string, err error) {
	lock, err := storage.Lock(dataDir)
	if err != nil {
		return nil, err
	}

	defer func() { err = errors.Join(err, lock.Close()) }()

	// With a wrong secret, the file would look damaged. Without one, the new file would be written in plaintext.
	dir := KeyDir(dataDir, secret)
	if _, err := dir.Check(); err != nil {
		return nil, err
	}

	k, err := loadKeys(dir)

	// The file can't be parsed. Keep it for inspection, and start with an empty one.
	if errors.Is(err, seal.ErrForm) || errors.Is(err, pki.ErrWrongSecret) {
		path := ClusterKeyPath(dataDir)
		if err := os.Rename(path, path+".damaged"); err != nil {
			return nil, fmt.Errorf("importing keys: %w", err)
		}

		k, err = loadKeys(dir)
	}

	if err != nil {
		return nil, fmt.Errorf("importing keys: %w", err)
	}

	for _, id := range keys.IDs() {
		if !k.ring.Has(id) {
			added = append(added, id)
		}
	}

	return added, k.add(keys.Keys()...)
}

// missingKeyIDs returns the ids of keys that a state refers to and this node lacks.
func (k *keyStore) missingKeyIDs(r state.Reader) []string {
	return slices.DeleteFunc(state.ClusterKeyIDs(r), k.ring.Has)
}

// checkComplete returns an error with advice if the node lacked a cluster key when fetchMissingKeys last ran.
func (k *keyStore) checkComplete() error {
	ids := k.missingIDs.Load()
	if ids == nil || len(*ids) == 0 {
		return nil
	}

	return model.Errorf(model.Unavailable,
		"this node lacks the cluster key %s, which its state is encrypted with: it asks the other members for it; "+
			"if none has it, stop this one and give it your copy (muster cluster key import), "+
			"or the file %s of one that had it", strings.Join(*ids, ", "), k.path)
}

// fetchMissingKeys is a callback for watch that fetches, from the other members, the cluster keys that the state refers
// to and this node lacks. It records the keys that are still missing for Ready, and asks to be called again until there
// are none.
func (n *Node) fetchMissingKeys(ctx context.Context, v *state.View) (time.Duration, error) {
	missing := n.keys.missingKeyIDs(v)
	if len(missing) > 0 {
		if err := n.fetchKeys(ctx, missing); err != nil {
			n.log.Debug("fetching cluster keys", "error", err)
		}

		missing = n.keys.missingKeyIDs(v)
	}

	old := n.keys.missingIDs.Swap(&missing)
	if len(missing) == 0 {
		// A delay of 0 waits until the rows change.
		return 0, nil
	}

	// A new key is often missing for a moment. Log an error, once, only if the same keys stay missing for missingKeyGrace.
	if old == nil || !slices.Equal(*old, missing) {
		n.keys.reportAt = time.Now().Add(missingKeyGrace)
	}

	if at := n.keys.reportAt; !at.IsZero() && time.Now().After(at) {
		n.keys.reportAt = time.Time{}
		n.log.Error("this node cannot read all of its state, and does not lead", "error", n.keys.checkComplete())
	}

	return 500 * time.Millisecond, nil
}

// keyTimeout is how long a new leader waits for missing keys before it transfers its leadership.
const keyTimeout = 3 * time.Second

// waitForKeys waits until the cluster has an active key and this node has all keys that the state refers to. A
// leader that lacks one transfers its leadership. It returns false if ctx has ended.
func (n *Node) waitForKeys(ctx context.Context) bool {
	for ctx.Err() == nil {
		wait, cancel := context.WithTimeout(ctx, keyTimeout)
		err := n.waitFor(wait, "it lacks a key", func(v *state.View) bool {
			return len(n.keys.missingKeyIDs(v)) == 0 && state.ClusterKeysOf(v).Active != ""
		})
		cancel()
		if err == nil {
			return true
		}

		if n.keys.checkComplete() != nil {
			n.tryHandOver(ctx, "it lacks a cluster key")
		}
	}

	return false
}

// fetchKeys asks the other members for keys until it has all of them.
func (n *Node) fetchKeys(ctx context.Context, ids []string) error {
	body := model.ToJSON(ids)
	var errs []error
	for _, m := range n.Members() {
		if m.Name == n.cfg.Name {
			continue
		}

		errs = append(errs, n.fetchKeysAt(ctx, m.ClusterAddr, body, ids))
		if !slices.ContainsFunc(ids, func(id string) bool { return !n.keys.ring.Has(id) }) {
			return nil
		}
	}

	return errors.Join(errs...)
}

func (n *Node) fetchKeysAt(ctx context.Context, addr string, body []byte, ids []string) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	text, err := n.rpc.call(ctx, addr, opKeys, body)
	if err != nil || len(text) == 0 {
		return err
	}

	ring, err := seal.ParseKeyring(text)
	if err != nil {
		return fmt.Errorf("keys of %s: %w", addr, err)
	}

	keys := slices.DeleteFunc(ring.Keys(), func(k *seal.Key) bool { return !slices.Contains(ids, k.ID()) })
	if err := n.keys.add(keys...); err != nil {
		return err
	}

	n.log.Info("got cluster keys from another member", "addr", addr, "keys", ring)
	return nil
}

// sendKeys returns the requested keys that this node has.
func (n *Node) sendKeys(body []byte) ([]byte, error) {
	ids, err := decodeKeyIDs(body)
	if err != nil {
		return nil, err
	}

	out := &seal.Keyring{}
	for _, id := range ids {
		if k, err := n.keys.ring.Get(id); err == nil {
			out.Add(k)
		}
	}

	if len(out.IDs()) == 0 {
		return nil, nil
	}

	return out.Text(), nil
}

func decodeKeyIDs(body []byte) ([]string, error) {
	return decodeMessage[[]string]("a request for keys", body)
}

// SnapshotKeys returns the sorted ids of the cluster keys that are needed to read a state in another cluster:
// those that wrap the data keys of organizations and of the site.
func SnapshotKeys(all []*state.DataKeys) []string {
	var ids []string
	for _, d := range all {
		if d.Domain == state.DomainCluster {
			continue // not restored
		}

		_ = d.Each(func(w seal.Wrapped, _ string) error {
			ids = append(ids, w.By)
			return nil
		})
	}

	return model.Union(ids)
}

// TryKeys checks that keys can unwrap every data key in all. It skips the cluster's own domain, which a restore doesn't
// use. It returns a *seal.MissingKeyError if a cluster key is missing.
func TryKeys(all []*state.DataKeys, keys *seal.Keyring) error {
	for _, d := range all {
		if d.Domain == state.DomainCluster {
			continue
		}

		if err := d.Each(func(w seal.Wrapped, domain string) error {
			_, err := keys.Unwrap(w, domain)
			return err
		}); err != nil {
			return err
		}
	}

	return nil
}
