//go:build load

package cluster_test

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/internal/poll"
)

// The leader of a restore dies when only one of four followers has the restored state, and the others continue
// without it. That follower must never serve the state; it must stop and say what to do. After it was rebuilt,
// it serves what the others have.
func TestRestoreThatReachedOneFollower(t *testing.T) {
	t.Parallel()
	for _, further := range []bool{false, true} {
		name := "of this log"
		if further { // then all new entries have lower indexes than the restored state
			name = "of a longer log"
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel() // mostly waiting, since elections take three seconds
			testRestoreThatReachedOneFollower(t, further)
		})
	}
}

// backupOf returns a snapshot that takes a moment to send.
func backupOf(t *testing.T, n *cluster.Node, entries int) []byte {
	t.Helper()
	for i := range entries {
		raw := make([]byte, 45<<10)
		_, _ = rand.Read(raw)
		if err := n.Update(t.Context(), put(hex.EncodeToString(raw), i)); err != nil {
			t.Fatal(err)
		}
	}

	for i := range 10 * entries {
		if err := n.Update(t.Context(), put("x", i)); err != nil {
			t.Fatal(err)
		}
	}

	return saveSnapshot(t, n)
}

// restoreToOneFollower creates a cluster of five and kills its leader during a restore that has reached one
// follower, which is then isolated. It returns false if the restore reached none or more.
func restoreToOneFollower(t *testing.T, further bool) (c *clustertest.Cluster, lone int, epoch uint64, ok bool) {
	// A leader without contact continues long enough to send the state to one follower.
	c = clustertest.New(t, 5, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.Heartbeat = 3 * time.Second
		cfg.Timing.LeaderLease = 3 * time.Second
	}))

	var backup []byte
	var keys *seal.Keyring
	if further {
		other := clustertest.New(t, 1)
		backup = backupOf(t, other.Node(0), 100)
		keys = exportedKeys(t, other)
		other.Kill(0)
	} else {
		backup = backupOf(t, c.Leader(), 100)
	}

	if err := c.Leader().Update(t.Context(), put("x", 100)); err != nil {
		t.Fatal(err)
	}

	waitForSameState(t, c)
	leader := c.LeaderIndex()
	n := c.Node(leader)
	lone = (leader + 1) % 5
	epoch = n.Store().Epoch()
	done := make(chan error, 1)
	go func() { done <- n.RestoreSealed(t.Context(), bytes.NewReader(backup), keys) }()
	poll.Until(t, "the restored state at the leader", func() bool { return n.Store().Epoch() > epoch || len(done) > 0 })
	for i := range 5 {
		if i != leader && i != lone {
			c.Cut(leader, i)
			c.Cut(lone, i)
		}
	}

	poll.Until(t, "the restored state at one follower", func() bool {
		return c.Node(lone).Store().Epoch() > epoch || len(done) > 0 || n.Err() != nil
	})
	c.Kill(leader)
	took := 0
	for _, n := range c.Nodes() {
		if n.Store().Epoch() > epoch {
			took++
		}
	}

	return c, lone, epoch, took == 1 && c.Node(lone).Store().Epoch() > epoch
}

func testRestoreThatReachedOneFollower(t *testing.T, further bool) {
	var c *clustertest.Cluster
	var lone int
	var epoch uint64
	for try, ok := 0, false; !ok; try++ {
		if try == 4 {
			t.Fatal("no restore reached exactly one follower")
		}

		if c, lone, epoch, ok = restoreToOneFollower(t, further); !ok {
			t.Logf("try %d: the restore went another way", try)
			for i := range 5 {
				if c.Node(i) != nil {
					c.Kill(i)
				}
			}
		}
	}

	theirs := -1
	poll.Until(t, "another leader", func() bool {
		for i := range 5 {
			if n := c.Node(i); n != nil && i != lone && n.IsLeader() {
				theirs = i
			}
		}

		return theirs >= 0
	})

	for range 5 {
		if err := c.Node(theirs).Update(t.Context(), increment("x")); err != nil {
			t.Fatal(err)
		}
	}

	served := func(n *cluster.Node) {
		if v, err := viewWithTimeout(t, n); err == nil && (v.Epoch() != epoch || count(v, "x") != 105) {
			t.Fatalf("it serves %d in epoch %d, while the others have 105 in %d", count(v, "x"), v.Epoch(), epoch)
		}
	}

	c.Heal()
	ended := func() bool {
		served(c.Node(lone))
		err := c.Node(lone).Err()
		return err != nil && strings.Contains(err.Error(), "never committed") &&
			strings.Contains(err.Error(), "let it join again")
	}

	poll.Until(t, "the node with the restored state to stop with a reason", ended)
	c.Kill(lone)
	c.Restart(lone)
	poll.Until(t, "it to stop again after a restart", ended)
	c.Kill(lone)

	name := fmt.Sprintf("node-%d", lone)
	if err := c.Node(theirs).Remove(t.Context(), name, false); err != nil {
		t.Fatal(err)
	}

	if err := cluster.Forget(c.DataDir(lone)); err != nil {
		t.Fatal(err)
	}

	token, err := c.Node(theirs).CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	again, err := open(t, cluster.Config{Name: name, DataDir: c.DataDir(lone), Bootstrap: cluster.Bootstrap{Token: token}})
	if err != nil {
		t.Fatal(err)
	}

	if v, err := again.View(t.Context()); err != nil || v.Epoch() != epoch || count(v, "x") != 105 {
		t.Errorf("the rebuilt node: %v", err)
	}
}
