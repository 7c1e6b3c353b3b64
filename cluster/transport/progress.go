package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Raft gives each request a fixed deadline, which a large request on a slow link can never meet. The connections in
// this file time out only when a request stops making progress.
//
// The sender can't see progress by itself, because its writes return as soon as the kernel has buffered them, which can
// be megabytes ahead of the receiver. So the receiver reports it. Everything that the receiver sends is framed by a
// two-byte length, and an empty frame means that more of the request has arrived. A request that arrives within
// progressInterval gets no report.
const (
	progressInterval = time.Second // between two reports of progress
	// requestTimeout is how long a receiver waits for the rest of a request. Raft reads a snapshot in its main goroutine,
	// so a dead connection must not hold it for long.
	requestTimeout = 3 * rpcTimeout
	// maxWriteSilence limits the time for which a peer may read nothing of a snapshot, because its disk is busy.
	maxWriteSilence = loadFactor * rpcTimeout
)

var errNoProgress = errors.New("the node has stopped receiving and responding")

// senderConn is the dialing end of a raft connection.
type senderConn struct {
	net.Conn
	hangUp         func() error         // closes Conn
	allowedSilence func() time.Duration // how long the peer may be silent, if that is longer than rpcTimeout

	responses *io.PipeReader
	incoming  *io.PipeWriter
	opened    time.Time
	lastFrame atomic.Int64 // since opened
}

// newSenderConn wraps conn. It calls receiving whenever the peer reports progress with a request.
func newSenderConn(
	conn net.Conn, hangUp func() error, allowedSilence func() time.Duration, receiving func(),
) *senderConn {
	c := &senderConn{Conn: conn, hangUp: hangUp, allowedSilence: allowedSilence, opened: time.Now()}
	c.responses, c.incoming = io.Pipe()

	// Reports of progress arrive while raft is still writing, so they need their own reader.
	go func() {
		err := readFrames(conn, c.incoming, func(isReport bool) {
			c.lastFrame.Store(int64(time.Since(c.opened)))
			if isReport {
				receiving()
			}
		})
		_ = c.incoming.CloseWithError(err)
	}()

	return c
}

// readFrames copies the content of the frames in r to w until either fails. It calls arrived for each frame.
func readFrames(r io.Reader, w io.Writer, arrived func(isReport bool)) error {
	in := bufio.NewReader(r)
	var frame []byte
	for {
		var header [2]byte
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return err
		}

		size := int(binary.BigEndian.Uint16(header[:]))
		arrived(size == 0)
		if size == 0 {
			continue
		}

		frame = slices.Grow(frame[:0], size)[:size]
		if _, err := io.ReadFull(in, frame); err != nil {
			return err
		}

		if _, err := w.Write(frame); err != nil {
			return err
		}
	}
}

func (c *senderConn) Read(p []byte) (int, error) {
	defer c.watch(math.MaxInt64)()
	return c.responses.Read(p)
}

func (c *senderConn) Write(p []byte) (int, error) {
	defer c.watch(maxWriteSilence)()
	return c.Conn.Write(p)
}

// watch closes the connection if the peer is silent for too long before stop is called. limit limits c.allowedSilence.
func (c *senderConn) watch(limit time.Duration) (stop func()) {
	start := time.Since(c.opened)
	var mu sync.Mutex
	var timer *time.Timer // nil after stop
	check := func() {
		mu.Lock()
		defer mu.Unlock()

		silence := time.Since(c.opened) - max(start, time.Duration(c.lastFrame.Load()))
		switch {
		case timer == nil:
		case silence < rpcTimeout:
			timer.Reset(rpcTimeout - silence)
		case silence < min(c.allowedSilence(), limit):
			timer.Reset(rpcTimeout)
		default:
			_ = c.incoming.CloseWithError(errNoProgress)
			_ = c.hangUp()
		}
	}

	mu.Lock()
	defer mu.Unlock()

	timer = time.AfterFunc(rpcTimeout, check)
	return func() {
		mu.Lock()
		defer mu.Unlock()

		timer.Stop()
		timer = nil
	}
}

// SetDeadline ignores raft's fixed deadline.
func (*senderConn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline ignores raft's fixed deadline.
func (*senderConn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline ignores raft's fixed deadline.
func (*senderConn) SetWriteDeadline(time.Time) error { return nil }

func (c *senderConn) Close() error {
	_ = c.responses.Close()
	return c.hangUp()
}

// receiverConn is the accepting end of a raft connection. Raft reads a request and then writes its response, so the
// methods are never called concurrently.
type receiverConn struct {
	net.Conn
	inRequest  bool      // something was read after the last response
	nextReport time.Time // when progress with that request is to be reported
}

func (c *receiverConn) Read(p []byte) (int, error) {
	// A connection may be idle between requests for any length of time.
	var deadline time.Time
	if c.inRequest {
		deadline = time.Now().Add(requestTimeout)
	}

	if err := c.SetReadDeadline(deadline); err != nil {
		return 0, err
	}

	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err
	}

	switch now := time.Now(); {
	case !c.inRequest:
		c.inRequest = true
		c.nextReport = now.Add(progressInterval)
	case !now.Before(c.nextReport):
		c.nextReport = now.Add(progressInterval)
		err = c.writeFrame(nil)
	}

	return n, err
}

func (c *receiverConn) Write(p []byte) (int, error) {
	c.inRequest = false
	written := 0
	for part := range slices.Chunk(p, math.MaxUint16) {
		if err := c.writeFrame(part); err != nil {
			return written, err
		}

		written += len(part)
	}

	return written, nil
}

func (c *receiverConn) writeFrame(content []byte) error {
	frame := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(content)), uint16(len(content)))
	_, err := c.Conn.Write(append(frame, content...))
	return err
}
