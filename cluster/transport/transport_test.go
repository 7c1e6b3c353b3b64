package transport_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/transport"
)

func TestConnectionsReachListenerOfTheirKind(t *testing.T) {
	ca := authority(t)
	a := node(t, ca, "alfa", transport.Options{})
	b := node(t, ca, "bravo", transport.Options{})
	for _, k := range []transport.Kind{transport.Raft, transport.Forward, transport.Hub, transport.Join} {
		c, err := a.Dial(t.Context(), b.Addr().String(), k)
		if err != nil {
			t.Fatal(err)
		}

		s, err := b.Listener(k).Accept()
		if err != nil {
			t.Fatal(err)
		}

		if got := transport.PeerOf(s).Name; got != "alfa" {
			t.Errorf("kind %c: peer %q, want alfa", k, got)
		}

		echo(t, c, s)
	}
}

func TestNodeIsDisconnectedWhenItsLastConnectionOfKindCloses(t *testing.T) {
	ca := authority(t)
	disconnected := make(chan string, 4)
	m := node(t, ca, "alfa", transport.Options{
		Disconnected: func(_ transport.Kind, p transport.Peer) { disconnected <- p.Name },
	})
	accept := func(from string, k transport.Kind) net.Conn {
		c, err := node(t, ca, from, transport.Options{}).Dial(t.Context(), m.Addr().String(), k)
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { _ = c.Close() })
		s, err := m.Listener(k).Accept()
		if err != nil {
			t.Fatal(err)
		}

		return s
	}

	first := accept("bravo", transport.Raft)
	second := accept("bravo", transport.Raft)
	accept("bravo", transport.Forward)
	accept("charlie", transport.Raft)
	_ = first.Close()
	if len(disconnected) != 0 {
		t.Fatal("a node with an open connection counts as disconnected")
	}

	_ = second.Close()
	if len(disconnected) != 1 || <-disconnected != "bravo" {
		t.Error("the end of the last connection was not reported")
	}
}

func TestOnlyJoinNeedsNoCertificate(t *testing.T) {
	ca := authority(t)
	m := node(t, ca, "alfa", transport.Options{})
	pin := pki.Fingerprint(ca.Cert().Raw)
	c, err := transport.DialJoin(t.Context(), m.Addr().String(), pin, transport.Options{})
	if err != nil {
		t.Fatal(err)
	}

	s, err := m.Listener(transport.Join).Accept()
	if err != nil {
		t.Fatal(err)
	}

	if transport.PeerOf(s).Name != "" {
		t.Error("a client without a certificate has a name")
	}

	echo(t, c, s)

	for _, k := range []byte{'R', 'F', 'H'} {
		tc, err := tls.Dial("tcp", m.Addr().String(), pki.PinnedTLS(pin, pki.NodeName))
		if err != nil {
			t.Fatal(err)
		}

		_, _ = tc.Write([]byte{k, 'x'})
		closed(t, tc)
	}

	other := authority(t)
	foreign := node(t, other, "alfa", transport.Options{})
	if _, err := foreign.Dial(t.Context(), m.Addr().String(), transport.Raft); err == nil {
		t.Error("a node of another cluster took this one for its own")
	}

	if _, err := transport.DialJoin(t.Context(), m.Addr().String(),
		pki.Fingerprint(other.Cert().Raw), transport.Options{}); err == nil {
		t.Error("joined a cluster that the token does not pin")
	}
}

