package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/internal/poll"
)

// One bit of an acknowledged write is flipped on a node's disk.
func TestDamagedEntryPreventsStart(t *testing.T) {
	t.Parallel()
	stores(t, testDamagedEntryPreventsStart)
}

func testDamagedEntryPreventsStart(t *testing.T, store string) {
	c := clustertest.New(t, 1, clustertest.WithStore(store))
	for i := range 5 {
		if err := c.Node(0).Update(t.Context(), put("acknowledged", i)); err != nil {
			t.Fatal(err)
		}
	}

	c.Kill(0)
	damageLog(t, logFile(t, c.DataDir(0), store))
	_, err := open(t, cluster.Config{Name: "node-0", DataDir: c.DataDir(0), RaftStore: store})
	if !errors.Is(err, storage.ErrDamaged) || !strings.Contains(err.Error(), "let it join again") {
		t.Errorf("starting over a damaged log: %v", err)
	}
}

// damageLog flips a bit of the last log entry in a way that the stores themselves do not detect.
func damageLog(t *testing.T, path string) {
	t.Helper()
	if filepath.Base(path) != "log.db" {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		text[bytes.LastIndex(text, []byte("acknowledged"))] ^= 0x10
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}

		return
	}

	b, err := raftboltdb.NewBoltStore(path)
	if err != nil {
		t.Fatal(err)
	}

	last, err := b.LastIndex()
	if err != nil {
		t.Fatal(err)
	}

	var l raft.Log
	if err := b.GetLog(last, &l); err != nil {
		t.Fatal(err)
	}

	l.Data[len(l.Data)/2] ^= 0x10
	if err := errors.Join(b.StoreLog(&l), b.Close()); err != nil {
		t.Fatal(err)
	}
}

// logFile returns the file with the end of a node's log.
func logFile(t *testing.T, data, store string) string {
	t.Helper()
	if store == storage.Bolt {
		return filepath.Join(data, "raft", "log.db")
	}

	files, err := filepath.Glob(filepath.Join(data, "raft", "wal", "*.wal"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files of the log: %v", err)
	}

	slices.Sort(files)
	for i := len(files) - 1; i > 0; i-- {
		if written(t, files[i]) > 64 {
			return files[i]
		}
	}

	return files[0]
}

// written returns the offset after a file's last byte that is not zero, since log files are preallocated.
func written(t *testing.T, path string) int64 {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return int64(len(bytes.TrimRight(text, "\x00")))
}

// The log's file is truncated. The node must either refuse to start or have everything that it acknowledged.
func TestTornLogFile(t *testing.T) {
	t.Parallel()
	stores(t, testTornLogFile)
}

func testTornLogFile(t *testing.T, store string) {
	for name, tear := range map[string]func(size int64) (keep int64){
		"half":    func(size int64) int64 { return size / 2 },
		"nothing": func(int64) int64 { return 0 },
		"a page":  func(int64) int64 { return 4096 },
		"head":    func(int64) int64 { return 10000 },
	} {
		c := clustertest.New(t, 1, clustertest.WithStore(store))
		for i := range 200 {
			if err := c.Node(0).Update(t.Context(), put(fmt.Sprint("acknowledged", i), i)); err != nil {
				t.Fatal(err)
			}
		}

		c.Kill(0)
		path := logFile(t, c.DataDir(0), store)
		if err := os.Truncate(path, tear(written(t, path))); err != nil {
			t.Fatal(err)
		}

		n, err := open(t, cluster.Config{Name: "node-0", DataDir: c.DataDir(0), RaftStore: store})
		if err == nil {
			v, verr := n.View(t.Context())
			if verr != nil || count(v, "acknowledged199") != 199 {
				t.Errorf("%s: a log that is torn was taken for whole: %v", name, verr)
			}

			continue
		}

		if !strings.Contains(err.Error(), storage.RepairAdvice) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Snapshots are truncated. With an older snapshot and the log after it nothing is lost; otherwise the node must
// report the damage and serve nothing.
func TestTornSnapshot(t *testing.T) {
	t.Parallel()
	stores(t, testTornSnapshot)
}

func testTornSnapshot(t *testing.T, store string) {
	c := clustertest.New(t, 1, clustertest.WithStore(store), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.TrailingLogs = 10
	}))
	acked := 0
	write := func(n int) {
		for range n {
			if err := c.Node(0).Update(t.Context(), put(fmt.Sprint(acked), acked)); err != nil {
				t.Fatal(err)
			}

			acked++
		}
	}

	check := func() {
		t.Helper()
		v, err := c.Node(0).View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		for i := range acked {
			if got := count(v, fmt.Sprint(i)); got != i {
				t.Fatalf("write %d reads %d", i, got)
			}
		}
	}

	tear := func() (torn int) {
		files, err := filepath.Glob(filepath.Join(c.DataDir(0), "raft", "snapshots", "*", "checkpoint", "rows"))
		if err != nil {
			t.Fatal(err)
		}

		for _, f := range files[len(files)-1:] {
			st, err := os.Stat(f)
			if err != nil {
				t.Fatal(err)
			}

			if err := os.Truncate(f, st.Size()-20); err != nil {
				t.Fatal(err)
			}

			torn++
		}

		return torn
	}

	write(30)
	if err := c.Node(0).Snapshot(); err != nil {
		t.Fatal(err)
	}

	write(5)
	if err := c.Node(0).Snapshot(); err != nil {
		t.Fatal(err)
	}

	write(3)
	c.Kill(0)
	if tear() != 1 {
		t.Fatal("no snapshot to tear")
	}

	c.Restart(0) // uses the older snapshot and the log after it
	check()
	write(40)
	if err := c.Node(0).Snapshot(); err != nil {
		t.Fatal(err)
	}

	c.Kill(0)
	tear()
	_, err := open(t, cluster.Config{Name: "node-0", DataDir: c.DataDir(0), RaftStore: store})
	if err == nil || !strings.Contains(err.Error(), "let it join again") {
		t.Errorf("starting where the only whole snapshot is older than the log: %v", err)
	}
}

// The log of a former member is deleted. The node must not start again under its old name without the
// acknowledged data.
func TestLostLogIsRefused(t *testing.T) {
	t.Parallel()
	stores(t, testLostLogIsRefused)
}

func testLostLogIsRefused(t *testing.T, store string) {
	c := clustertest.New(t, 3, clustertest.WithStore(store))
	for i := range 5 {
		if err := c.Leader().Update(t.Context(), put("acknowledged", i)); err != nil {
			t.Fatal(err)
		}
	}

	poll.Until(t, "the write on all", func() bool {
		for _, n := range c.Nodes() {
			if count(n.Local(), "acknowledged") != 4 {
				return false
			}
		}

		return true
	})

	for i, how := range []func(string) error{
		os.RemoveAll,
		func(raft string) error { return os.Truncate(logFile(t, filepath.Dir(raft), store), 0) },
	} { // the node that created the cluster, and one that joined
		c.Kill(i)
		if err := how(filepath.Join(c.DataDir(i), "raft")); err != nil {
			t.Fatal(err)
		}

		for range 2 { // the refusal must be repeatable
			_, err := open(t, cluster.Config{Name: fmt.Sprint("node-", i), DataDir: c.DataDir(i), RaftStore: store})
			if err == nil || !strings.Contains(err.Error(), "raft log") || !strings.Contains(err.Error(), "let it join again") {
				t.Errorf("node %d started without its log: %v", i, err)
			}
		}
	}
}
