package cluster_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

func TestNodeWithoutVoteIsReadyButNoVoter(t *testing.T) {
	t.Parallel()

	// No contact is recent enough, so the autopilot gives no vote.
	c := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Autopilot.LastContact = -1 }))
	i := c.Start()
	poll.Until(t, "the new node to serve", func() bool { return c.Node(i).Ready() == nil })
	if err := c.Node(i).CheckVoter(t.Context()); err == nil || !strings.Contains(err.Error(), "no vote") {
		t.Errorf("a node without a vote: %v", err)
	}

	if err := c.Node(0).CheckVoter(t.Context()); err != nil {
		t.Errorf("the voter: %v", err)
	}
}

func TestRestartedVoterCountsOnceItHasCaughtUp(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	i := c.FollowerIndex()
	poll.Until(t, "a voter", func() bool { return c.Node(i).CheckVoter(t.Context()) == nil })
	c.Kill(i)
	c.Isolate(i)
	c.Restart(i)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	if err := c.Node(i).CheckVoter(ctx); err == nil || !strings.Contains(err.Error(), "not caught up") {
		t.Errorf("before it has reached a leader: %v", err)
	}

	c.Heal()
	poll.Until(t, "the node to catch up", func() bool { return c.Node(i).CheckVoter(t.Context()) == nil })
}

func TestLeaderReachesNodeWhoseNameDoesNotResolve(t *testing.T) {
	t.Parallel()
	cfg := cluster.Config{Name: "alfa", DataDir: t.TempDir()}
	cfg.Transport.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		if strings.HasPrefix(addr, "localhost:") {
			return nil, errors.New("no such host")
		}

		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}

	alfa, err := open(t, cfg)
	if err != nil {
		t.Fatal(err)
	}

	cfg = cluster.Config{Name: "bravo", DataDir: t.TempDir(), ClusterAddr: freeAddr(t), GossipAddr: "127.0.0.1:0"}
	cfg.ClusterAdvertise = strings.Replace(cfg.ClusterAddr, "127.0.0.1", "localhost", 1)
	if cfg.Bootstrap.Token, err = alfa.CreateJoinToken(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}

	if _, err := open(t, cfg); err != nil {
		t.Fatal(err)
	}

	waitForVoters(t, alfa, 2)
}
