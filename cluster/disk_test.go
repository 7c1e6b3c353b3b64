package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// space is the free disk space of each node.
type space [3]atomic.Int64

func (s *space) option(edit func(*cluster.Timing)) clustertest.Option {
	for i := range s {
		s[i].Store(10 << 30)
	}

	return clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Disk.Space = func(string) (int64, int64, error) { return s[i].Load(), 20 << 30, nil }
		cfg.Timing.DiskCheck = 20 * time.Millisecond
		if edit != nil {
			edit(&cfg.Timing)
		}
	})
}

// keepWriting writes on every node. acked returns the number of acknowledged writes; stop ends the writing and
// checks that every node has them.
func keepWriting(t *testing.T, c *clustertest.Cluster) (acked func() int64, stop func()) {
	t.Helper()
	var counts [3]atomic.Int64
	var wg sync.WaitGroup
	end := make(chan struct{})
	for i := range counts {
		wg.Go(func() { writeUntil(t, c, i, &counts[i], end) })
	}

	acked = func() int64 { return counts[0].Load() + counts[1].Load() + counts[2].Load() }
	poll.Until(t, "writes", func() bool { return acked() > 30 })

	// The checks stay outside, because OnceFunc turns t.Fatal into a panic that ends all other tests.
	endWrites := sync.OnceFunc(func() { close(end) })
	return acked, func() {
		endWrites()
		wg.Wait()
		for node := range 3 {
			// A node rightly refuses reads until its last delayed write has ended.
			var v *state.View
			poll.Until(t, fmt.Sprint("a read on node ", node), func() bool {
				var err error
				v, err = c.Node(node).View(t.Context())
				return err == nil
			})

			for i := range counts {
				for k := range int(counts[i].Load()) {
					if got := count(v, fmt.Sprintf("w%d-%d", i, k)); got != k {
						t.Fatalf("acknowledged write %d of node %d reads %d on node %d", k, i, got, node)
					}
				}
			}
		}
	}
}

func TestLeaderHandsOverWhenDiskIsNearlyFull(t *testing.T) {
	t.Parallel()
	var free space
	c := clustertest.New(t, 3, free.option(nil))
	acked, stop := keepWriting(t, c)
	l := c.LeaderIndex()
	free[l].Store(60 << 20)
	poll.Until(t, "another leader", func() bool { return c.LeaderIndex() != l && !c.Node(l).IsLeader() })
	err := c.Node(l).Ready()
	if model.CodeOf(err) != model.Unavailable ||
		!strings.Contains(err.Error(), "nearly full: 61440 KiB of 20480 MiB are free") {
		t.Errorf("the node with the full disk says of itself: %v", err)
	}

	// A change of the leader ends requests to the old one.
	poll.Until(t, "the status to show the full disk of that node only", func() bool {
		s, err := c.Leader().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		for i, m := range s.Members {
			if strings.Contains(m.Error, "nearly full") != (i == l) {
				return false
			}
		}

		return true
	})

	before := acked()
	poll.Until(t, "writes on all nodes afterwards", func() bool { return acked() > before+30 })
	free[l].Store(1 << 30)
	poll.Until(t, "the node to be ready again", func() bool { return c.Node(l).Ready() == nil })
	stop()
}

func TestLeaderStaysWhenEveryDiskIsNearlyFull(t *testing.T) {
	t.Parallel()
	var free space
	c := clustertest.New(t, 3, free.option(nil))
	l := c.LeaderIndex()
	for i := range free { // the leader last, so that no better node is left
		at := (l + 1 + i) % 3
		free[at].Store(1 << 20)
		poll.Until(t, "a full disk", func() bool { return c.Node(at).Ready() != nil })
	}

	for range 20 {
		if err := c.Node((l+1)%3).Update(t.Context(), increment("x")); err != nil {
			t.Fatal(err)
		}
	}

	if got := c.LeaderIndex(); got != l {
		t.Errorf("leadership went from node %d to node %d, whose disk is no better", l, got)
	}
}

