package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// secretNote is a row that is encrypted with its owner's key.
type secretNote struct {
	ID   string `json:"id"`
	Org  string `json:"org"`
	Text string `json:"text"`
}

func (*secretNote) Table() string            { return "testnote" }
func (n *secretNote) Key() string            { return n.ID }
func (*secretNote) Ranges() []string         { return nil }
func (*secretNote) Parent() (string, string) { return "", "" }

// plainSecret must not be found in any file.
const plainSecret = "tr0ub4dor-and-3"

func withNotes() clustertest.Option {
	return clustertest.WithConfig(func(_ int, c *cluster.Config) {
		c.Tables = append(clustertest.Tables(), state.Define[secretNote](state.TableOptions[secretNote]{
			Sealed: func(_ state.Reader, n *secretNote) string { return n.Org },
		}))
	})
}

func putNote(id, org string) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		return state.Put(tx, &secretNote{ID: id, Org: org, Text: plainSecret + id})
	}
}

// hasNote reports whether a node can read a note. It returns false while the node lacks the key.
func hasNote(n *cluster.Node, id string) bool {
	ok := false
	_, _ = n.Store().Attempt(state.TxOptions{}, func(tx *state.Tx) error {
		s, found := state.Get[secretNote](tx, id)
		ok = found && s.Text == plainSecret+id
		return nil
	})

	return ok
}

func waitKey(t *testing.T, c *clustertest.Cluster) string {
	t.Helper()
	poll.Until(t, "a cluster key in use", func() bool { return state.ClusterKeysOf(c.Leader().Local()).Active != "" })
	return state.ClusterKeysOf(c.Leader().Local()).Active
}

func update(t *testing.T, n *cluster.Node, fn func(tx *state.Tx) error) {
	t.Helper()
	if err := n.Update(t.Context(), fn); err != nil {
		t.Fatal(err)
	}
}

// filesWithSecret returns the files below a directory that contain the secret in plain text.
func filesWithSecret(t *testing.T, dir string) (shown []string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}

		files++
		if bytes.Contains(b, []byte(plainSecret)) {
			shown = append(shown, path)
		}

		return err
	})
	if err != nil || files < 5 {
		t.Fatalf("%d files were looked at, %v", files, err)
	}

	return shown
}

// It writes secrets, including large and overwritten ones, takes snapshots, and searches all files of each
// node, with both log stores. An unencrypted row shows that the search works.
func TestSecretsAreEncryptedOnDisk(t *testing.T) {
	t.Parallel()
	for _, store := range []string{storage.Bolt, storage.WAL} {
		t.Run(store, func(t *testing.T) {
			c := clustertest.New(t, 1, withNotes(), clustertest.WithStore(store))
			waitKey(t, c)
			n := c.Leader()
			for i := range 20 {
				update(t, n, putNote(fmt.Sprint(i%7), fmt.Sprintf("org-%d", i%3)))
			}

			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}

			update(t, n, putNote("later", "org-1"))
			var saved bytes.Buffer
			if _, err := n.SaveSnapshot(t.Context(), &saved); err != nil {
				t.Fatal(err)
			}

			rows := 0
			_, err := state.Inspect(bytes.NewReader(saved.Bytes()), func(r state.RawRow) error {
				rows++
				if bytes.Contains(r.Value, []byte(plainSecret)) {
					t.Errorf("the saved snapshot shows the row %s %s", r.Table, r.Key)
				}

				return nil
			})
			if err != nil || rows == 0 {
				t.Fatal(rows, err)
			}

			c.Kill(0)
			if shown := filesWithSecret(t, c.DataDir(0)); len(shown) > 0 {
				t.Errorf("secrets are in %v", shown)
			}

			c.Restart(0)
			poll.Until(t, "the note after the restart", func() bool { return hasNote(c.Node(0), "later") })
			update(t, c.Leader(), func(tx *state.Tx) error {
				return state.Put(tx, &clustertest.Counter{Name: "in-clear-" + plainSecret})
			})
			c.Kill(0)
			if len(filesWithSecret(t, c.DataDir(0))) == 0 {
				t.Error("a plaintext row isn't found either, so the search proves nothing")
			}
		})
	}
}

