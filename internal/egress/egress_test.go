package egress

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"
)

func TestErrorsRevealNoAddressOfTheSite(t *testing.T) {
	d := New(nil, "allow")
	failure := func(addrs []netip.Addr, err error) string {
		d.Resolve = func(context.Context, string) ([]netip.Addr, error) { return addrs, err }
		_, err = d.DialContext(t.Context(), "tcp", "db.internal:22")
		return err.Error()
	}

	private := failure([]netip.Addr{netip.MustParseAddr("10.1.2.3")}, nil)
	unknown := failure(nil, &net.DNSError{
		Err:        "no such host",
		Name:       "db.internal",
		Server:     "10.0.0.53:53",
		IsNotFound: true,
	})

	late := failure(nil, &net.DNSError{
		Err:       "read udp 10.0.0.7:4->10.0.0.53:53: i/o timeout",
		Server:    "10.0.0.53:53",
		IsTimeout: true,
	})

	if private != unknown || strings.Contains(private+late, "10.") {
		t.Errorf("a private name: %s\nan unknown one: %s\nwithout a resolver: %s", private, unknown, late)
	}
}

func TestErrorsOfConnectionsHaveNoAddresses(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	d := New([]netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, "allow")
	conn, err := d.DialContext(t.Context(), "tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}

	_ = conn.SetDeadline(time.Unix(1, 0))
	_, read := conn.Read(make([]byte, 1))
	_, write := io.WriteString(conn, "x")
	_ = conn.Close()
	_ = ln.Close()
	_, dial := d.DialContext(t.Context(), "tcp", "127.0.0.1:0")
	if all := errors.Join(read, write, dial); !errors.Is(read, os.ErrDeadlineExceeded) ||
		dial == nil || strings.Contains(all.Error(), "127.") {
		t.Error(all)
	}
}
