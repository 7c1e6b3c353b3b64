package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// A follower applies a write and shows it before the leader's state machine does. A later read on the leader
// must wait for that write.
func TestReadsAreMonotonicAcrossNodes(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	leader := c.Leader()
	follower := c.Node(c.FollowerIndex())
	release := cluster.PauseApply(leader)
	written := make(chan error, 1)
	go func() { written <- follower.Update(t.Context(), increment("x")) }()
	poll.Until(t, "the write at the follower", func() bool { return count(follower.Local(), "x") == 1 })
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()

	if v, err := leader.View(ctx); err == nil && count(v, "x") != 1 {
		t.Error("a follower has shown the write, and a later read at the leader does not")
	}

	release()
	if err := <-written; err != nil {
		t.Fatal(err)
	}

	if v, err := leader.View(t.Context()); err != nil || count(v, "x") != 1 {
		t.Error("after the state machine continued:", err)
	}
}
