package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// diskRows is the number of rows that putRows writes. They fill the buffer of onDisk several times.
const diskRows = 200

// onDisk makes nodes write rows to disk early, and keep few entries after a snapshot.
func onDisk() clustertest.Option {
	return clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.BufferBytes = 8 << 10
		cfg.Timing.TrailingLogs = 2
	})
}

// putRows sets all rows to values that depend on round.
func putRows(t *testing.T, n *cluster.Node, round int) {
	t.Helper()
	for first := 0; first < diskRows; first += 20 {
		update(t, n, func(tx *state.Tx) (err error) {
			for i := first; i < first+20; i++ {
				err = errors.Join(err, put(fmt.Sprint("row", i), round*1000+i)(tx))
			}

			return err
		})
	}
}

// tryRead returns the error for a row that read cannot read.
func tryRead(read func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			var ok bool
			if err, ok = state.Unreadable(p); !ok {
				panic(p)
			}
		}
	}()
	read()
	return nil
}

// readRows fails the test if a row differs from that round of putRows. It returns an error if the node reports one.
func readRows(t *testing.T, n *cluster.Node, round int) error {
	t.Helper()
	v, err := n.View(t.Context())
	if err != nil {
		return err
	}

	return tryRead(func() {
		for i := range diskRows {
			if got := count(v, fmt.Sprint("row", i)); got != round*1000+i {
				t.Fatalf("row %d of round %d reads %d on %s", i, round, got, n.Name())
			}
		}
	})
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// inSnapshots returns the files of a node's snapshots that match a pattern.
func inSnapshots(t *testing.T, data, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(data, "raft", "snapshots", "*[0-9]", pattern))
	must(t, err)
	return files
}

// A crash leaves a working directory that is ahead of the snapshot, with half a flush, and half a snapshot or restore.
func TestNodeStartsFromCheckpointAndLogAfterCrash(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, onDisk())
	putRows(t, c.Node(0), 1)
	must(t, c.Node(0).Snapshot())
	putRows(t, c.Node(0), 2)
	c.Kill(0)
	data := c.DataDir(0)
	if len(inSnapshots(t, data, "checkpoint/*.sst")) == 0 {
		t.Fatal("the snapshot has no rows on disk")
	}

	left := []string{
		"store/1/flush-0",
		"store/1/999999.sst",
		"raft/snapshots/9-999-1.tmp/checkpoint/000004.sst",
		"restore/x/1/000004.sst",
	}

	for _, name := range left {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(data, name)), 0o700),
			os.WriteFile(filepath.Join(data, name), []byte("half"), 0o600))
	}

	c.Restart(0)
	must(t, readRows(t, c.Node(0), 2))
	for _, name := range left {
		if text, _ := os.ReadFile(filepath.Join(data, name)); string(text) == "half" {
			t.Errorf("%s is still there", name)
		}
	}
}

// leaveBehind kills node 2, and makes the others write a round and replace their logs by snapshots. They must use
// storage.Bolt, since storage.WAL can still read the deleted entries of its last file.
func leaveBehind(t *testing.T, c *clustertest.Cluster, round int) {
	t.Helper()
	c.Kill(2)
	putRows(t, c.Node(0), round)
	for i := range 2 {
		must(t, readRows(t, c.Node(i), round), c.Node(i).Snapshot())
	}
}

// The follower crashes when it has stored a received snapshot, and still has its old log.
func TestFollowerContinuesAfterCrashDuringTransfer(t *testing.T) {
	t.Parallel()
	image := filepath.Join(t.TempDir(), "raft")
	copied := make(chan error, 1)
	var once sync.Once
	c := clustertest.New(t, 3, onDisk(), clustertest.WithStore(storage.Bolt),
		clustertest.WithConfig(func(i int, cfg *cluster.Config) {
			dir := filepath.Join(cfg.DataDir, "raft")
			if i == 2 {
				cfg.RaftStore = storage.WAL // it allows no gaps
				cfg.BeforeWrite = func() {
					if streams, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*[0-9]", "state.bin")); len(streams) > 0 {
						once.Do(func() { copied <- os.CopyFS(image, os.DirFS(dir)) })
					}
				}
			}
		}))

	leaveBehind(t, c, 1)
	c.Restart(2)
	must(t, readRows(t, c.Node(2), 1), <-copied)
	c.Kill(2)
	dir := filepath.Join(c.DataDir(2), "raft")
	must(t, os.RemoveAll(dir), os.Rename(image, dir))
	c.Restart(2)
	putRows(t, c.Node(2), 2)
	must(t, readRows(t, c.Node(2), 2), c.Node(2).Err())
	poll.Until(t, "a checkpoint in place of the received file", func() bool {
		return len(inSnapshots(t, c.DataDir(2), "state.bin")) == 0 &&
			len(inSnapshots(t, c.DataDir(2), "checkpoint/*.sst")) > 0
	})

	sameState(t, c)
}

