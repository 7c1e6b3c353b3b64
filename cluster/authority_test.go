package cluster_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/internal/poll"
)

// stealDisk returns the identity and the authorities in a node's directory.
func stealDisk(t *testing.T, c *clustertest.Cluster, i int) (*pki.Identity, pki.Authorities) {
	t.Helper()
	dir := cluster.KeyDir(c.DataDir(i), nil)
	id, err := pki.Load(dir)
	if err != nil {
		t.Fatal(err)
	}

	cas, err := pki.LoadAuthorities(dir, id)
	if err != nil {
		t.Fatal(err)
	}

	return id, cas
}

// dialAs opens a connection for requests without verifying the node.
func dialAs(t *testing.T, id *pki.Identity, n *cluster.Node) net.Conn {
	t.Helper()
	conn, err := tls.Dial("tcp", n.ClusterAddr(), &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return id.Certificate(), nil },
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = conn.Close() })
	_, _ = conn.Write([]byte{byte(transport.Forward)}) // a refusal shows in the first read
	return conn
}

// getsResponse reports whether a request for the node's term gets any response.
func getsResponse(conn net.Conn) bool {
	_ = conn.SetDeadline(time.Now().Add(clustertest.Timeout))
	_, _ = conn.Write(cluster.Request('t'))
	n, _ := conn.Read(make([]byte, 64<<10))
	return n > 0
}

func rotateCA(t *testing.T, n *cluster.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	if err := n.KeyRotator().RotateCA(ctx); err != nil {
		t.Fatal(err)
	}
}

func caStatus(t *testing.T, n *cluster.Node) cluster.CAStatus {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	return s.CA
}

func TestCAIsRotatedUnderWritesAndItsOldKeyAdmitsNoNode(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	busPin(t, c.Node(1))
	member, stolen := stealDisk(t, c, 0)
	thief, err := stolen[0].Issue(pki.Subject{Name: member.Node, Instance: member.Instance}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	early := dialAs(t, thief, c.Node(1))
	if !getsResponse(early) {
		t.Fatal("the stolen key does not work before the rotation: this proves nothing")
	}

	token, err := c.Node(1).CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	created := c.Node(1).Stats().Keys

	writing, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()

	for _, n := range c.Nodes() {
		wg.Go(func() {
			writes := 0
			for ; writing.Err() == nil; writes++ {
				if err := n.Update(t.Context(), increment(n.Name())); err != nil {
					t.Errorf("a write on %s: %v", n.Name(), err)
					return
				}
			}

			if v, err := n.View(t.Context()); err != nil || count(v, n.Name()) != writes {
				t.Errorf("%s does not have exactly its %d writes: %v", n.Name(), writes, err)
			}
		})
	}

	rotateCA(t, c.Node(1))
	stop()
	wg.Wait()

	if getsResponse(early) {
		t.Error("a connection with the old key is still open")
	}

	for _, kind := range []string{"cluster", "gossip", "node_ca", "bus_ca"} {
		if now := c.Node(1).Stats().Keys[kind]; created[kind].IsZero() || !now.After(created[kind]) {
			t.Errorf("the key %s was created at %s, and after the rotation at %s", kind, created[kind], now)
		}
	}

	if _, err := open(t, cluster.Config{
		Name:      "late",
		DataDir:   t.TempDir(),
		Bootstrap: cluster.Bootstrap{Token: token},
	}); !errors.Is(err, pki.ErrOtherCluster) {
		t.Errorf("joining with a token from before: %v", err)
	}

	if tokens, err := c.Node(1).JoinTokens(t.Context()); err != nil || tokens[0].Revoked.IsZero() {
		t.Errorf("the token from before is not revoked: %+v, %v", tokens, err)
	}

	c.Kill(2)
	c.Restart(2) // its log has the row of the old authority
	c.Add()
	for i, n := range c.Nodes() {
		if _, cas := stealDisk(t, c, i); len(cas) != 1 || cas[0].Fingerprint() == member.Fingerprint() ||
			getsResponse(dialAs(t, thief, n)) {
			t.Errorf("%s still has or accepts the old authority: %v", n.Name(), cas.Fingerprints())
		}
	}
}

// startRotationWithout starts a rotation while a member is down.
func startRotationWithout(t *testing.T, c *clustertest.Cluster, down int) {
	t.Helper()
	busPin(t, c.Leader())
	name := c.Node(down).Name()
	c.Kill(down)
	poll.Until(t, "an error that names the member", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()

		err := c.Leader().KeyRotator().RotateCA(ctx)
		if err == nil {
			t.Fatal("the rotation has ended without a member")
		}

		return strings.Contains(err.Error(), name)
	})

	poll.Until(t, "the status to name only that member", func() bool {
		return slices.Equal(caStatus(t, c.Leader()).Waiting, []string{name})
	})
}

