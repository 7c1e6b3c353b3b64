package dispatch_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/muster-hq/muster/internal/limits"
)

// inVirtualTime runs a test with a rig in a synctest bubble. Heartbeats and timeouts take no real time there, and a
// busy machine cannot delay them.
func inVirtualTime(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &memoryNetwork{listeners: map[string]*memoryListener{}}
		test(t, startRig(t, limits.Limits{}, n.listen, n.dial))
	})
}

// memoryNetwork replaces TCP in a bubble, whose clock stands still while a goroutine waits for a socket.
type memoryNetwork struct {
	mu        sync.Mutex
	listeners map[string]*memoryListener // by address
}

func (n *memoryNetwork) listen(_, addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	l := &memoryListener{conns: make(chan net.Conn)}
	l.open, l.stop = context.WithCancel(context.Background())
	n.listeners[addr] = l
	return l, nil
}

func (n *memoryNetwork) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	n.mu.Unlock()
	client, a := net.Pipe()
	b, server := net.Pipe()
	select {
	case l.conns <- server:
		go relay(a, b)
		go relay(b, a)
		return client, nil
	case <-l.open.Done():
		return nil, errors.New("connection refused")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// relay copies through a buffer, so that a writer does not wait for the reader, as with TCP.
func relay(to, from net.Conn) {
	buffer := make(chan []byte, 256)
	defer close(buffer)
	go func() {
		defer to.Close()
		for b := range buffer {
			_, _ = to.Write(b) // the reader may have closed its end
		}
	}()

	for {
		b := make([]byte, 4096)
		n, err := from.Read(b)
		if err != nil {
			return
		}

		buffer <- b[:n]
	}
}

type memoryListener struct {
	conns chan net.Conn
	open  context.Context
	stop  context.CancelFunc
}

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *memoryListener) Close() error {
	l.stop()
	return nil
}
func (l *memoryListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
