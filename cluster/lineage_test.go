package cluster_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// copyDataDir returns a copy of a killed node's data directory.
func copyDataDir(t *testing.T, c *clustertest.Cluster, i int) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS(c.DataDir(i))))
	return dir
}

// saveForRollback restarts a node to copy its directory. The result replaces the killed node's directory by the copy.
func saveForRollback(t *testing.T, c *clustertest.Cluster, i int) (rollBack func()) {
	t.Helper()
	c.Kill(i)
	dir := copyDataDir(t, c, i)
	c.Restart(i)
	return func() {
		c.Empty(i)
		must(t, os.CopyFS(c.DataDir(i), os.DirFS(dir)))
	}
}

// putAndMark writes x, and waits until each running node has recorded that all of them have the write.
func putAndMark(t *testing.T, c *clustertest.Cluster, value int) {
	t.Helper()
	mustPut(t, c, "x", value)
	index := c.Leader().Local().Index()
	for _, n := range c.Nodes() {
		for _, other := range c.Nodes() {
			poll.Until(t, "the mark of "+other.Name(), func() bool { return cluster.StoredMark(n, other) >= index })
		}
	}
}

func waitUntilNotReady(t *testing.T, n *cluster.Node, reason string) {
	t.Helper()
	poll.Until(t, n.Name()+" to say "+reason, func() bool {
		err := n.Ready()
		return err != nil && strings.Contains(err.Error(), reason)
	})
}

func waitUntilAllReady(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	for _, n := range c.Nodes() {
		poll.Until(t, n.Name()+" to be ready", func() bool { return n.Ready() == nil })
	}
}

// expectNoWrite checks that the cluster accepts no write for the time of several elections, and isn't healthy.
func expectNoWrite(t *testing.T, n *cluster.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()

	if err := n.Update(ctx, put("y", 1)); err == nil {
		t.Fatal("the cluster accepts writes")
	}

	if s, err := n.Status(t.Context()); err != nil || s.Healthy || s.FailureTolerance > 0 {
		t.Errorf("the status is %+v, %v", s, err)
	}
}

// The last write is only on the dead holder, because the other node that had it was rolled back.
func TestRolledBackNodeDoesNotElectStaleNode(t *testing.T) {
	t.Parallel()
	for name, wasLeader := range map[string]bool{"a follower starts first": false, "the leader starts second": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, 3)
			const holder, stale, rolledBack = 0, 1, 2
			rollBack := saveForRollback(t, c, rolledBack)
			order := []int{rolledBack, stale}
			if wasLeader {
				must(t, c.Leader().TransferLeadership(t.Context(), c.Node(rolledBack).Name()))
				slices.Reverse(order)
			}

			putAndMark(t, c, 1)
			c.Kill(stale)
			mustPut(t, c, "x", 2)
			c.Kill(holder)
			c.Kill(rolledBack)
			rollBack()
			for _, i := range order {
				c.Restart(i)
			}

			expectNoWrite(t, c.Node(stale))
			waitUntilNotReady(t, c.Node(rolledBack), "older copy of its data directory")

			c.Restart(holder)
			expectEverywhere(t, c, "x", 2)
			waitUntilAllReady(t, c)

			// The node has its vote again.
			c.Kill(c.LeaderIndex())
			mustPut(t, c, "x", 3)
		})
	}
}

func TestTwoRolledBackNodesStopTheClusterUntilRecovery(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	rollBacks := []func(){saveForRollback(t, c, 1), saveForRollback(t, c, 2)}
	putAndMark(t, c, 1)
	for i := range 3 {
		c.Kill(i)
	}

	for _, rollBack := range rollBacks {
		rollBack()
	}

	for i := range 3 {
		c.Restart(i)
	}

	expectNoWrite(t, c.Node(0))
	waitUntilNotReady(t, c.Node(1), "muster cluster recover")
	waitUntilNotReady(t, c.Node(2), "muster cluster recover")

	// The two remember what they were told, even without the witness.
	for i := range 3 {
		c.Kill(i)
	}

	c.Restart(1)
	c.Restart(2)
	waitUntilNotReady(t, c.Node(1), "older copy")
	c.Kill(1)
	c.Kill(2)

	_, err := cluster.Recover(t.Context(), cluster.Config{Name: "node-0", DataDir: c.DataDir(0), Tables: clustertest.Tables()})
	must(t, err)
	c.Restart(0)
	expectEverywhere(t, c, "x", 1)
	waitUntilAllReady(t, c)
}