func waitForNewCA(t *testing.T, c *clustertest.Cluster, old string) {
	t.Helper()
	for _, n := range c.Nodes() {
		poll.Until(t, "the end of the rotation on "+n.Name(), func() bool {
			s := caStatus(t, n)
			return s.Phase == "" && s.Nodes != old && s.Nodes == n.Fingerprint()
		})
	}
}

func TestRotationOfCAWaitsForMemberAndContinuesAfterLeaderDies(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	old := c.Node(0).Fingerprint()
	down := c.FollowerIndex()
	startRotationWithout(t, c, down)
	c.Start() // joins in the middle
	leader := c.LeaderIndex()
	c.Kill(leader)
	c.Restart(down)
	c.Restart(leader)
	waitForNewCA(t, c, old)
	c.WaitVoters(4)
}

func TestNodeThatWasRemovedDuringRotationOfCASaysWhatToDo(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	old := c.Node(0).Fingerprint()
	down := c.FollowerIndex()
	startRotationWithout(t, c, down)
	name := fmt.Sprint("node-", down)
	poll.Until(t, "the removal", func() bool {
		_ = c.Leader().Remove(t.Context(), name, false) // the members show the outcome
		return len(c.Leader().Members()) == 2
	})

	waitForNewCA(t, c, old)
	c.Restart(down)
	poll.Until(t, "the advice", func() bool {
		return strings.Contains(fmt.Sprint(c.Node(down).Ready()), "replaced its CA without this node")
	})
}

func TestEveryPinOfTheBusWorksAfterRestoreOfSnapshotFromBeforeRotation(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	other := clustertest.New(t, 1)
	n := c.Node(0)
	pins := []string{busPin(t, n)}
	before := saveSnapshot(t, n)
	for range 2 {
		rotateCA(t, n)
		pins = append(pins, busPin(t, n))
	}

	after := saveSnapshot(t, n)
	nodes := n.Fingerprint()
	check := func(when string, n *cluster.Node, current string) {
		t.Helper()
		poll.Until(t, "the authority "+when, func() bool { return cluster.BusFingerprint(n.Local()) == current })
		for i, pin := range pins {
			if err := dialBus(n, pin); err != nil {
				t.Errorf("%s, pin %d: %v", when, i, err)
			}
		}
	}

	check("after the rotations", n, pins[2])

	if err := n.RestoreSealed(t.Context(), bytes.NewReader(before), nil); err != nil {
		t.Fatal(err)
	}

	check("after a restore into the same cluster", n, pins[2])
	if replaced := cluster.BusCA(n.Local()).Replaced; !slices.Contains(replaced, pins[0]) ||
		!slices.Contains(replaced, pins[1]) || n.Fingerprint() != nodes {
		t.Errorf("the restore has undone a rotation: %v", replaced)
	}

	keys := exportedKeys(t, c)
	busPin(t, other.Node(0))
	for pin, snapshot := range map[string][]byte{pins[0]: before, pins[2]: after} {
		n := other.Node(0)
		if err := errors.Join(n.RestoreSealed(t.Context(), bytes.NewReader(snapshot), keys),
			n.RememberBusAuthorities(t.Context(), keys)); err != nil {
			t.Fatal(err)
		}

		check("after a restore into another cluster", n, pin)
		if slices.Contains(cluster.BusCA(n.Local()).Replaced, pins[2]) {
			t.Error("agents would return from the newest authority to an earlier one")
		}
	}
}
