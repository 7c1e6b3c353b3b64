package cluster_test

import (
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/internal/poll"
)

// Time passes until the first certificates have expired, while the nodes run.
func TestCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	c := clustertest.New(t, 3, clustertest.LongAttempts(), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.CertLife = time.Hour
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}))

	expiries := func() map[string]time.Time {
		s, err := c.Leader().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		out := map[string]time.Time{}
		for _, m := range s.Members {
			out[m.Name] = m.CertExpires
		}

		return out
	}

	old := expiries()
	for name, at := range old {
		if left := time.Until(at); left > time.Hour || left < 50*time.Minute {
			t.Errorf("%s has a certificate for %s, expected an hour", name, left)
		}
	}

	instance := c.Node(1).Members()[1].Instance
	pass := func(d time.Duration) {
		ahead.Add(int64(d))
		if err := c.Leader().Update(t.Context(), put("x", int(ahead.Load()))); err != nil { // carries the leader's time
			t.Fatal(err)
		}
	}

	pass(45 * time.Minute)
	poll.Until(t, "new certificates on all", func() bool {
		now := expiries()
		for name, at := range old {
			if now[name].Sub(at) < 30*time.Minute {
				return false
			}
		}

		return true
	})

	pass(30 * time.Minute) // the first certificates have expired
	for i := range 3 {
		c.Kill(i)
		c.Restart(i)
		c.WaitVoters(3)
		if err := c.Node(i).Update(t.Context(), put("y", i)); err != nil {
			t.Errorf("%s, with what it has on disk: %v", c.Node(i).Name(), err)
		}
	}

	if now := c.Node(1).Members()[1].Instance; now != instance {
		t.Errorf("the instance was %s, it is %s", instance, now)
	}
}

// clocks returns an option that sets the clock of each node ahead, and the offsets.
func clocks(n int) (clustertest.Option, []atomic.Int64) {
	ahead := make([]atomic.Int64, n)
	return clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead[i].Load())) }
	}), ahead
}

// certificateLeft returns for how long the certificate on a node's disk is valid by the right clock.
func certificateLeft(t *testing.T, c *clustertest.Cluster, i int) time.Duration {
	t.Helper()
	id, err := pki.Load(cluster.KeyDir(c.DataDir(i), nil))
	if err != nil {
		t.Fatal(err)
	}

	if leaf := id.Certificate().Leaf; time.Now().Before(leaf.NotBefore) {
		t.Fatalf("the certificate of node %d is not valid before %s", i, leaf.NotBefore)
	}

	return time.Until(id.Expires())
}

func TestAgentsAndNodesConnectAfterStartWithClockAhead(t *testing.T) {
	t.Parallel()
	option, ahead := clocks(2)
	c := clustertest.New(t, 1, option)
	pin := busPin(t, c.Node(0))
	c.Kill(0)
	ahead[0].Store(int64(400 * day))
	c.Restart(0)
	poll.Until(t, "a renewal by the wrong clock", func() bool { return certificateLeft(t, c, 0) > 700*day })
	poll.Until(t, "the bus while the clock is wrong", func() bool { return dialBus(c.Node(0), pin) == nil })
	c.Kill(0)
	ahead[0].Store(0)
	c.Restart(0)
	poll.Until(t, "the bus", func() bool { return dialBus(c.Node(0), pin) == nil })
	poll.Until(t, "a certificate for one year", func() bool {
		return certificateLeft(t, c, 0).Round(day) == pki.DefaultLife
	})
	c.Add()
}

func TestOneWrongClockChangesNoCertificate(t *testing.T) {
	t.Parallel()
	option, ahead := clocks(3)
	c := clustertest.New(t, 3, option, clustertest.LongAttempts())
	for _, offset := range []time.Duration{300 * day, -400 * day} {
		ahead[2].Store(int64(offset))
		for i := range 3 {
			if err := c.Node(i).RenewCertificate(t.Context()); err != nil {
				t.Fatal(err)
			}

			if left := certificateLeft(t, c, i); left.Round(day) != pki.DefaultLife {
				t.Errorf("with a clock that is off by %s, node %d has a certificate for %s", offset, i, left)
			}
		}
	}

	c.Kill(0)
	c.Kill(1)
	if err := c.Node(2).RenewCertificate(t.Context()); err != nil ||
		certificateLeft(t, c, 2).Round(day) != pki.DefaultLife {
		t.Errorf("alone, the node whose clock is behind has a certificate for %s: %v", certificateLeft(t, c, 2), err)
	}
}

func TestNodesElectLeaderAfterAllCertificatesExpired(t *testing.T) {
	t.Parallel()
	option, ahead := clocks(3)
	c := clustertest.New(t, 3, option)
	for i := range 3 {
		c.Kill(i)
		ahead[i].Store(int64(400 * day))
	}

	for i := range 3 {
		c.Restart(i)
	}

	c.WaitVoters(3)
	for i, n := range c.Nodes() {
		if err := n.Update(t.Context(), put("x", i)); err != nil ||
			(len(n.Warnings()) > 0 && strings.Contains(n.Warnings()[0], "certificate")) {
			t.Errorf("%s: %v, %q", n.Name(), err, n.Warnings())
		}
	}
}

