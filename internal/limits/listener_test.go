package limits_test

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/muster-hq/muster/internal/limits"
)

// arrivals is a listener whose connections come from the given addresses.
type arrivals struct {
	net.Listener
	from []string
}

func (a *arrivals) Accept() (net.Conn, error) {
	if len(a.from) == 0 {
		return nil, net.ErrClosed
	}

	conn, _ := net.Pipe()
	from := netip.AddrPortFrom(netip.MustParseAddr(a.from[0]), 1)
	a.from = a.from[1:]
	return connFrom{conn, net.TCPAddrFromAddrPort(from)}, nil
}

type connFrom struct {
	net.Conn
	from net.Addr
}

func (c connFrom) RemoteAddr() net.Addr { return c.from }

func TestConnectionsAreLimited(t *testing.T) {
	const proxy = "192.0.2.9"
	for name, c := range map[string]struct {
		total, each, want int
		from              []string
	}{
		"an address":               {100, 2, 2, slices.Repeat([]string{"192.0.2.1"}, 3)},
		"a network of IPv6":        {100, 2, 3, []string{"2001:db8:1::1", "2001:db8::1", "2001:db8::2", "2001:db8::3"}},
		"half of what is left":     {8, 100, 4, slices.Repeat([]string{"192.0.2.1"}, 8)},
		"many addresses":           {3, 2, 3, []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}},
		"a proxy has only a total": {5, 2, 5, slices.Repeat([]string{proxy}, 8)},
	} {
		t.Run(name, func(t *testing.T) {
			raw := &arrivals{}
			ln := limits.NewListener(raw, c.total, c.each, func(a netip.Addr) bool { return a.String() == proxy })
			for range 2 { // closed connections count no longer
				var open []net.Conn
				raw.from = c.from
				for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
					open = append(open, conn)
				}

				if len(open) != c.want {
					t.Errorf("%d connections are open, want %d", len(open), c.want)
				}

				for _, conn := range open {
					conn.Close()
				}
			}
		})
	}
}
