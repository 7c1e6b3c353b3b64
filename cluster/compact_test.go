package cluster_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// snapshotIndex returns the index of the newest snapshot in a node's directory, or 0.
func snapshotIndex(t *testing.T, dir string) (newest uint64) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "raft", "snapshots", "*", "meta"))
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range files {
		var meta raft.SnapshotMeta
		if b, err := os.ReadFile(f); err == nil && json.NewDecoder(bytes.NewReader(b)).Decode(&meta) == nil {
			newest = max(newest, meta.Index)
		}
	}

	return newest
}

// A few large commits cause snapshots. The log's size before a restart counts as well.
func TestSnapshotsAreTakenByLogSize(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.SnapshotBytes = 256 << 10
	}))
	large := strings.Repeat("x", 40<<10)
	for i := range 4 { // each counts twice, since the name is also the key
		if err := c.Node(0).Update(t.Context(), put(fmt.Sprint(large, i), i)); err != nil {
			t.Fatal(err)
		}
	}

	poll.Until(t, "a snapshot", func() bool { return snapshotIndex(t, c.DataDir(0)) > 0 })
	poll.Until(t, "no growth to be left", func() bool { return cluster.LogGrowth(c.Node(0)) < 256<<10 })
	first := snapshotIndex(t, c.DataDir(0))
	if err := c.Node(0).Update(t.Context(), put(fmt.Sprint(large, "last"), 1)); err != nil {
		t.Fatal(err)
	}

	left := cluster.LogGrowth(c.Node(0))
	c.Kill(0)
	c.Restart(0)
	poll.Until(t, "the growth before the restart", func() bool { return cluster.LogGrowth(c.Node(0)) >= left/2 })
	for i := range 4 {
		if err := c.Node(0).Update(t.Context(), put(fmt.Sprint(large, "again", i), i)); err != nil {
			t.Fatal(err)
		}
	}

	poll.Until(t, "another snapshot", func() bool { return snapshotIndex(t, c.DataDir(0)) > first })
}

func TestSnapshotsAreTakenByReplayTime(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	cluster.SetReplayTime(c.Node(0), 5*time.Second)
	poll.Until(t, "a snapshot", func() bool { return snapshotIndex(t, c.DataDir(0)) > 0 })
}

func TestCleanStopLeavesNothingToReplay(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	index, err := c.Node(0).UpdateIndex(t.Context(), put("last", 1))
	if err != nil {
		t.Fatal(err)
	}

	cluster.SetReplayTime(c.Node(0), time.Second)
	if err := c.Node(0).Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}

	if got := snapshotIndex(t, c.DataDir(0)); got < index {
		t.Errorf("the snapshot ends at entry %d, before the last write at %d", got, index)
	}
}