// testClient connects to the cluster port with an identity.
type testClient struct {
	t   *testing.T
	mux *transport.Mux
}

func newTestClient(t *testing.T, id *pki.Identity) testClient {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	m := transport.New(ln, pki.NewHolder(id, nil), transport.Options{})
	t.Cleanup(func() { _ = m.Close() })
	return testClient{t, m}
}

func (v testClient) dial(n *cluster.Node, k transport.Kind) net.Conn {
	v.t.Helper()
	c, err := v.mux.Dial(v.t.Context(), n.ClusterAddr(), k)
	if err != nil {
		v.t.Fatal(err)
	}

	v.t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(clustertest.Timeout))
	return c
}

// isRefused reports whether a connection was closed without a response.
func (v testClient) isRefused(n *cluster.Node, k transport.Kind) bool {
	v.t.Helper()
	one := make([]byte, 1)
	got, err := v.dial(n, k).Read(one)
	return got == 0 && err != nil && !errors.Is(err, net.ErrClosed) && !isTimeout(err)
}

func isTimeout(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}

// call sends a request and reports whether it was answered.
func (v testClient) call(n *cluster.Node, op byte) bool {
	v.t.Helper()
	c := v.dial(n, transport.Forward)
	if _, err := c.Write(cluster.Request(op)); err != nil {
		return false
	}

	return cluster.ReadOK(c)
}

// A certificate of the authority alone only allows joining.
func TestOnlyMembersAreServed(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.LongAttempts())
	removed := c.FollowerIndex()
	folder := func(i int) pki.Dir { return cluster.KeyDir(c.DataDir(i), nil) }
	load := func(i int) *pki.Identity {
		id, err := pki.Load(folder(i))
		if err != nil {
			t.Fatal(err)
		}

		return id
	}

	leader := c.Leader()
	member := newTestClient(t, load(removed))
	for _, op := range []byte{'i', 'h'} {
		if op != 'h' && !member.call(leader, op) {
			t.Fatalf("a member gets no response to %q", op)
		}
	}

	long := member.dial(leader, transport.Hub)
	s, err := leader.HubListener().Accept()
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = s.Close() }()

	if err := leader.Remove(t.Context(), c.Node(removed).Name(), false); err != nil {
		t.Fatal(err)
	}

	select { // the removed node notices it and stops
	case <-c.Node(removed).Done():
	case <-time.After(clustertest.Timeout):
		t.Fatal("the removed node continues")
	}

	if err := c.Node(removed).Err(); !errors.Is(err, cluster.ErrRemoved) || c.Node(removed).Ready() == nil {
		t.Errorf("it ended with %v, ready %v", err, c.Node(removed).Ready())
	}

	if n, err := long.Read(make([]byte, 1)); n > 0 || err == nil || isTimeout(err) {
		t.Errorf("the old connection is still open: %v", err)
	}

	ca, err := pki.LoadAuthorities(folder(0), load(0))
	if err != nil {
		t.Fatal(err)
	}

	unknown, err := ca[0].Issue(pki.Subject{Name: "mallory", Instance: "x"}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	namesake, err := ca[0].Issue(pki.Subject{Name: leader.Name(), Instance: "x"}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	follower := c.Node(removed)
	for _, n := range c.Nodes() {
		if n != leader && n.Err() == nil {
			follower = n
		}
	}

	poll.Until(t, "the follower to know of it", func() bool { return len(follower.Members()) == 2 })
	for name, id := range map[string]*pki.Identity{
		"the former member":    load(removed),
		"a node without a row": unknown,
		"a namesake":           namesake,
	} {
		v := newTestClient(t, id)
		for _, n := range []*cluster.Node{leader, follower} {
			if name == "a namesake" && n == follower {
				continue // a lagging node might take it for the leader
			}

			for _, k := range []transport.Kind{transport.Raft, transport.Hub} {
				if !v.isRefused(n, k) {
					t.Errorf("%s may connect to %s as %q", name, n.Name(), string(rune(k)))
				}
			}

			for _, op := range []byte("cqtihxm") {
				if v.call(n, op) {
					t.Errorf("%s gets a response to %q from %s", name, string(rune(op)), n.Name())
				}
			}
		}
	}

	// After a restart from its directory it is refused and stops again.
	c.Kill(removed)
	c.Restart(removed)
	select {
	case <-c.Node(removed).Done():
	case <-time.After(clustertest.Timeout):
		t.Fatal("the removed node continues after a restart")
	}

	if err := c.Node(removed).Err(); !errors.Is(err, cluster.ErrRemoved) {
		t.Errorf("it ended with %v", err)
	}
}
