package cluster_test

import (
	"bytes"
	"crypto/tls"
	"net"
	"os"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/internal/poll"
)

// busPin waits until a new cluster has the authority that agents pin, and returns its fingerprint.
func busPin(t *testing.T, n *cluster.Node) (pin string) {
	t.Helper()
	poll.Until(t, "the authority of the bus", func() bool {
		pin = cluster.BusFingerprint(n.Local())
		return pin != ""
	})

	return pin
}

// exportedKeys returns the cluster keys of a cluster's leader, once its snapshots contain its identity.
func exportedKeys(t *testing.T, c *clustertest.Cluster) *seal.Keyring {
	t.Helper()
	busPin(t, c.Leader())
	text, err := os.ReadFile(cluster.ClusterKeyPath(c.DataDir(c.LeaderIndex())))
	if err != nil {
		t.Fatal(err)
	}

	keys, err := seal.ParseKeyring(text)
	if err != nil {
		t.Fatal(err)
	}

	return keys
}

// shake performs a handshake between a server and a client.
func shake(server, client *tls.Config) error {
	ln, err := tls.Listen("tcp", "127.0.0.1:0", server)
	if err != nil {
		return err
	}

	defer func() { _ = ln.Close() }()

	go func() {
		if c, err := ln.Accept(); err == nil {
			_ = c.(*tls.Conn).Handshake()
			_ = c.Close()
		}
	}()

	c, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		return err
	}

	defer func() { _ = c.Close() }()
	return tls.Client(c, client).Handshake()
}

// dialBus verifies a node's bus as an agent does.
func dialBus(n *cluster.Node, pin string) error {
	return shake(n.BusTLS(), (&bus.Pin{Digest: pin}).Config())
}

func TestRestoreBringsBackIDAndAuthorityOfBus(t *testing.T) {
	t.Parallel()
	lost := clustertest.New(t, 1)
	c := clustertest.New(t, 2)
	keys := exportedKeys(t, lost)
	pin := busPin(t, lost.Node(0))
	var snapshot bytes.Buffer
	if _, err := lost.Node(0).SaveSnapshot(t.Context(), &snapshot); err != nil {
		t.Fatal(err)
	}

	running := c.Node(1).BusTLS()
	nodes := c.Node(1).Fingerprint()
	if err := shake(running, pki.PinnedTLS(busPin(t, c.Node(1)), pki.BusName)); err != nil ||
		dialBus(c.Node(1), pin) == nil {
		t.Fatalf("before the restore the bus must have its own authority: %v", err)
	}

	if err := c.Node(0).RestoreSealed(t.Context(), &snapshot, keys); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "a running bus to follow", func() bool { return shake(running, pki.PinnedTLS(pin, pki.BusName)) == nil })
	c.Add()
	c.Kill(0)
	c.Restart(0)
	for _, n := range c.Nodes() {
		poll.Until(t, "the bus of "+n.Name(), func() bool { return dialBus(n, pin) == nil })
		if n.ClusterID() != lost.Node(0).ClusterID() || n.Fingerprint() != nodes || nodes == pin {
			t.Errorf("%s has the id %s and the nodes' authority %s", n.Name(), n.ClusterID(), n.Fingerprint())
		}
	}
}
