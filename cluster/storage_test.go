package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
)

// stores runs a test with each log store.
func stores(t *testing.T, f func(t *testing.T, store string)) {
	for _, store := range []string{storage.Bolt, storage.WAL} {
		t.Run(store, func(t *testing.T) {
			if testing.Short() && store != storage.Bolt {
				t.Skip("-short: only the default log store is tested")
			}

			t.Parallel()
			f(t, store)
		})
	}
}

func TestNewNodeUsesBoltDB(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	if store, err := storage.StoreIn(filepath.Join(c.DataDir(0), "raft")); err != nil || store != storage.Bolt {
		t.Errorf("the log store is %q: %v", store, err)
	}
}

func TestDirectoryWithTwoLogsIsRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(dir, "raft", "wal"), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "raft", "log.db"), nil, 0o600))

	cfg := cluster.Config{Name: "node-0", DataDir: dir}
	_, startErr := open(t, cfg)
	_, debugErr := cluster.OpenDataDir(dir, nil)
	for _, err := range []error{startErr, debugErr} {
		if err == nil || !strings.Contains(err.Error(), "two raft logs") {
			t.Errorf("got %v, want an error about two logs", err)
		}
	}
}

// A node is started with another store than the one that wrote its log.
func TestLogStoreCannotBeChanged(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		if err := c.Node(0).Update(t.Context(), put("x", 1)); err != nil {
			t.Fatal(err)
		}

		c.Kill(0)
		other := storage.Bolt
		if store == other {
			other = storage.WAL
		}

		_, err := open(t, cluster.Config{Name: "node-0", DataDir: c.DataDir(0), RaftStore: other})
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("set raft-store to %q", store)) {
			t.Errorf("started with the other store: %v", err)
		}

		c.Restart(0)
		v, err := c.Node(0).View(t.Context())
		if err != nil || count(v, "x") != 1 {
			t.Errorf("after that refusal: %v", err)
		}

		c.Kill(0)
		n, err := open(t, cluster.Config{Name: "node-0", DataDir: c.DataDir(0)})
		if err != nil {
			t.Fatalf("started with no store named: %v", err)
		}

		if v, err := n.View(t.Context()); err != nil || count(v, "x") != 1 {
			t.Errorf("with no store named: %v", err)
		}
	})

	if _, err := open(t, cluster.Config{Name: "node-0", DataDir: t.TempDir(), RaftStore: "paper"}); err == nil ||
		!strings.Contains(err.Error(), `"paper"`) {
		t.Errorf("an unknown store: %v", err)
	}
}

// The last entries are removed completely, which no checksum of an entry reveals.
func TestLogWithMissingEndIsRefused(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		write := func(name string) {
			t.Helper()
			if err := c.Node(0).Update(t.Context(), put(name, 1)); err != nil {
				t.Fatal(err)
			}
		}

		write("before")
		c.Kill(0)
		dir := filepath.Join(c.DataDir(0), "raft")
		old := t.TempDir()
		if err := os.CopyFS(filepath.Join(old, "raft"), os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}

		c.Restart(0)
		write("after")
		c.Kill(0)
		mark, err := os.ReadFile(filepath.Join(dir, "last"))
		if err != nil {
			t.Fatal(err)
		}

		if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(filepath.Join(old, "raft")))); err != nil {
			t.Fatal(err)
		}

		c.Restart(0) // unchanged, so it must start
		c.Kill(0)
		if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(filepath.Join(old, "raft"))),
			os.WriteFile(filepath.Join(dir, "last"), mark, 0o600)); err != nil {
			t.Fatal(err)
		}

		if _, err := open(t, cluster.Config{
			Name:      "node-0",
			DataDir:   c.DataDir(0),
			RaftStore: store,
		}); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("started without what it had acknowledged: %v", err)
		}

		if err := os.WriteFile(filepath.Join(dir, "last"), mark[:5], 0o600); err != nil { // as after a power failure
			t.Fatal(err)
		}

		c.Restart(0)
	})
}

// One bit of the term or the vote is flipped in the file of each store. The node must not start.
func TestDamagedVoteIsRefused(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		if err := c.Node(0).Update(t.Context(), put("x", 1)); err != nil {
			t.Fatal(err)
		}

		c.Kill(0)
		for _, key := range []string{"CurrentTerm", "LastVoteTerm", "LastVoteCand"} {
			for _, at := range []int{0, len(key) - 1, len(key), len(key) + 5, len(key) + 7, len(key) + 9} {
				dir := filepath.Join(t.TempDir(), "data")
				if err := os.CopyFS(dir, os.DirFS(c.DataDir(0))); err != nil {
					t.Fatal(err)
				}

				if flipAll(t, filepath.Join(dir, "raft"), key, at) == 0 {
					t.Fatalf("%s was not found", key)
				}

				_, err := open(t, cluster.Config{Name: "node-0", DataDir: dir, RaftStore: store})
				if !errors.Is(err, storage.ErrDamaged) {
					t.Errorf("%s, byte %d: %v", key, at, err)
				}
			}
		}

		c.Restart(0)
		v, err := c.Node(0).View(t.Context())
		if err != nil || count(v, "x") != 1 {
			t.Errorf("as it was: %v", err)
		}
	})
}

// flipAll flips a bit at a distance from each occurrence of a key in the files below a directory, since some
// occurrences are in unused pages.
func flipAll(t *testing.T, dir, key string, at int) (n int) {
	t.Helper()
	for _, name := range filesOf(t, dir) {
		path := filepath.Join(dir, name)
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		out := bytes.Clone(text)
		found := 0
		for from := 0; ; found++ {
			i := bytes.Index(text[from:], []byte(key))
			if i < 0 {
				break
			}

			out[from+i+at] ^= 4
			from += i + len(key)
		}

		if found > 0 {
			if err := os.WriteFile(path, out, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		n += found
	}

	return n
}
