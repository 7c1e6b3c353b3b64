package hub

import (
	"net"
	"sync"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// sendBufferLimit is the size at which a send buffer counts as full. Its connection then gets no deliveries
// and is not read from until the peer has read some data. The last message may exceed the limit.
const sendBufferLimit = 4 << 20

// sendBuffer collects the data for a peer, so that the hub's lock is never held while writing to a
// connection.
type sendBuffer struct {
	mu      sync.Mutex
	buf     []byte
	closed  bool          // later data is dropped
	wake    chan struct{} // signals new data to write
	drained chan struct{} // signals that write has taken the data
	stalled bool          // full has returned true since the last take
	held    int           // bytes that are not written yet
	payer   *payer        // uses held; nil: nobody
	added   int           // bytes since the last takeAdded
}

func newSendBuffer() *sendBuffer {
	return &sendBuffer{wake: make(chan struct{}, 1), drained: make(chan struct{}, 1)}
}

// add calls f to append data.
func (s *sendBuffer) add(f func(b []byte) []byte) {
	defer sleep.Wake(s.wake)

	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.closed {
		before := len(s.buf)
		s.buf = f(s.buf)
		s.hold(len(s.buf) - before)
		s.added += len(s.buf) - before
	}
}

// hold charges n bytes to the payer, or releases them if n is negative. The caller holds s.mu.
func (s *sendBuffer) hold(n int) {
	s.held += n
	if s.payer != nil {
		s.payer.add(n)
	}
}

// takeAdded returns how many bytes were added since the last call.
func (s *sendBuffer) takeAdded() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	n := s.added
	s.added = 0
	return n
}

func (s *sendBuffer) setPayer(p *payer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.payer = p
	p.add(s.held)
}

// discard drops any unwritten data and releases its memory charge. Call it after write has returned.
func (s *sendBuffer) discard() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = true
	s.buf = nil
	s.hold(-s.held)
}

// isFull reports whether the peer is reading too slowly: its buffered data exceeds sendBufferLimit, or its user's share
// of the hub's memory. A true result makes write call resume once it has emptied the buffer.
func (s *sendBuffer) isFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.buf) >= sendBufferLimit || (len(s.buf) > 0 && s.payer != nil && s.payer.exceeds()) {
		s.stalled = true
		return true
	}

	return false
}

// close ends write after the remaining data.
func (s *sendBuffer) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	sleep.Wake(s.wake)
}

// take returns the data and replaces it by an empty buffer that reuses spare.
func (s *sendBuffer) take(spare []byte) (buf []byte, closed, stalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	buf = s.buf
	s.buf = spare[:0]
	stalled = s.stalled
	s.stalled = false
	return buf, s.closed, stalled
}

// write is a connection's writer loop. It writes the buffered data to nc until the buffer is closed and empty, or a
// write fails or exceeds timeout.
//
// beat returns the negotiated heartbeat interval, or 0 if there is none. After half that interval without data, write
// sends a heartbeat frame. If the buffer was full, write calls resume after emptying it, so that deliveries continue.
func (s *sendBuffer) write(nc net.Conn, beat func() time.Duration, timeout time.Duration, resume func()) error {
	var buf []byte
	idle := time.NewTimer(time.Hour)
	defer idle.Stop()
	for {
		heartbeatDue := s.waitForData(idle, beat)

		// The previous slice becomes the new buffer, unless a large message has inflated it.
		if cap(buf) > 1<<20 {
			buf = nil
		}

		var closed, stalled bool
		buf, closed, stalled = s.take(buf)
		charged := len(buf) // heartbeats are not charged to the memory limit
		if len(buf) == 0 && heartbeatDue {
			buf = appendFrame(buf, frameHeartbeat, 0, nil)
		}

		if err := s.flush(nc, buf, charged, timeout); err != nil {
			return err
		}

		// Wake the connection's reader, which stops reading while this buffer is full.
		sleep.Wake(s.drained)
		if stalled {
			resume()
		}

		if closed {
			return nil
		}
	}
}

// waitForData blocks until data is added, the buffer is closed, or the idle time has passed. It returns true if a
// heartbeat is due.
func (s *sendBuffer) waitForData(idle *time.Timer, beat func() time.Duration) (heartbeatDue bool) {
	if interval := beat(); interval > 0 {
		idle.Reset(interval / 2)
	} else {
		idle.Reset(time.Hour)
	}

	select {
	case <-s.wake:
		return false
	case <-idle.C:
		return beat() > 0
	}
}

// flush writes buf to nc, and then releases the bytes that were charged for it.
func (s *sendBuffer) flush(nc net.Conn, buf []byte, charged int, timeout time.Duration) error {
	if len(buf) == 0 {
		return nil
	}

	if err := nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}

	if _, err := nc.Write(buf); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.hold(-charged)
	return nil
}
