package limits

import (
	"context"
	"net"
	"net/netip"
	"sync"
)

// Network returns the key by which a client address is limited. That is the address itself for IPv4, and its /64
// network for IPv6, because one customer usually has the whole network.
func Network(a netip.Addr) string {
	if p, err := a.Prefix(64); a.Is6() && err == nil {
		return p.String()
	}

	return a.String()
}

// listener limits the connections of each Network, and of all together.
type listener struct {
	net.Listener
	all    *Shares
	each   *Slots
	exempt func(netip.Addr) bool
}

// NewListener returns a listener that immediately closes new connections beyond its limits. At most total connections
// may be open. Each Network may have at most n of them, and no more than its share (see Shares). Addresses for which
// exempt returns true are limited only by total.
func NewListener(ln net.Listener, total, n int, exempt func(netip.Addr) bool) net.Listener {
	return &listener{ln, NewShares(total), NewSlots(total, n, 0), exempt}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}

		if release := l.admit(conn.RemoteAddr()); release != nil {
			return &limitedConn{conn, sync.OnceFunc(release)}, nil
		}

		_ = conn.Close()
	}
}

// admit counts a connection until release is called. It returns nil if a limit is reached.
func (l *listener) admit(remote net.Addr) (release func()) {
	var party []string
	end := func() {}
	if from, err := netip.ParseAddrPort(remote.String()); err == nil && !l.exempt(from.Addr().Unmap()) {
		party = []string{Network(from.Addr().Unmap())}
		if end, err = l.each.Acquire(context.Background(), party[0]); err != nil { // does not wait
			return nil
		}
	}

	if !l.all.Take(1, party...) {
		end()
		return nil
	}

	return func() {
		l.all.Add(-1, party...)
		end()
	}
}

// limitedConn counts until it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
