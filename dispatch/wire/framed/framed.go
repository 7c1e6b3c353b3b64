// Package framed keeps a byte stream reliable across proxies and load balancers, which hide TCP's keep-alives and
// half-closes.
//
// A framed connection detects a dead peer, can close one direction at a time, and distinguishes the end
// of the data from a lost connection. See dispatch/stream/DESIGN.md.
package framed

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A frame has a kind, two bytes with the length of its data, and the data.
const (
	kindData  = 'D' // without data it is a ping
	kindEOF   = 'E' // no data follows
	kindClose = 'C' // no data follows, and none is read

	headerSize = 3
	maxData    = 32<<10 - headerSize
)

const (
	pingInterval = time.Second
	linger       = 30 * time.Second // how long a peer may take to read what was written before Close
)

// ErrLost is wrapped by the errors of a Conn whose peer has died or cannot be reached.
var ErrLost = errors.New("the stream was lost")

// Conn is one end of a stream. Read returns io.EOF only if the peer has closed its end and all its data was read. Conn
// is safe for concurrent use.
type Conn struct {
	raw net.Conn
	// Pipes lie between the user and raw, so that a deadline of the user never cuts a frame.
	read, received net.Conn
	write, toSend  net.Conn

	silence atomic.Int32 // pings missed while waiting for the peer; -1 while not waiting
	eof     atomic.Bool  // the peer has sent all its data

	closeOnce, endOnce sync.Once
	closed, done       chan struct{}
	err                error // why it ended; nil if an end closed it; set before done is closed
}

// New returns a Conn that owns raw. The other end of raw must be a Conn too. The stream is lost if the peer is silent
// for longer than timeout.
func New(raw net.Conn, timeout time.Duration) *Conn {
	c := &Conn{raw: raw, closed: make(chan struct{}), done: make(chan struct{})}
	c.read, c.received = net.Pipe()
	c.write, c.toSend = net.Pipe()
	go func() { c.end(c.receive()) }()
	go c.send()
	go c.watch(timeout)
	return c
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.read.Read(p)
	if errors.Is(err, io.EOF) && c.eof.Load() {
		return n, io.EOF
	}

	return n, c.explain(err)
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.write.Write(p)
	return n, c.explain(err)
}

// explain replaces the error of a closed pipe by its cause.
func (c *Conn) explain(err error) error {
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}

	if cause := c.lost(); cause != nil {
		return cause
	}

	return net.ErrClosed
}

// CloseWrite makes the peer read io.EOF after what was written. The peer can still write.
func (c *Conn) CloseWrite() error { return c.write.Close() }

// Close closes both directions without waiting. Data that was already written is still delivered for up to 30 seconds,
// and Done reports when that has finished.
func (c *Conn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return errors.Join(c.read.Close(), c.write.Close())
}

// Abort ends the stream at once. Reads and writes return an error that wraps cause and ErrLost, and the peer gets
// ErrLost.
func (c *Conn) Abort(cause error) { c.end(cause) }

// Done returns a channel that is closed when the underlying connection is.
func (c *Conn) Done() <-chan struct{} { return c.done }

// lost returns the error that has ended the stream, or nil.
func (c *Conn) lost() error {
	select {
	case <-c.done:
		return c.err
	default:
		return nil
	}
}

func (c *Conn) end(cause error) {
	c.endOnce.Do(func() {
		select {
		case <-c.closed: // the peer ends the connection in response
		default:
			if cause != nil {
				c.err = fmt.Errorf("%w: %w", ErrLost, cause)
			}
		}

		raw := c.raw
		if t, ok := raw.(interface{ NetConn() net.Conn }); ok {
			_ = t.NetConn().Close() // TLS would wait to send its alert
		}

		_ = raw.Close()
		close(c.done)
		_ = c.received.Close()
		_ = c.toSend.Close()
	})
}