// damages are ways to damage a file in place.
func damages() map[string]func(path string) error {
	return map[string]func(path string) error{
		"missing": os.Remove,
		"truncated": func(path string) error {
			info, err := os.Stat(path)
			if err != nil {
				return err
			}

			return os.Truncate(path, info.Size()/2)
		},
		"flipped": func(path string) error {
			text, err := os.ReadFile(path)
			if err != nil || len(text) == 0 {
				return err
			}

			text[len(text)/8] ^= 4
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				return err
			}

			_, err = f.Write(text)
			return errors.Join(err, f.Close())
		},
	}
}

func checkAdvice(t *testing.T, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), storage.RepairAdvice) {
		t.Errorf("the node does not say how to replace it: %v", err)
	}
}

// The node refuses to start, or stops when it reads a damaged row and refuses from then on.
func TestNodeWithDamagedCheckpointStops(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, onDisk(), clustertest.WithStore(storage.WAL))
	putRows(t, c.Node(0), 1)
	must(t, c.Node(0).Snapshot())
	c.Kill(0)
	for how, damage := range damages() {
		for _, pattern := range []string{"rows", "MANIFEST-*", "*.sst"} {
			t.Run(how+" "+pattern, func(t *testing.T) {
				dir := filepath.Join(t.TempDir(), "data")
				must(t, os.CopyFS(dir, os.DirFS(c.DataDir(0))))
				for _, path := range inSnapshots(t, dir, "checkpoint/"+pattern) {
					must(t, damage(path))
				}

				n, err := open(t, cluster.Config{Name: "node-0", DataDir: dir, Timing: cluster.Timing{SegmentBytes: 16 << 10}})
				if err == nil {
					if readRows(t, n, 1) == nil {
						t.Fatal("all rows can be read")
					}

					<-n.Done()
					checkAdvice(t, n.Err())
					n.Abort()
					_, err = open(t, cluster.Config{Name: "node-0", DataDir: dir, Timing: cluster.Timing{SegmentBytes: 16 << 10}})
				}

				checkAdvice(t, err)
			})
		}
	}
}

// The other two nodes have damaged files, so whichever leads finds that when it has to send them.
func TestLeaderWithDamagedCheckpointSendsNothing(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, onDisk(), clustertest.WithStore(storage.Bolt))
	leaveBehind(t, c, 1)
	for i := range 2 {
		for _, path := range inSnapshots(t, c.DataDir(i), "checkpoint/*.sst") {
			must(t, damages()["flipped"](path))
		}
	}

	c.Restart(2)
	poll.Until(t, "a node to stop", func() bool { return c.Node(0).Err() != nil || c.Node(1).Err() != nil })
	checkAdvice(t, errors.Join(c.Node(0).Err(), c.Node(1).Err()))
	if got := inSnapshots(t, c.DataDir(2), "meta"); len(got) > 0 {
		t.Errorf("the follower has stored %v", got)
	}
}

func TestCheckpointIsRestoredAfterItsRowsWereReplaced(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, onDisk())
	putRows(t, c.Node(0), 1)
	dir := filepath.Join(t.TempDir(), "checkpoint")
	_, err := c.Node(1).SaveCheckpoint(t.Context(), dir)
	must(t, err)
	putRows(t, c.Node(0), 2)
	r, err := cluster.OpenSnapshotDir(dir)
	must(t, err)
	must(t, c.Leader().RestoreSealed(t.Context(), r, nil), r.Close())
	for i := range 3 {
		must(t, readRows(t, c.Node(i), 1))
		if c.Node(i).Store().DiskBytes() == 0 {
			t.Errorf("node %d has all rows in memory", i)
		}

		if left, _ := os.ReadDir(filepath.Join(c.DataDir(i), "restore")); len(left) > 0 {
			t.Errorf("the restore has left %v on node %d", left, i)
		}
	}
}