// The cluster's key and an organization's key are rotated while writes continue, with one member away and a
// leader change in the middle. A joining node gets the keys, and the key files have mode 0600.
func TestKeyRotation(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, withNotes())
	first := waitKey(t, c)
	for i := range 300 {
		if i%100 == 0 {
			update(t, c.Leader(), putNote(fmt.Sprint("n", i), "acme"))
		} else {
			update(t, c.Leader(), func(tx *state.Tx) error {
				return state.Put(tx, &secretNote{ID: fmt.Sprint("n", i), Org: "acme", Text: plainSecret + fmt.Sprint("n", i)})
			})
		}
	}

	away := c.FollowerIndex()
	c.Kill(away)

	ctx, stop := context.WithCancel(t.Context())
	var written atomic.Int64
	done := make(chan error, 1)
	go func() { done <- writeNotes(ctx, c, &written) }()
	update(t, c.Leader(), func(tx *state.Tx) error { return state.RotateDataKey(tx, "acme") })
	if err := c.Leader().KeyRotator().RotateClusterKey(t.Context()); err != nil {
		t.Fatal(err)
	}

	c.Restart(away)
	c.WaitVoters(3)
	second := waitKey(t, c)
	if second == first {
		t.Fatal("the key in use is the old one")
	}

	poll.Until(t, "the one that was away to have the key", func() bool {
		return c.Node(away).Ready() == nil && hasNote(c.Node(away), "n7")
	})

	// Rotate both again, and stop the leader in the middle.
	update(t, c.Leader(), func(tx *state.Tx) error {
		k := state.ClusterKeysOf(tx)
		k.Asked = true
		return state.PutClusterKeys(tx, k)
	})

	poll.Until(t, "an old key of the organization to go", func() bool { return versions(c.Leader(), "acme") == 1 })
	update(t, c.Leader(), func(tx *state.Tx) error { return state.RotateDataKey(tx, "acme") })
	killed := c.LeaderIndex()
	c.Kill(killed)
	poll.Until(t, "both rotations to end under another leader", func() bool {
		for _, n := range c.Nodes() {
			if n.IsLeader() {
				k := state.ClusterKeysOf(n.Local())
				return k.Active != second && k.Next == "" && !k.Asked && versions(n, "acme") == 1 && named(n) == k.Active
			}
		}

		return false
	})

	c.Restart(killed)
	c.WaitVoters(3)
	stop()
	if err := <-done; err != nil || written.Load() < 5 {
		t.Fatalf("%d writes went through meanwhile, %v", written.Load(), err)
	}

	joined := c.Add()
	for i := range 4 {
		poll.Until(t, fmt.Sprintf("node %d to read everything", i), func() bool {
			return c.Node(i).Ready() == nil && hasNote(c.Node(i), "n299") && hasNote(c.Node(i), "w1")
		})
		st, err := os.Stat(cluster.ClusterKeyPath(c.DataDir(i)))
		if err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("node %d: the key file: %v, %v", i, st, err)
		}
	}

	if err := state.FindRowsToReseal(t.Context(), c.Node(joined).Local(), func(rows []state.RowName) error {
		t.Errorf("%d rows are not sealed with the newest key", len(rows))
		return nil
	}); err != nil {
		t.Error(err)
	}

	s, err := c.Node(joined).Status(t.Context())
	if err != nil || s.Key.Active == "" || s.Key.Rotating || s.Key.Keys == 0 {
		t.Errorf("status: %+v, %v", s.Key, err)
	}
}

func versions(n *cluster.Node, domain string) int {
	d, ok := state.DataKeysOf(n.Local(), domain)
	if !ok {
		return 0
	}

	return len(d.Versions)
}

func named(n *cluster.Node) string { return strings.Join(state.ClusterKeyIDs(n.Local()), " ") }

// writeNotes writes through any available node until ctx ends.
func writeNotes(ctx context.Context, c *clustertest.Cluster, written *atomic.Int64) error {
	pace := time.Tick(10 * time.Millisecond)
	for i := 0; ctx.Err() == nil; i++ {
		<-pace
		for _, n := range c.Nodes() {
			actx, cancel := context.WithTimeout(ctx, 10*time.Second)
			err := n.Update(actx, putNote(fmt.Sprint("w", i%5), "acme"))
			cancel()
			if err == nil {
				written.Add(1)
				break
			}

			if code := model.CodeOf(err); ctx.Err() == nil && code != model.Unavailable && code != model.Unknown {
				return err
			}
		}
	}

	return nil
}

