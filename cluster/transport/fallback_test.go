package transport_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster/transport"
)

func TestAnnouncedAddressIsDialedIfNameFailsButOnlyForItsNode(t *testing.T) {
	ca := authority(t)
	bravo := node(t, ca, "bravo", transport.Options{})
	errNoName := errors.New("no such name")
	owners := map[string]string{"hangs:1": "bravo", "fails:1": "bravo", "fails:2": "charlie"}
	alfa := node(t, ca, "alfa", transport.Options{
		HandshakeTimeout: time.Minute,
		Announced:        func(addr string) (string, string) { return owners[addr], bravo.Addr().String() },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == "hangs:1" {
				<-ctx.Done()
			}

			if owners[addr] != "" {
				return nil, errNoName
			}

			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		},
	})

	for _, addr := range []string{"hangs:1", "fails:1"} {
		c, err := alfa.Dial(t.Context(), addr, transport.Forward)
		if err != nil {
			t.Fatalf("%s: %v", addr, err)
		}

		s, err := bravo.Listener(transport.Forward).Accept()
		if err != nil {
			t.Fatal(err)
		}

		echo(t, c, s)
	}

	if _, err := alfa.Dial(t.Context(), "fails:2", transport.Forward); !errors.Is(err, errNoName) {
		t.Errorf("with another node at the announced address: %v", err)
	}
}
