package cluster_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/internal/poll"
)

// Two of three nodes are lost. The third continues alone with all its data in a new epoch, and others join it.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	const last = 1
	for i := range 50 {
		if err := c.Node(i%3).Update(t.Context(), put(fmt.Sprint("x", i), i)); err != nil {
			t.Fatal(err)
		}
	}

	waitForSameState(t, c)
	if err := c.Node(last).Snapshot(); err != nil {
		t.Fatal(err)
	}

	for i := 50; i < 60; i++ {
		if err := c.Node(last).Update(t.Context(), put(fmt.Sprint("x", i), i)); err != nil {
			t.Fatal(err)
		}
	}

	waitForSameState(t, c)
	epoch := c.Node(last).Store().Epoch()
	cfg := cluster.Config{Name: "node-1", DataDir: c.DataDir(last), Tables: clustertest.Tables()}
	if _, err := cluster.Recover(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("of a running node: %v", err)
	}

	for i := range 3 {
		c.Kill(i)
	}

	other := cfg
	other.Name = "node-2"
	if _, err := cluster.Recover(t.Context(), other); err == nil ||
		!strings.Contains(err.Error(), `belongs to the node "node-1"`) {
		t.Errorf("under another name: %v", err)
	}

	other.DataDir = t.TempDir()
	if _, err := cluster.Recover(t.Context(), other); err == nil ||
		!strings.Contains(err.Error(), "not the directory of a member") {
		t.Errorf("of an empty directory: %v", err)
	}

	got, err := cluster.Recover(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}

	if got.Epoch <= epoch || strings.Join(got.Dropped, " ") != "node-0 node-2" || got.Index == 0 {
		t.Errorf("recovered %+v", got)
	}

	c.Restart(last)
	n := c.Node(last)
	v, err := n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for i := range 60 {
		if count(v, fmt.Sprint("x", i)) != i {
			t.Fatalf("write %d reads %d", i, count(v, fmt.Sprint("x", i)))
		}
	}

	if v.Epoch() != got.Epoch {
		t.Errorf("epoch %d, not %d", v.Epoch(), got.Epoch)
	}

	if m := n.Members(); len(m) != 1 || m[0].Name != "node-1" {
		t.Errorf("members %+v", m)
	}

	token, err := n.CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"node-0", "node-2"} {
		fresh, err := open(t, cluster.Config{
			Name:      name,
			DataDir:   filepath.Join(t.TempDir(), "data"),
			Bootstrap: cluster.Bootstrap{Token: token},
		})
		if err != nil {
			t.Fatal(err)
		}

		if err := fresh.Update(t.Context(), increment("joined")); err != nil {
			t.Errorf("writing on %s: %v", name, err)
		}
	}

	c.WaitVoters(3)
	if v, err := n.View(t.Context()); err != nil || count(v, "joined") != 2 {
		t.Errorf("%d have joined, %v", count(v, "joined"), err)
	}
}

// Recover detects the log store of a directory.
func TestRecoverKeepsLogStore(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		if err := c.Node(0).Update(t.Context(), put("x", 1)); err != nil {
			t.Fatal(err)
		}

		c.Kill(0)
		if _, err := cluster.Recover(t.Context(), cluster.Config{
			Name:    "node-0",
			DataDir: c.DataDir(0),
			Tables:  clustertest.Tables(),
		}); err != nil {
			t.Fatal(err)
		}

		c.Restart(0)
		if v, err := c.Node(0).View(t.Context()); err != nil || count(v, "x") != 1 {
			t.Errorf("after the recovery: %v", err)
		}
	})
}

// A restore leaves a gap in boltdb's log, which Recover meets when it searches for the node's address.
func TestRecoverAfterRestore(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		n := c.Leader()
		update(t, n, put("x", 1))
		must(t, n.RestoreSealed(t.Context(), bytes.NewReader(saveSnapshot(t, n)), nil))
		c.Kill(0)

		cfg := cluster.Config{Name: "node-0", DataDir: c.DataDir(0), Tables: clustertest.Tables()}
		_, err := cluster.Recover(t.Context(), cfg)
		must(t, err)

		c.Restart(0)
		if v, err := c.Node(0).View(t.Context()); err != nil || count(v, "x") != 1 {
			t.Errorf("after the recovery: %v", err)
		}
	})
}

// One bit of the log is flipped. Recover must change nothing.
func TestRecoverRefusesDamagedDirectory(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.WithStore(storage.Bolt))
	for i := range 5 {
		if err := c.Node(0).Update(t.Context(), put("x", i)); err != nil {
			t.Fatal(err)
		}
	}

	c.Kill(0)
	damageLog(t, filepath.Join(c.DataDir(0), "raft", "log.db"))
	for range 2 {
		_, err := cluster.Recover(t.Context(), cluster.Config{
			Name:             "node-0",
			DataDir:          c.DataDir(0),
			ClusterAdvertise: "127.0.0.1:1",
		})
		if err == nil || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("over a damaged log: %v", err)
		}
	}
}

// A node without its cluster keys is refused and not changed. With a copy of the keys it can be recovered.
func TestRecoverNeedsClusterKey(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, withNotes())
	key := waitKey(t, c)
	update(t, c.Leader(), putNote("a", "acme"))
	waitForSameState(t, c)
	poll.Until(t, "the key on all nodes", func() bool {
		return c.Node(0).Ready() == nil && c.Node(1).Ready() == nil && c.Node(2).Ready() == nil
	})
	for i := range 3 {
		c.Kill(i)
	}

	dir := c.DataDir(1)
	path := cluster.ClusterKeyPath(dir)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}

	before := snapshotNames(t, dir)
	cfg := cluster.Config{Name: "node-1", DataDir: dir, Tables: clustertest.Tables()}
	_, err = cluster.Recover(t.Context(), cfg)
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), key) ||
		!strings.Contains(err.Error(), "muster cluster key import") ||
		strings.Contains(err.Error(), "empty its data directory") {
		t.Fatalf("without the key: %v", err)
	}

	other := &seal.Keyring{}
	other.Add(seal.NewKey())
	if _, err := cluster.ImportKeys(dir, nil, other); err != nil {
		t.Fatal(err)
	}

	if _, err := cluster.Recover(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), key) {
		t.Fatalf("with another key: %v", err)
	}

	if after := snapshotNames(t, dir); after != before {
		t.Errorf("a refusal changed the directory: %s, before %s", after, before)
	}

	if err := os.WriteFile(path, text[:len(text)-5], 0o600); err != nil { // a damaged file is renamed
		t.Fatal(err)
	}

	copied, err := seal.ParseKeyring(text)
	if err != nil {
		t.Fatal(err)
	}

	if added, err := cluster.ImportKeys(dir, nil, copied); err != nil || strings.Join(added, " ") != key {
		t.Fatal(added, err)
	}

	if _, err := os.Stat(path + ".damaged"); err != nil {
		t.Error(err)
	}

	if got, err := cluster.Recover(t.Context(), cfg); err != nil || len(got.Dropped) != 2 {
		t.Fatal(got, err)
	}

	c.Restart(1)
	poll.Until(t, "the note after the recovery", func() bool { return hasNote(c.Node(1), "a") })
	if _, err := cluster.ImportKeys(dir, nil, copied); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("of a running node: %v", err)
	}

	update(t, c.Node(1), putNote("b", "acme"))
}

// snapshotNames returns the names in a node's snapshot directory.
func snapshotNames(t *testing.T, dir string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "raft", "snapshots", "*"))
	if err != nil {
		t.Fatal(err)
	}

	return fmt.Sprint(names)
}
