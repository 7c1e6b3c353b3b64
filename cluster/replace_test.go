package cluster_test

import (
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// writeUntil writes rows through a node until stop is closed and counts the acknowledged writes.
func writeUntil(t *testing.T, c *clustertest.Cluster, node int, acked *atomic.Int64, stop <-chan struct{}) {
	pace := time.Tick(4 * time.Millisecond) // leaves the processors to parallel tests
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-pace:
		}

		switch err := c.Node(node).Update(t.Context(), put(fmt.Sprintf("w%d-%d", node, i), i)); model.CodeOf(err) {
		case "":
			acked.Add(1)
		default:
			t.Errorf("node %d: %v", node, err)
			return
		}
	}
}

// A node, dead or only isolated, falls so far behind that the log no longer reaches back to it, while writes
// continue.
func TestLaggingFollowerGetsSnapshotUnderLoad(t *testing.T) {
	t.Parallel()
	stores(t, testLaggingFollowerGetsSnapshotUnderLoad)
}

func testLaggingFollowerGetsSnapshotUnderLoad(t *testing.T, store string) {
	const late = 2
	c := clustertest.New(t, 3, clustertest.WithStore(store), clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Timing.TrailingLogs = 8
		cfg.Timing.SnapshotBytes = 16 << 10
		if i == late { // it takes no snapshot before it was sent one
			cfg.Timing.SnapshotBytes = 1 << 40
			cfg.Timing.BufferBytes = 4 << 10
		}
	}))

	if c.LeaderIndex() == late {
		if err := c.Leader().TransferLeadership(t.Context(), c.Node(0).Name()); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "another leader", func() bool { return c.LeaderIndex() != late })
	}

	var acked [2]atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i := range 2 {
		wg.Go(func() { writeUntil(t, c, i, &acked[i], stop) })
	}

	total := func() int64 { return acked[0].Load() + acked[1].Load() }
	for _, cut := range []bool{false, true} {
		before := total()
		has := c.Node(late).Store().AppliedIndex()
		if cut {
			c.Isolate(late)
		} else {
			c.Kill(late)
		}

		poll.Until(t, "writes without it, and a log that no longer has what it lacks", func() bool {
			return total() > before+500 && newestSnapshot(t, c.DataDir(c.LeaderIndex())) > has+8
		})
		if cut {
			c.Heal()
		} else {
			c.Restart(late)
		}

		v, err := c.Node(late).View(t.Context()) // contains every acknowledged write
		if err != nil {
			t.Fatal(err)
		}

		if got := count(v, "w0-100"); got != 100 {
			t.Errorf("a write from before reads %d", got)
		}

		if !cut && newestSnapshot(t, c.DataDir(late)) == 0 {
			t.Fatal("it was not sent a snapshot: this proves nothing")
		}
	}

	close(stop)
	wg.Wait()
	v, err := c.Node(late).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for node := range acked {
		for i := range int(acked[node].Load()) {
			if got := count(v, fmt.Sprintf("w%d-%d", node, i)); got != i {
				t.Fatalf("write %d of node %d reads %d", i, node, got)
			}
		}
	}

	poll.Until(t, "the same state on all", func() bool {
		return c.Node(late).Store().AppliedIndex() == c.Node(0).Store().AppliedIndex()
	})
	a := statetest.Digest(t, c.Node(0).Store())
	b := statetest.Digest(t, c.Node(late).Store())
	if a != b {
		t.Errorf("fingerprints %s and %s", a, b)
	}
}

// newestSnapshot returns the index of a node's latest snapshot, or 0.
func newestSnapshot(t *testing.T, data string) (index uint64) {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(data, "raft", "snapshots", "*-*-*"))
	if err != nil {
		t.Fatal(err)
	}

	for _, d := range dirs {
		var term, i, ms uint64
		if _, err := fmt.Sscanf(filepath.Base(d), "%d-%d-%d", &term, &i, &ms); err == nil && filepath.Ext(d) == "" {
			index = max(index, i)
		}
	}

	return index
}

// A node joins with the name of a dead member, and replaces it. When the old node starts again, it must
// neither replace its successor nor disturb the others.
func TestMemberReplacedUnderSameName(t *testing.T) {
	t.Parallel()
	const replaced = 1

	// The others do not call an election of their own because the machine is busy.
	patient := cluster.Timing{Heartbeat: 6 * time.Second, LeaderLease: 5 * time.Second, Reconcile: 500 * time.Millisecond}
	c := clustertest.New(t, 3, clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.GossipAddr = "127.0.0.1:0"
		if i != replaced {
			cfg.Timing = patient
		}
	}))

	name := c.Node(replaced).Name()
	if c.LeaderIndex() == replaced {
		if err := c.Leader().TransferLeadership(t.Context(), c.Node(0).Name()); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "another leader", func() bool { return c.LeaderIndex() != replaced })
	}

	c.Kill(replaced)
	leader := c.Leader()
	if err := leader.Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	token, err := leader.CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	dir := filepath.Join(t.TempDir(), "data")
	cfg := cluster.Config{
		Name:       name,
		DataDir:    dir,
		GossipAddr: "127.0.0.1:0",
		Bootstrap:  cluster.Bootstrap{Token: token},
		Timing:     patient,
	}

	next, err := open(t, cfg)
	if err != nil {
		t.Fatal(err)
	}

	c.WaitVoters(3)
	v, err := next.View(t.Context())
	if err != nil || count(v, "x") != 1 {
		t.Fatalf("the successor reads %v", err)
	}

	term := leader.Store().Term()
	c.Restart(replaced) // the old node
	for i := range 60 { // long enough for several elections
		if err := leader.Update(t.Context(), put("x", i)); err != nil {
			t.Fatal(err)
		}

		sleep(t, 100*time.Millisecond)
	}

	// They must not apply the removal of the old node to themselves.
	for i, n := range []*cluster.Node{c.Node(0), c.Node(2), next} {
		if n.Err() != nil {
			t.Errorf("one that belongs has ended (%d): %v", i, n.Err())
		}
	}

	for _, m := range leader.Members() {
		if m.Name == name && m.ClusterAddr != next.ClusterAddr() {
			t.Errorf("the one that was removed has taken its successor's place: %+v", m)
		}
	}

	if v, err = next.View(t.Context()); err != nil || count(v, "x") != 59 {
		t.Errorf("the successor reads %d, %v", count(v, "x"), err)
	}

	if got := count(c.Node(replaced).Local(), "x"); got != 0 {
		t.Errorf("the removed one is sent what is new: %d", got)
	}

	if now := leader.Store().Term(); now != term || !leader.IsLeader() {
		t.Errorf("the removed one has cost the leader its place: term %d, was %d", now, term)
	}
}
