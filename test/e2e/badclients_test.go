//go:build load

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

// badClients repeatedly connect to ports, and misbehave in different ways.
type badClients struct {
	wg          sync.WaitGroup
	mu          sync.Mutex
	connections map[string]int // by port
}

func (s *badClients) repeat(ctx context.Context, network, addr string, talk func(ctx context.Context, c net.Conn)) {
	s.wg.Go(func() {
		for ctx.Err() == nil {
			var d net.Dialer
			c, err := d.DialContext(ctx, network, addr)
			if err != nil {
				select {
				case <-ctx.Done():
				case <-time.After(50 * time.Millisecond):
				}

				continue
			}

			s.mu.Lock()
			s.connections[addr]++
			s.mu.Unlock()
			talk(ctx, c)
			c.Close()
			select { // leave some time on the processors for the nodes
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
}

// silent sends nothing until the server closes the connection.
func silent(ctx context.Context, c net.Conn) {
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	_, _ = io.Copy(io.Discard, c)
}

// slowly sends a valid text, a byte at a time.
func slowly(text string) func(ctx context.Context, c net.Conn) {
	return func(ctx context.Context, c net.Conn) {
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			if _, err := c.Write([]byte{text[i%len(text)]}); err != nil {
				return
			}

			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	}
}

// garbage sends random bytes, and reads the response.
func garbage(head string) func(ctx context.Context, c net.Conn) {
	return func(_ context.Context, c net.Conn) {
		noise := make([]byte, 4096)
		_, _ = rand.Read(noise)
		_ = c.SetDeadline(time.Now().Add(200 * time.Millisecond))
		_, _ = io.WriteString(c, head)
		_, _ = c.Write(noise)
		_, _ = io.Copy(io.Discard, c)
	}
}

// halfClosed sends a string, and closes its half of the connection. The server must close the other.
func halfClosed(text string) func(ctx context.Context, c net.Conn) {
	return func(ctx context.Context, c net.Conn) {
		stop := context.AfterFunc(ctx, func() { c.Close() })
		defer stop()

		_, _ = io.WriteString(c, text)
		if tc, ok := c.(*net.TCPConn); ok {
			_ = tc.CloseWrite()
		}

		_, _ = io.Copy(io.Discard, c)
	}
}

// neverReading sends requests, and never reads a response.
func neverReading(text string) func(ctx context.Context, c net.Conn) {
	return func(ctx context.Context, c net.Conn) {
		stop := context.AfterFunc(ctx, func() { c.Close() })
		defer stop()
		if tc, ok := c.(*net.TCPConn); ok {
			_ = tc.SetReadBuffer(1 << 10)
		}

		for {
			if _, err := io.WriteString(c, text); err != nil {
				return
			}
		}
	}
}

// overTLS does the same over TLS, without a client certificate.
func overTLS(talk func(ctx context.Context, c net.Conn)) func(ctx context.Context, c net.Conn) {
	return func(ctx context.Context, c net.Conn) {
		tc := tls.Client(c, &tls.Config{InsecureSkipVerify: true})
		hctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if tc.HandshakeContext(hctx) == nil {
			talk(ctx, tc)
		}
	}
}

// connectToAll connects to all ports of a node.
func (s *badClients) connectToAll(ctx context.Context, n *node, gossip string) {
	for addr, hello := range map[string]string{
		n.http:    "GET /api/organizations HTTP/1.1\r\nHost: x\r\n",
		n.cluster: "\x16\x03\x01\x02\x00\x01",
		n.bus:     "AMQP\x00\x00\x09\x01",
		gossip:    "\x0c\x00\x00",
	} {
		for range 150 { // the cluster port accepts 128 unauthenticated connections
			s.repeat(ctx, "tcp", addr, silent)
		}

		for range 20 {
			s.repeat(ctx, "tcp", addr, slowly(hello))
		}

		for range 4 {
			s.repeat(ctx, "tcp", addr, garbage(""))
			s.repeat(ctx, "tcp", addr, garbage(hello))
			s.repeat(ctx, "tcp", addr, halfClosed(hello))
		}
	}

	ask := "GET /api/organizations/ HTTP/1.1\r\nHost: x\r\n"
	for range 2 {
		s.repeat(ctx, "tcp", n.http, neverReading(ask+"\r\n"))

		// No request line.
		s.repeat(ctx, "tcp", n.http, neverReading("X-Filler: "+strings.Repeat("x", 4096)+"\r\n"))

		// A header beyond the limit.
		s.repeat(ctx, "tcp", n.http, halfClosed(ask+strings.Repeat("X-Filler: "+strings.Repeat("x", 4000)+"\r\n", 40)))
		s.repeat(ctx, "tcp", n.http,
			halfClosed("POST /api/organizations/ HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n{"))
	}

	for _, addr := range []string{n.cluster, n.bus} {
		for range 10 {
			s.repeat(ctx, "tcp", addr, overTLS(silent))
			s.repeat(ctx, "tcp", addr, overTLS(slowly("JRF")))
		}

		s.repeat(ctx, "tcp", addr, overTLS(garbage("J\x00\x00\xff\xff")))
		s.repeat(ctx, "tcp", addr, overTLS(garbage("AMQP\x00\x00\x09\x01\x01\x00\x00\xff\xff\xff\xff")))
	}

	s.repeat(ctx, "udp", gossip, garbage(""))
}

// TestUntrustedClientsOnEveryPort opens many connections to every port of the leader which send nothing, little or
// garbage. Clients and other nodes must not notice, and a node must be able to restart.
func TestUntrustedClientsOnEveryPort(t *testing.T) {
	first := startNode(t, "n1")
	pw := first.passwordFile()
	token := first.joinToken(pw)
	var nodes []*node
	for _, name := range []string{"n2", "n3"} {
		n := newNode(t, name, "--join", first.cluster, "--token-file", token).start()
		n.waitLogin(pw)
		nodes = append(nodes, n)
	}

	first.waitVoters(pw, 3)
	before := first.status(pw)

	gossip := first.args[10]
	if first.args[9] != "--gossip" {
		t.Fatalf("the arguments have changed: %q", first.args)
	}

	ctx, cancel := context.WithCancel(t.Context())
	s := &badClients{connections: map[string]int{}}
	defer s.wg.Wait()
	defer cancel()

	s.connectToAll(ctx, first, gossip)
	poll.Until(t, "connections to every port", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, addr := range []string{first.http, first.cluster, first.bus, gossip} {
			if s.connections[addr] < 150 {
				return false
			}
		}

		return true
	})

	if code := nodes[1].stop(); code != 0 {
		t.Errorf("n3 stopped with %d", code)
	}

	started := time.Now()
	nodes[1].start().waitLogin(pw)
	t.Logf("n3 was back after %s", time.Since(started))
	nodes[1].do(pw, "cluster", "token", "create") // a write, through the leader
	slowest := time.Duration(0)
	for i := range 20 {
		at := time.Now()
		n := []*node{first, nodes[0], nodes[1]}[i%3]
		n.do(pw, "organization", "create", fmt.Sprint("org", i))
		slowest = max(slowest, time.Since(at)) // a write that is blocked never ends
	}

	if out := nodes[1].do(pw, "org", "list", "-o", "name"); len(strings.Fields(out)) != 20 {
		t.Errorf("the organizations are %q", out)
	}

	// joins at a port with many connections
	fourth := newNode(t, "n4", "--join", first.cluster, "--token-file", token).start()
	fourth.waitLogin(pw)
	after := first.status(pw)
	poll.Until(t, "a leader and all members", func() bool {
		after = first.status(pw)
		return after.Leader != "" && after.Tolerance == 1 && len(after.Members) == 4
	})

	t.Logf("term %d, before %d", after.Term, before.Term) // there may be elections on a busy machine
	s.mu.Lock()
	defer s.mu.Unlock()
	t.Logf("connections: %v; the slowest write took %s", s.connections, slowest)
}
