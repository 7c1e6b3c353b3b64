package clustertest

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// network is the network between the nodes. An interrupted path silently drops data, as a dead link does. When
// it is repaired, connections that lost data are closed, as TCP would do eventually.
type network struct {
	mu      sync.Mutex
	owner   map[string]int // address -> node
	cut     map[[2]int]bool
	conns   map[*conn]struct{}
	dropped atomic.Int64 // sends, receives and dials that failed
}

var errCut = errors.New("network is unreachable")

func (n *network) own(addr string, node int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.owner[addr] = node
}

func (n *network) isCut(from, to int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[[2]int{from, to}]
}

func (n *network) set(from, to int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]int{from, to}] = true
	for c := range n.conns {
		if (c.from == from && c.to == to) || (c.from == to && c.to == from) {
			c.broken = true
		}
	}
}

func (n *network) heal() {
	n.mu.Lock()
	clear(n.cut)
	var broken []*conn
	for c := range n.conns {
		if c.broken {
			broken = append(broken, c)
		}
	}

	n.mu.Unlock()
	for _, c := range broken {
		_ = c.Close()
	}
}

// dialer returns the dial function of a node.
func (n *network) dialer(from int) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		n.mu.Lock()
		to, known := n.owner[addr]
		cut := known && (n.cut[[2]int{from, to}] || n.cut[[2]int{to, from}])
		n.mu.Unlock()
		if cut {
			n.dropped.Add(1)
			return nil, errCut
		}

		var d net.Dialer
		plain, err := d.DialContext(ctx, "tcp", addr)
		if err != nil || !known {
			return plain, err
		}

		c := &conn{Conn: plain, net: n, from: from, to: to}
		n.mu.Lock()
		n.conns[c] = struct{}{}
		n.mu.Unlock()
		return c, nil
	}
}

type conn struct {
	net.Conn
	net      *network
	from, to int
	broken   bool // guarded by net.mu
}

// Write sends data, or drops it if the path is interrupted.
func (c *conn) Write(b []byte) (int, error) {
	if c.net.isCut(c.from, c.to) {
		c.net.dropped.Add(1)
		return len(b), nil
	}

	return c.Conn.Write(b)
}

// Read receives data. It drops data that arrives over an interrupted path.
func (c *conn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.net.isCut(c.to, c.from) {
			return n, err
		}

		c.net.dropped.Add(1)
	}
}

// Close closes the connection.
func (c *conn) Close() error {
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
	_ = c.Conn.SetDeadline(time.Now())
	return c.Conn.Close()
}
