package cluster_test

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/internal/poll"
)

const joinSecret = "a secret of the installation"

// seeker is a node that is started with a join secret.
type seeker struct {
	secret atomic.Value
	node   atomic.Pointer[cluster.Node]
	mu     sync.Mutex
	log    strings.Builder
}

func (s *seeker) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(p)
}

// seek starts a node at addr in the background.
func seek(t *testing.T, name, addr, secret string, expect int, join ...string) *seeker {
	s := &seeker{}
	s.secret.Store(secret)
	cfg := cluster.Config{
		Name:        name,
		DataDir:     t.TempDir(),
		ClusterAddr: addr,
		Tables:      clustertest.Tables(),
		Log:         slog.New(slog.NewTextHandler(s, nil)),
		Autopilot:   cluster.Autopilot{Stabilization: 100 * time.Millisecond},
		Bootstrap: cluster.Bootstrap{
			Expect: expect,
			Join:   join,
			Secret: func() ([]byte, error) { return []byte(s.secret.Load().(string)), nil },
		},
	}

	var wg sync.WaitGroup
	wg.Go(func() {
		n, err := cluster.Open(t.Context(), cfg)
		if err != nil {
			_, _ = fmt.Fprintln(s, err)
			return
		}

		s.node.Store(n)
		<-t.Context().Done()
		_ = n.Abort()
	})

	t.Cleanup(wg.Wait)
	return s
}

// member waits until the node has joined or created a cluster.
func (s *seeker) member(t *testing.T) *cluster.Node {
	t.Helper()
	poll.Until(t, "a node to become a member", func() bool { return s.node.Load() != nil })
	return s.node.Load()
}

// waitsBecause waits until the node has logged the given string, and checks that it is not a member.
func (s *seeker) waitsBecause(t *testing.T, text string) {
	t.Helper()
	poll.Until(t, "a log line with "+text, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return strings.Contains(s.log.String(), text)
	})

	if s.node.Load() != nil {
		t.Fatalf("the node is a member, although it logs %q", text)
	}
}

// foundPair starts two nodes with joinSecret and returns them with their addresses.
func foundPair(t *testing.T) ([]*seeker, []string) {
	t.Helper()
	addrs := []string{freeAddr(t), freeAddr(t)}
	a := seek(t, "alfa", addrs[0], joinSecret, 2, addrs...)
	a.waitsBecause(t, addrs[1]+" does not answer")
	b := seek(t, "bravo", addrs[1], joinSecret, 2, addrs[1], addrs[0])
	x := a.member(t)
	y := b.member(t)
	if x.Fingerprint() != y.Fingerprint() {
		t.Fatal("the nodes created two clusters")
	}

	return []*seeker{a, b}, addrs
}

func TestSameJoinSecretGivesAnotherAuthorityEachTime(t *testing.T) {
	t.Parallel()
	one, _ := foundPair(t)
	two, _ := foundPair(t)
	a := one[0].member(t)
	b := two[0].member(t)
	if a.Fingerprint() == b.Fingerprint() || a.ClusterID() == b.ClusterID() || busPin(t, a) == busPin(t, b) {
		t.Error("the identity of a cluster depends on its join secret")
	}
}

func TestReplacedJoinSecretAdmitsNoNode(t *testing.T) {
	t.Parallel()
	members, addrs := foundPair(t)
	for _, m := range members {
		m.secret.Store("the next secret of the installation")
	}

	seek(t, "mallory", freeAddr(t), joinSecret, 2, addrs...).waitsBecause(t,
		"is a member of a cluster, but it has another join secret")
	n := seek(t, "carol", freeAddr(t), "the next secret of the installation", 2, addrs...).member(t)
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	if all := n.Members(); len(all) != 3 || slices.ContainsFunc(all, func(m cluster.Member) bool {
		return m.Name == "mallory"
	}) {
		t.Errorf("the members are %+v", all)
	}
}

func TestNodesThatDisagreeCreateNoCluster(t *testing.T) {
	t.Parallel()
	for reason, second := range map[string]func(addrs []string) *seeker{
		"another join secret": func(a []string) *seeker {
			return seek(t, "bravo", a[1], "not the secret of the others", 2, a...)
		},
		"another --join": func(a []string) *seeker { return seek(t, "bravo", a[1], joinSecret, 2, a[1], "127.0.0.1:1") },
		"the same name":  func(a []string) *seeker { return seek(t, "alfa", a[1], joinSecret, 2, a...) },
	} {
		addrs := []string{freeAddr(t), freeAddr(t)}
		slices.Sort(addrs)
		second(addrs)
		seek(t, "alfa", addrs[0], joinSecret, 2, addrs...).waitsBecause(t, reason)
	}

	seek(t, "alfa", freeAddr(t), "short", 2).waitsBecause(t, "at least 16")
	seek(t, "alfa", freeAddr(t), "muster-join-1.abcdefgh", 2).waitsBecause(t, "holds a join token")
	seek(t, "alfa", freeAddr(t), joinSecret, 2, "127.0.0.1:1").waitsBecause(t, "too few addresses")
}

// An attacker listens at an address of --join. It relays the proof that it gets, and pretends to be a cluster.
func TestAttackerCanNeitherRelayNorObtainProofOfJoinSecret(t *testing.T) {
	t.Parallel()
	_, addrs := foundPair(t)
	ca, err := pki.NewAuthority("attacker")
	if err != nil {
		t.Fatal(err)
	}

	id, err := ca.Issue(pki.Subject{Name: "attacker"}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	ln, err := tls.Listen("tcp", "127.0.0.1:0", pki.NewHolder(id, nil).ServerTLS())
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = ln.Close() }()

	own := freeAddr(t)
	victim := seek(t, "carol", own, joinSecret, 2, ln.Addr().String(), own)
	c, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = c.Close() }()

	var request map[string]any
	if _, err := io.ReadFull(c, make([]byte, 1)); err != nil ||
		json.NewDecoder(c).Decode(&request) != nil || request["proof"] == nil {
		t.Fatalf("the request is %v: %v", request, err)
	}

	cas, _ := pki.Authorities{ca}.PEM()
	if err := json.NewEncoder(c).Encode(map[string]any{
		"proof":     request["proof"],
		"cas":       cas,
		"gossipKey": make([]byte, 32),
	}); err != nil {
		t.Fatal(err)
	}

	victim.waitsBecause(t, "another join secret")
	for addr, want := range map[string]string{addrs[0]: "code error", own: "waiting"} {
		if got := fieldsOfJoinAnswer(t, addr, request); got != want {
			t.Errorf("the response to a relayed proof has %q, want %q", got, want)
		}
	}
}

// fieldsOfJoinAnswer sends a join request and returns the names of the fields in the response.
func fieldsOfJoinAnswer(t *testing.T, addr string, request any) string {
	t.Helper()
	c, err := transport.DialUnverified(t.Context(), addr, transport.Options{HandshakeTimeout: clustertest.Timeout})
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = c.Close() }()

	var answer map[string]any
	if err := json.NewEncoder(c).Encode(request); err != nil || json.NewDecoder(c).Decode(&answer) != nil {
		t.Fatalf("no response from %s: %v", addr, err)
	}

	return strings.Join(slices.Sorted(maps.Keys(answer)), " ")
}