// receive reads frames from the peer and passes their data to Read. An empty data frame is a ping. After an EOF frame,
// Read returns io.EOF, but receive keeps reading pings because the other direction is still open. It returns nil when
// the peer closes the stream, and an error if the connection is lost or a frame is invalid.
func (c *Conn) receive() error {
	buf := make([]byte, maxData)
	for {
		if err := c.fill(buf[:headerSize]); err != nil {
			return err
		}

		kind := buf[0]
		size := int(binary.BigEndian.Uint16(buf[1:]))
		switch {
		case kind == kindData && size <= maxData:
			if err := c.fill(buf[:size]); err != nil {
				return err
			}

			if size > 0 {
				// received is a pipe to Read, so this blocks until the user has read the data.
				_, _ = c.received.Write(buf[:size]) // after Close the data is dropped
			}
		case kind == kindEOF && size == 0:
			c.eof.Store(true)
			_ = c.received.Close()
		case kind == kindClose && size == 0:
			c.eof.Store(true)
			return nil
		default:
			return fmt.Errorf("the peer sent an invalid frame of kind %#x with %d bytes", kind, size)
		}
	}
}

// fill is like io.ReadFull, but also tells watch that we are waiting for the peer. Every received byte counts as a sign
// of life, because a whole frame can take a long time on a slow link.
func (c *Conn) fill(p []byte) error {
	defer c.silence.Store(-1)
	for len(p) > 0 {
		c.silence.Store(0)
		n, err := c.raw.Read(p)
		p = p[n:]
		if len(p) > 0 && errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		} else if len(p) > 0 && err != nil {
			return err
		}
	}

	return nil
}

// send wraps the data from Write in frames and sends them until the stream ends. Whenever it has been idle for
// pingInterval, it sends an empty frame as a ping. After CloseWrite it sends an EOF frame and keeps pinging, and after
// Close it also sends a close frame.
func (c *Conn) send() {
	buf := make([]byte, headerSize+maxData)
	sendFrame := func(kind byte, size int) bool {
		buf[0] = kind
		binary.BigEndian.PutUint16(buf[1:], uint16(size))
		_, err := c.raw.Write(buf[:headerSize+size])
		if err != nil {
			c.end(err)
		}

		return err == nil
	}

	// Write passes its data through the pipe toSend. If the read times out, n is 0, and the empty frame is the ping.
	for {
		_ = c.toSend.SetReadDeadline(time.Now().Add(pingInterval))
		n, err := c.toSend.Read(buf[headerSize:])
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}

		if !sendFrame(kindData, n) {
			return
		}
	}

	// Writing has ended. Leave it to the peer to close the socket: if we closed it while pings were unread, the kernel
	// would discard the data that it has not sent yet.
	kind := byte(kindEOF)
	closed := c.closed
	for sendFrame(kind, 0) {
		select {
		case <-closed:
			kind = kindClose

			// A nil channel is never ready, so the close frame is sent only once.
			closed = nil
		case <-time.After(pingInterval):
			kind = kindData
		case <-c.done:
			return
		}
	}
}

// watch ends a stream whose peer is silent, or does not finish after Close. It counts ticks, so that a pause of this
// process does not count against the peer.
func (c *Conn) watch(timeout time.Duration) {
	silentPings := int32(timeout / pingInterval)
	ticks := time.Tick(pingInterval)
	var giveUp <-chan time.Time
	for closed := c.closed; ; {
		select {
		case <-c.done:
			return
		case <-closed:
			closed = nil
			giveUp = time.After(linger)
		case <-giveUp:
			c.end(errors.New("the peer did not read the last data"))
		case <-ticks:
			if n := c.silence.Load(); n >= 0 && c.silence.CompareAndSwap(n, n+1) && n+1 >= silentPings {
				c.end(fmt.Errorf("the peer was silent for %s", timeout))
			}
		}
	}
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.raw.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.raw.RemoteAddr() }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	_ = c.read.SetReadDeadline(t) // it fails for a closed pipe, which Read reports
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	_ = c.write.SetWriteDeadline(t) // it fails for a closed pipe, which Write reports
	return nil
}