func TestGarbageIsTolerated(t *testing.T) {
	ca := authority(t)
	m := node(t, ca, "alfa", transport.Options{HandshakeTimeout: time.Second, MaxPending: 4})
	for _, text := range []string{"GET / HTTP/1.0\r\n\r\n", "\x16\x03\x01\xff\xff", "R", ""} {
		c, err := net.Dial("tcp", m.Addr().String())
		if err != nil {
			t.Fatal(err)
		}

		_, _ = io.WriteString(c, text)
		closed(t, c) // half-open connections are closed by the deadline
	}

	// After the handshake, the first byte is missing or unknown.
	for _, first := range []string{"", "X"} {
		tc, err := tls.Dial("tcp", m.Addr().String(), pki.PinnedTLS(pki.Fingerprint(ca.Cert().Raw), pki.NodeName))
		for tries := 0; err != nil && tries < 20; tries++ { // a busy machine may miss the handshake timeout
			tc, err = tls.Dial("tcp", m.Addr().String(), pki.PinnedTLS(pki.Fingerprint(ca.Cert().Raw), pki.NodeName))
		}

		if err != nil {
			t.Fatal(err)
		}

		_, _ = io.WriteString(tc, first)
		closed(t, tc)
	}

	works(t, ca, m)
}

func TestPendingConnectionsAreBounded(t *testing.T) {
	ca := authority(t)
	m := node(t, ca, "alfa", transport.Options{HandshakeTimeout: time.Minute, MaxPending: 3})
	var held []net.Conn
	for range 3 {
		c, err := net.Dial("tcp", m.Addr().String())
		if err != nil {
			t.Fatal(err)
		}

		held = append(held, c)
	}

	// The fourth connection closes the first one, which is the oldest.
	c, err := net.Dial("tcp", m.Addr().String())
	if err != nil {
		t.Fatal(err)
	}

	closed(t, held[0])
	works(t, ca, m) // while silent clients use all places
	works(t, ca, m)
	for _, c := range append(held, c) {
		_ = c.Close()
	}

	works(t, ca, m)
}

func TestRaftTransportKeepsPreVote(t *testing.T) {
	m := node(t, authority(t), "alfa", transport.Options{})
	tr := transport.NewRaft(m, transport.RaftOptions{Advertise: "alfa.example:8001", Log: hclog.NewNullLogger()})
	t.Cleanup(func() { _ = tr.Close() })
	if _, ok := any(tr).(raft.WithPreVote); !ok {
		t.Error("pre-vote is hidden: raft would turn it off")
	}

	if tr.LocalAddr() != "alfa.example:8001" {
		t.Errorf("advertises %s", tr.LocalAddr())
	}
}

func TestCloseClosesConnections(t *testing.T) {
	ca := authority(t)
	a := node(t, ca, "alfa", transport.Options{})
	b := node(t, ca, "bravo", transport.Options{})
	c, err := a.Dial(t.Context(), b.Addr().String(), transport.Hub)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := b.Listener(transport.Hub).Accept(); err != nil {
		t.Fatal(err)
	}

	if err := b.Close(); err != nil {
		t.Fatal(err)
	}

	closed(t, c)
	if _, err := b.Listener(transport.Hub).Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
}

