// Package egress connects to addresses that tenants provide, without letting tenants reach the cluster's private
// network.
package egress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

const dialTimeout = 5 * time.Second

// Dialer resolves names itself, checks all their addresses and connects only to those. It is safe for concurrent use.
type Dialer struct {
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
	Dial    func(ctx context.Context, network, address string) (net.Conn, error)

	allow  []netip.Prefix
	option string
}

// New returns a dialer for public addresses and those in allow. Its errors name the server's option that sets allow.
func New(allow []netip.Prefix, option string) *Dialer {
	resolve := func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	return &Dialer{Resolve: resolve, Dial: (&net.Dialer{Timeout: dialTimeout}).DialContext, allow: allow, option: option}
}

// ForbiddenError means that a host name either does not resolve, or resolves to an address that is neither public nor
// allowed. It does not say which, because that would let tenants discover internal host names.
type ForbiddenError struct{ host, option string }

// Error implements error.
func (e *ForbiddenError) Error() string {
	return fmt.Sprintf("%s is not public, or does not exist: check the name; a cluster administrator can allow private "+
		"addresses with muster server --%s, except for an organization that an ordinary user has created", e.host, e.option)
}

// DialContext resolves the host in address and connects to the first of its IP addresses that responds. It returns a
// *ForbiddenError if any of them is not allowed. Tenants can see errors from the dial and from the connection, so those
// errors never contain the IP address of the host, the resolver or this node.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("split the address: %w", err)
	}

	addrs, err := d.lookUp(ctx, host)
	if err != nil {
		return nil, err
	}

	if len(addrs) == 0 || slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !d.Allowed(a) }) {
		return nil, &ForbiddenError{host, d.option}
	}

	// Dial the checked addresses, not the name. A second lookup could return a different, private address.
	for _, a := range addrs {
		var conn net.Conn
		if conn, err = d.Dial(ctx, network, net.JoinHostPort(a.String(), port)); err == nil {
			return anonymousConn{conn}, nil
		}
	}

	return nil, withoutAddresses(err)
}

// lookUp returns the addresses of a host, and none if it does not exist.
func (d *Dialer) lookUp(ctx context.Context, host string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}, nil
	}

	addrs, err := d.Resolve(ctx, host)
	if dns, ok := errors.AsType[*net.DNSError](err); err == nil || (ok && dns.IsNotFound) {
		return addrs, nil
	}

	return nil, &net.DNSError{Name: host, Err: "the name cannot be resolved now", IsTemporary: true, UnwrapErr: ctx.Err()}
}

func withoutAddresses(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return &net.OpError{Op: op.Op, Net: op.Net, Err: op.Err}
	}

	return err
}

// anonymousConn is a connection whose errors have no addresses.
type anonymousConn struct{ net.Conn }

// Read implements net.Conn.
func (c anonymousConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, withoutAddresses(err)
}

// Write implements net.Conn.
func (c anonymousConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, withoutAddresses(err)
}

// Allowed reports whether the dialer may connect to an address.
func (d *Dialer) Allowed(a netip.Addr) bool {
	if a.Zone() != "" {
		return false
	}

	a = a.Unmap()
	for _, p := range d.allow {
		if p.Contains(a) {
			return true
		}
	}

	if inner, ok := embeddedIPv4(a); ok {
		return d.Allowed(inner)
	}

	return isPublic(a)
}

// embeddedIPv4 returns the IPv4 address within a NAT64 (RFC 6052) or 6to4 (RFC 3056) address.
func embeddedIPv4(a netip.Addr) (netip.Addr, bool) {
	b := a.As16()
	switch {
	case !a.Is6():
	case netip.MustParsePrefix("64:ff9b::/96").Contains(a):
		return netip.AddrFrom4([4]byte(b[12:16])), true
	case netip.MustParsePrefix("2002::/16").Contains(a):
		return netip.AddrFrom4([4]byte(b[2:6])), true
	}

	return netip.Addr{}, false
}

// reserved returns the blocks that are not for public hosts (RFC 6890 and its registry) and that netip does
// not know.
func reserved() []string {
	return []string{
		"0.0.0.0/8", "100.64.0.0/10", "192.0.0.0/24", "192.0.2.0/24", "192.88.99.0/24", "198.18.0.0/15",
		"198.51.100.0/24", "203.0.113.0/24", "240.0.0.0/4",
		"::/96", "64:ff9b:1::/48", "100::/64", "2001::/23", "2001:db8::/32", "3fff::/20", "5f00::/16", "fec0::/10",
	}
}

func isPublic(a netip.Addr) bool {
	// IsGlobalUnicast excludes loopback, link-local, multicast and unspecified addresses, but not private ones.
	if !a.IsGlobalUnicast() || a.IsPrivate() {
		return false
	}

	for _, p := range reserved() {
		if netip.MustParsePrefix(p).Contains(a) {
			return false
		}
	}

	return true
}
