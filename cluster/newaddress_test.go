//go:build !race

// raft 1.7.3 reads a peer's id without the lock under which it replaces the peer by one with the same id and a
// new address. That is harmless, but the race detector would fail all tests that run at the same time.

package cluster_test

import (
	"net"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

func TestNodeMovesToNewAddressWithGossip(t *testing.T) {
	t.Parallel()
	testNodeMovesToNewAddress(t, "127.0.0.1:0")
}

func TestNodeMovesToNewAddressWithoutGossip(t *testing.T) {
	t.Parallel()
	testNodeMovesToNewAddress(t, "")
}

func testNodeMovesToNewAddress(t *testing.T, gossipAddr string) {
	t.Helper()
	cfgs := []cluster.Config{{Name: "alfa"}, {Name: "bravo"}, {Name: "carol"}}
	nodes := make([]*cluster.Node, 3)
	for i := range cfgs {
		cfgs[i].DataDir = t.TempDir()
		cfgs[i].GossipAddr = gossipAddr
		cfgs[i].APIAddr = "api." + cfgs[i].Name + ":8000"
		cfgs[i].Timing.Reconcile = 200 * time.Millisecond
		if i > 0 {
			token, err := nodes[0].CreateJoinToken(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}

			cfgs[i].Bootstrap.Token = token
		}

		var err error
		if nodes[i], err = open(t, cfgs[i]); err != nil {
			t.Fatal(err)
		}

		waitForVoters(t, nodes[0], i+1)
	}

	if err := nodes[1].Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}

	if ln, err := net.Listen("tcp", nodes[1].ClusterAddr()); err == nil { // otherwise another process uses it already
		defer func() { _ = ln.Close() }()
	}

	moved, err := open(t, cfgs[1]) // on a new port
	if err != nil {
		t.Fatal(err)
	}

	if moved.ClusterAddr() == nodes[1].ClusterAddr() {
		t.Fatal("it is on the same port again: this proves nothing")
	}

	poll.Until(t, "the new address", func() bool {
		s, err := nodes[2].Status(t.Context())
		return err == nil && len(s.Members) == 3 && s.Members[1].ClusterAddr == moved.ClusterAddr() && s.Members[1].Alive
	})

	if err := moved.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	if m := moved.Members(); m[2].APIAddr != "api.carol:8000" {
		t.Errorf("members %+v", m)
	}
}

// All nodes get new addresses while none runs, and only know the new address of one node.
func TestMembersFindEachOtherWhenAllAddressesChange(t *testing.T) {
	t.Parallel()
	var join []string
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Bootstrap.Join = join }))
	if err := c.Leader().Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	for i := range 3 {
		c.Kill(i)
	}

	for i := range 3 {
		c.RestartElsewhere(i)
		join = []string{c.Node(0).ClusterAddr()}
	}

	c.WaitVoters(3)
	for i := range 3 {
		if v, err := c.Node(i).View(t.Context()); err != nil || count(v, "x") != 1 {
			t.Errorf("node %d reads %v", i, err)
		}
	}

	poll.Until(t, "the new addresses", func() bool {
		for i, m := range c.Leader().Members() {
			if m.ClusterAddr != c.Node(i).ClusterAddr() {
				return false
			}
		}

		return true
	})
}