// A snapshot can be restored into another cluster only with the key, and into its own cluster without it.
func TestRestoreNeedsClusterKey(t *testing.T) {
	t.Parallel()
	from := clustertest.New(t, 1, withNotes())
	to := clustertest.New(t, 3, withNotes())
	key := waitKey(t, from)
	own := waitKey(t, to)
	update(t, from.Leader(), putNote("a", "acme"))
	update(t, to.Leader(), putNote("b", "other"))
	var saved bytes.Buffer
	if _, err := from.Leader().SaveSnapshot(t.Context(), &saved); err != nil {
		t.Fatal(err)
	}

	wrong := &seal.Keyring{}
	wrong.Add(seal.NewKey())
	for name, keys := range map[string]*seal.Keyring{"no key": nil, "another key": wrong} {
		err := to.Leader().RestoreSealed(t.Context(), bytes.NewReader(saved.Bytes()), keys)
		if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), key) {
			t.Errorf("with %s: %v, want a refusal that names %s", name, err, key)
		}

		if !hasNote(to.Leader(), "b") {
			t.Fatalf("with %s something was changed", name)
		}
	}

	text, err := os.ReadFile(cluster.ClusterKeyPath(from.DataDir(0)))
	if err != nil {
		t.Fatal(err)
	}

	right, err := seal.ParseKeyring(text)
	if err != nil {
		t.Fatal(err)
	}

	if err := to.Leader().RestoreSealed(t.Context(), bytes.NewReader(saved.Bytes()), right); err != nil {
		t.Fatal(err)
	}

	if !hasNote(to.Leader(), "a") || hasNote(to.Leader(), "b") {
		t.Error("the notes don't match the snapshot")
	}

	if got := named(to.Leader()); got != own {
		t.Errorf("the state names the keys %s, want its own %s", got, own)
	}

	update(t, to.Leader(), putNote("c", "acme"))
	for i, n := range to.Nodes() {
		poll.Until(t, fmt.Sprintf("the notes on node %d of a cluster of another size", i), func() bool {
			return hasNote(n, "a") && hasNote(n, "c")
		})
	}

	to.Kill(0)
	to.Restart(0)
	poll.Until(t, "the notes after a restart", func() bool { return hasNote(to.Node(0), "a") && hasNote(to.Node(0), "c") })

	// In its own cluster no key is needed, even after a rotation.
	if err := from.Leader().KeyRotator().RotateClusterKey(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := from.Leader().RestoreSealed(t.Context(), bytes.NewReader(saved.Bytes()), nil); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the note, wrapped with the key in use", func() bool {
		return hasNote(from.Leader(), "a") && named(from.Leader()) == state.ClusterKeysOf(from.Leader().Local()).Active
	})
}

// A damaged key file is reported with its name. A node without the file gets the keys from the others.
func TestDamagedKeyFile(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, withNotes())
	waitKey(t, c)
	update(t, c.Leader(), putNote("a", "acme"))
	i := c.FollowerIndex()
	poll.Until(t, "the note on the follower", func() bool { return hasNote(c.Node(i), "a") })
	c.Kill(i)
	path := cluster.ClusterKeyPath(c.DataDir(i))
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	bad := bytes.Clone(text)
	bad[len(bad)-10] ^= 1
	if err := os.WriteFile(path, bad, 0o600); err != nil {
		t.Fatal(err)
	}

	_, err = cluster.Open(t.Context(), cluster.Config{
		Name:        fmt.Sprintf("node-%d", i),
		DataDir:     c.DataDir(i),
		ClusterAddr: "127.0.0.1:0",
	})
	if err == nil || !strings.Contains(err.Error(), path) || !errors.Is(err, seal.ErrForm) {
		t.Fatalf("with a flipped bit in the key file: %v", err)
	}

	if strings.Contains(err.Error(), strings.Split(string(bad), ".")[2][:10]) {
		t.Errorf("the error shows the key: %v", err)
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}

	c.Restart(i)
	poll.Until(t, "the key from the others", func() bool { return c.Node(i).Ready() == nil && hasNote(c.Node(i), "a") })
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, text) {
		t.Errorf("the file is not what it was: %v", err)
	}
}