func works(t *testing.T, ca *pki.Authority, m *transport.Mux) {
	t.Helper()
	peer := node(t, ca, "bravo", transport.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	for { // closed connections free their places after a moment
		c, err := peer.Dial(ctx, m.Addr().String(), transport.Forward)
		if err == nil {
			s, err := m.Listener(transport.Forward).Accept()
			if err != nil {
				t.Fatal(err)
			}

			echo(t, c, s)
			return
		}

		if ctx.Err() != nil {
			t.Fatalf("the port no longer works: %v", err)
		}
	}
}

func echo(t *testing.T, a, b net.Conn) {
	t.Helper()
	defer func() {
		_ = a.Close()
		_ = b.Close()
	}()

	if _, err := io.WriteString(a, "hello"); err != nil {
		t.Fatal(err)
	}

	buf := make([]byte, 5)
	if _, err := io.ReadFull(b, buf); err != nil || string(buf) != "hello" {
		t.Fatalf("got %q, %v", buf, err)
	}
}

// closed waits until the other side closes the connection.
func closed(t *testing.T, c net.Conn) {
	t.Helper()
	defer func() { _ = c.Close() }()

	_ = c.SetReadDeadline(time.Now().Add(60 * time.Second))
	_, err := io.Copy(io.Discard, c)
	var ne net.Error
	if errors.As(err, &ne) && ne.Timeout() {
		t.Error("the connection was kept open")
	}
}

func authority(t testing.TB) *pki.Authority {
	t.Helper()
	ca, err := pki.NewAuthority(t.Name())
	if err != nil {
		t.Fatal(err)
	}

	return ca
}

func node(t testing.TB, ca *pki.Authority, name string, opt transport.Options) *transport.Mux {
	t.Helper()
	id, err := ca.Issue(pki.Subject{Name: name, Instance: "1"}, pki.Never())
	if err != nil {
		t.Fatal(err)
	}

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	m := transport.New(ln, pki.NewHolder(id, nil), opt)
	t.Cleanup(func() { _ = m.Close() })
	return m
}

// The address of a member may belong to another one later. Its vote must not count as that member's.
func TestRaftTransportRefusesOtherNodesAtAMembersAddress(t *testing.T) {
	ca := authority(t)
	a := node(t, ca, "alfa", transport.Options{})
	b := node(t, ca, "bravo", transport.Options{})
	c := node(t, ca, "charlie", transport.Options{})
	at := map[raft.ServerID][]string{
		"bravo/1": {c.Addr().String(), b.Addr().String()},
		"delta/1": {c.Addr().String()},
		"bravo/0": {b.Addr().String()},
	}

	tr := transport.NewRaft(a, transport.RaftOptions{
		Advertise: "alfa.example:8001",
		Log:       hclog.NewNullLogger(),
		Locate:    func(id raft.ServerID) []string { return at[id] },
	})

	t.Cleanup(func() { _ = tr.Close() })
	peer := transport.NewRaft(b, transport.RaftOptions{Advertise: "bravo.example:8001", Log: hclog.NewNullLogger()})
	t.Cleanup(func() { _ = peer.Close() })
	go func() {
		for q := range peer.Consumer() {
			q.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
		}
	}()

	// All have one address in raft's configuration. The connection to the first one is pooled, and must serve no other.
	for _, c := range [][2]string{
		{"bravo/1", ""}, {"delta/1", "is the address of charlie/1, not of delta/1"},
		{"bravo/0", "of bravo/1, not of bravo/0"}, {"bravo/2", "is not a member"},
	} {
		var vote raft.RequestVoteResponse
		id := raft.ServerID(c[0])
		want := c[1]
		err := tr.RequestVote(id, raft.ServerAddress(b.Addr().String()), &raft.RequestVoteRequest{}, &vote)
		if vote.Granted != (want == "") || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("%s: granted %t, %v", id, vote.Granted, err)
		}
	}
}

func TestVoteIsRequestedAgainIfThePooledConnectionIsStale(t *testing.T) {
	ca := authority(t)
	var addr string
	tr := transport.NewRaft(node(t, ca, "alfa", transport.Options{}), transport.RaftOptions{
		Advertise: "alfa.example:8001",
		Log:       hclog.NewNullLogger(),
		Locate:    func(raft.ServerID) []string { return []string{addr} },
	})

	t.Cleanup(func() { _ = tr.Close() })
	for _, when := range []string{"before the restart", "after the restart"} {
		mux := node(t, ca, "bravo", transport.Options{})
		addr = mux.Addr().String()
		peer := transport.NewRaft(mux, transport.RaftOptions{Advertise: "bravo.example:8001", Log: hclog.NewNullLogger()})
		go func() {
			request := <-peer.Consumer()
			request.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
		}()

		var vote raft.RequestVoteResponse
		err := tr.RequestVote("bravo/1", raft.ServerAddress(addr), &raft.RequestVoteRequest{}, &vote)
		if err != nil || !vote.Granted {
			t.Errorf("%s: granted %t, %v", when, vote.Granted, err)
		}

		_ = mux.Close()
		_ = peer.Close()
	}
}
