package framed

import (
	"io"
	"net"
	"sync"
	"time"
)

// Join copies between two connections until both directions have ended or one connection has, and then closes both. It
// passes on the end of one direction to a connection that has CloseWrite, and a loss to one that is a Conn.
func Join(a, b net.Conn) {
	var wg sync.WaitGroup
	wg.Go(func() { relay(a, b) })
	wg.Go(func() { relay(b, a) })
	wg.Wait()
	_ = a.Close()
	_ = b.Close()
}

// relay copies one direction of Join, and then passes on how it ended. A clean end only closes the write side of the
// destination, if that is possible, so the other direction can continue. After an error, the destination is aborted, so
// that a truncated transfer never looks complete.
func relay(to, from net.Conn) {
	copied := make(chan struct{})
	defer close(copied)

	// The copy can block on a peer that reads nothing. closeAfter unblocks it by closing the destination once the source
	// connection has ended.
	if c, ok := from.(*Conn); ok {
		go closeAfter(to, c, copied)
	}

	_, err := io.Copy(to, from)
	if half, ok := to.(interface{ CloseWrite() error }); ok && err == nil {
		_ = half.CloseWrite() // the other direction notices a failure
		return
	}

	// The destination may have ended already, either because it was closed locally (closed) or because its stream is over
	// (done). Leave it alone then, so that the other direction can still deliver what it has received.
	if c, ok := to.(*Conn); ok {
		select {
		case <-c.closed:
			return
		case <-c.done:
			return // the other direction's closeAfter closes our source after the last data
		default:
		}
	}

	stop(to, err)
}

// closeAfter closes to when from has ended, although the copy may be blocked by a peer that reads nothing.
func closeAfter(to net.Conn, from *Conn, copied <-chan struct{}) {
	<-from.done
	if from.err == nil {
		select {
		case <-copied:
		case <-time.After(linger):
			stop(to, io.ErrShortWrite)
		}
	}

	stop(to, from.err)
}

// stop closes a connection, or aborts it after an error.
func stop(conn net.Conn, err error) {
	if c, ok := conn.(*Conn); ok && err != nil {
		c.Abort(err)
	}

	_ = conn.Close()
}