func TestStoppedNodeWithRowsOnDiskIsReadAndRecovered(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, onDisk())
	putRows(t, c.Node(0), 1)
	must(t, c.Node(0).Snapshot())
	update(t, c.Node(0), put("later", 7))
	c.Kill(0)
	data := c.DataDir(0)

	r, err := cluster.OpenSnapshotDir(filepath.Dir(inSnapshots(t, data, "meta")[0]))
	must(t, err)
	contents, err := state.Inspect(r, nil)
	must(t, err, r.Close())
	if got := contents.Tables["testcounter"].Rows; got != diskRows {
		t.Errorf("raft's snapshot has %d rows", got)
	}

	dir, err := cluster.OpenDataDir(data, clustertest.Tables())
	must(t, err)
	v, notes, err := dir.State()
	must(t, err)
	if len(notes) > 0 || count(v, "row0") != 1000 || count(v, "later") != 7 {
		t.Errorf("the directory has %d and %d: %v", count(v, "row0"), count(v, "later"), notes)
	}

	must(t, dir.Close())

	_, err = cluster.Recover(t.Context(), cluster.Config{Name: "node-0", DataDir: data, Tables: clustertest.Tables()})
	must(t, err)
	c.Restart(0)
	must(t, readRows(t, c.Node(0), 1))
}

func TestClusterRefusesGrowthWhileOneDiskIsLow(t *testing.T) {
	t.Parallel()
	var free space
	c := clustertest.New(t, 3, free.option(nil))
	refusals := func(bytes int64) (sum int) {
		for _, n := range c.Nodes() {
			if model.CodeOf(state.CheckGrowth(n.Local(), "acme", bytes)) == model.Forbidden {
				sum++
			}
		}

		return sum
	}

	free[1].Store(900 << 20)
	poll.Until(t, "all nodes to refuse large writes", func() bool { return refusals(1<<20) == 3 })
	if got := strings.Join(c.Node(1).Warnings(), "; "); !strings.Contains(got, "has 900 MiB free and needs 1024 MiB") {
		t.Errorf("the node warns: %s", got)
	}

	if n := refusals(10 << 10); n != 0 {
		t.Errorf("%d nodes refuse small writes, although the reserve is left", n)
	}

	free[1].Store(400 << 20)
	poll.Until(t, "all nodes to refuse small writes", func() bool { return refusals(1) == 3 })
	update(t, c.Node(1), increment("the rules decide what adds data"))
	free[1].Store(2 << 30)
	poll.Until(t, "no node to refuse", func() bool { return refusals(1<<20) == 0 })
}

func TestRestoreThatWouldFillADiskIsRefused(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	free.Store(10 << 30)
	c := clustertest.New(t, 1, onDisk(), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Disk.Space = func(string) (int64, int64, error) { return free.Load(), 20 << 30, nil }
	}))
	putRows(t, c.Node(0), 1)
	saved := saveSnapshot(t, c.Node(0))
	putRows(t, c.Node(0), 2)
	free.Store(64<<20 + int64(len(saved))/2)
	err := c.Node(0).RestoreSealed(t.Context(), bytes.NewReader(saved), nil)
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "disk of node-0") {
		t.Errorf("the restore: %v", err)
	}

	must(t, readRows(t, c.Node(0), 2))
}

func TestSizeOfTheStateCountsRowsThatNoSnapshotHas(t *testing.T) {
	t.Parallel()
	n := clustertest.New(t, 1, onDisk()).Node(0)
	before := n.Stats().StateBytes
	putRows(t, n, 1)
	if after := n.Stats().StateBytes; after < before+8<<10 {
		t.Errorf("the state had %d bytes, and has %d with the rows", before, after)
	}
}