// Writes to the leader's log never end. The others elect a new leader, and the node follows once its disk works
// again.
func TestLeaderChangesWhenDiskIsStuck(t *testing.T) {
	t.Parallel()
	stores(t, func(t *testing.T, store string) {
		var free space
		c := clustertest.New(t, 3, clustertest.WithStore(store), free.option(func(tm *cluster.Timing) {
			tm.SlowWrite = 400 * time.Millisecond
		}))
		acked, stop := keepWriting(t, c)
		l := c.LeaderIndex()
		release := c.HoldDisk(l)
		other := -1
		poll.Until(t, "a leader with a disk", func() bool {
			for i, n := range c.Nodes() {
				if i != l && n.IsLeader() {
					other = i
				}
			}

			return other >= 0
		})

		if err := c.Node(l).Ready(); err == nil || !strings.Contains(err.Error(), "has been running") {
			t.Errorf("the node whose disk is stuck says of itself: %v", err)
		}

		before := acked()
		poll.Until(t, "writes on the others", func() bool { return acked() > before+30 })
		release()
		poll.Until(t, "the node to follow", func() bool { return !c.Node(l).IsLeader() && c.Node(l).Ready() == nil })
		stop()
	})
}

func TestLeaderChangesWhenDiskIsSlow(t *testing.T) {
	t.Parallel()
	var free space
	c := clustertest.New(t, 3, free.option(func(tm *cluster.Timing) { tm.SlowWrite = 250 * time.Millisecond }))
	acked, stop := keepWriting(t, c)
	l := c.LeaderIndex()
	c.SlowDisk(l, 300*time.Millisecond)
	poll.Until(t, "another leader", func() bool {
		for i, n := range c.Nodes() {
			if i != l && n.IsLeader() {
				return true
			}
		}

		return false
	})

	before := acked()
	poll.Until(t, "writes afterwards", func() bool { return acked() > before+30 })
	c.SlowDisk(l, 0)
	stop()
}

func TestLeaderStaysAfterOneSlowWrite(t *testing.T) {
	t.Parallel()
	const diskCheck = 50 * time.Millisecond
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.SlowWrite = 250 * time.Millisecond
		cfg.Timing.DiskCheck = diskCheck
	}))

	l := c.LeaderIndex()
	term := c.Node(l).Store().Term()
	c.SlowDisk(l, 300*time.Millisecond)
	must(t, c.Node(l).Update(t.Context(), increment("x")))
	c.SlowDisk(l, 0)
	for start := time.Now(); time.Since(start) < 10*diskCheck; {
		must(t, c.Node(l).Update(t.Context(), increment("x")))
	}

	if c.Leader().Store().Term() != term {
		t.Error("one slow write caused an election")
	}
}

// The leader's disk is neither stuck nor saturated.
func TestLeaderChangesOnlyWhenItsDiskIsSlowerThanTheOthers(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.SlowWrite = time.Hour
	}))

	l := c.LeaderIndex()
	term := c.Node(l).Store().Term()
	for i := range 3 {
		c.SlowDisk(i, 400*time.Millisecond)
	}

	for range 7 {
		must(t, c.Node(l).Update(t.Context(), increment("x")))
	}

	if c.Leader().Store().Term() != term {
		t.Fatal("equally slow disks caused an election")
	}

	c.SlowDisk((l+1)%3, 0)
	c.SlowDisk((l+2)%3, 0)
	start := time.Now()
	poll.Until(t, "another leader", func() bool {
		must(t, c.Node((l+1)%3).Update(t.Context(), increment("x")))
		return c.LeaderIndex() != l
	})

	t.Logf("the leader changed after %s", time.Since(start))
}

// No single write reaches Timing.SlowWrite, but a request on the follower would wait for several.
func TestFollowerWithSaturatedDiskDoesNotCount(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	_, stop := keepWriting(t, c)
	f := c.FollowerIndex()
	c.SlowDisk(f, 1500*time.Millisecond)
	waitUnhealthy(t, c, f, "disk is much slower")
	c.SlowDisk(f, 0)
	waitTolerance(t, c, 1)
	stop()
}
