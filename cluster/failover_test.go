package cluster_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// The other nodes have election timeouts of an hour, so only the end of the leader's process makes them elect.
func TestElectionBeginsEarlyWhenLeaderProcessEnds(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		if i > 0 {
			cfg.Timing.Heartbeat = time.Hour
			cfg.Timing.LeaderLease = time.Hour
		}
	}))

	if l := c.LeaderIndex(); l != 0 {
		t.Fatalf("node %d leads: this test must be adapted", l)
	}

	if err := c.Node(0).Update(t.Context(), put("x", 1)); err != nil { // the logs may end differently after it
		t.Fatal(err)
	}

	term := c.Node(0).Store().Term()
	c.Kill(0)
	poll.Until(t, "another term", func() bool {
		return c.Node(1).Store().Term() > term || c.Node(2).Store().Term() > term
	})
}

func TestStatusCountsElectionsOfAllLeaders(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for range 4 {
		old := c.LeaderIndex()
		if err := c.Node(old).TransferLeadership(t.Context(), ""); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "the next leader", func() bool { return c.LeaderIndex() != old })
	}

	c.Kill(c.LeaderIndex())
	poll.Until(t, "5 elections in the status of each node", func() bool {
		for _, n := range c.Nodes() {
			if s, err := n.Status(t.Context()); err != nil || s.Elections < 5 {
				return false
			}
		}

		return true
	})
}