// Two old copies can't know what they lack, and elect a leader. The node that has the lost write returns later.
func TestForkStopsTheClusterAndKeepsBothHistories(t *testing.T) {
	t.Parallel()
	for name, elections := range map[string]int{"in a later term": 0, "in a term that was used": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, 3)
			rollBacks := []func(){saveForRollback(t, c, 1), saveForRollback(t, c, 2)}
			for range elections {
				must(t, c.Leader().TransferLeadership(t.Context(), ""))
			}

			putAndMark(t, c, 1)
			for i := range 3 {
				c.Kill(i)
			}

			for i, rollBack := range rollBacks {
				rollBack()
				c.Restart(i + 1)
			}

			putAndMark(t, c, 2)
			c.Restart(0)
			for _, n := range c.Nodes() {
				waitUntilNotReady(t, n, "cannot tell which data is current")
			}

			poll.Until(t, "the leader to step down", func() bool { return !c.Node(1).IsLeader() && !c.Node(2).IsLeader() })
			expectNoWrite(t, c.Node(1))

			// Neither a crash of the returning node nor a restart of the others is a decision.
			for i := range 3 {
				poll.Until(t, "the fork to be stored", func() bool {
					stored, _ := os.ReadFile(storage.MarksPath(filepath.Join(c.DataDir(i), "raft")))
					return bytes.Contains(stored, []byte(`"forks"`))
				})
			}

			for i := range 3 {
				c.Kill(i)
			}

			c.Restart(1)
			c.Restart(2)
			expectNoWrite(t, c.Node(1))
			waitUntilNotReady(t, c.Node(1), "muster cluster recover")
			c.Kill(1)
			c.Kill(2)

			// The operator can keep either history.
			_, err := cluster.Recover(t.Context(),
				cluster.Config{Name: "node-1", DataDir: c.DataDir(1), Tables: clustertest.Tables()})
			must(t, err)
			c.Restart(1)
			expectEverywhere(t, c, "x", 2)
			waitUntilAllReady(t, c)
			dir, err := cluster.OpenDataDir(c.DataDir(0), clustertest.Tables())
			must(t, err)
			defer dir.Close()

			if view, _, err := dir.State(); err != nil || count(view, "x") != 1 {
				t.Errorf("the returning node has lost its write: %v", err)
			}
		})
	}
}

func TestTwoNodesRestartWhileTheThirdStaysDead(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	putAndMark(t, c, 1)
	c.Kill(1) // falls behind without losing anything
	putAndMark(t, c, 2)
	c.Kill(0)
	c.Kill(2)
	c.Restart(1)
	c.Restart(2)
	expectEverywhere(t, c, "x", 2)
	waitUntilAllReady(t, c)
}

func TestCopyOfRunningNodeStops(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	c.Kill(2)
	dir := copyDataDir(t, c, 2)
	c.Restart(2)
	if _, err := open(t, cluster.Config{Name: "node-1", DataDir: dir}); err == nil {
		t.Error("a node has started on the directory of another node")
	}

	duplicate, err := open(t, cluster.Config{Name: "node-2", DataDir: dir})
	must(t, err)
	poll.Until(t, "the copy to stop", func() bool { return duplicate.Err() != nil })
	if err := duplicate.Err(); !strings.Contains(err.Error(), "already running at "+c.Node(2).ClusterAddr()) {
		t.Errorf("the copy has stopped with %v", err)
	}

	must(t, duplicate.Abort())
	mustPut(t, c, "x", 1)
	expectEverywhere(t, c, "x", 1)
}

func TestRequestedEpochKeepsRowsAndRestartsDuties(t *testing.T) {
	t.Parallel()
	leads := make(chan *cluster.Lead, 16)
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Duties = []cluster.NamedDuty{{Name: "test", Run: func(_ context.Context, lead *cluster.Lead) error {
			leads <- lead
			return nil
		}}}
	}))

	mustPut(t, c, "x", 1)
	first := <-leads
	before := c.Leader().Local()
	code, err := cluster.Authenticate(before, "text")
	must(t, err)

	lostEpoch := first.Epoch + uint64(day.Milliseconds())
	first.RequestEpoch(lostEpoch)
	if next := <-leads; next.Epoch <= lostEpoch {
		t.Errorf("the duties continue in epoch %d, after the lost epoch %d", next.Epoch, lostEpoch)
	}

	expectEverywhere(t, c, "x", 1)
	mustPut(t, c, "x", 2)
	view := c.Node(2).Local()
	if start := state.EventsStart(view); start.Index <= before.Index() {
		t.Errorf("the events of the new epoch start at %+v", start)
	}

	if again, err := cluster.Authenticate(view, "text"); err != nil || !slices.Equal(again, code) {
		t.Errorf("another node has another code: %v", err)
	}
}
