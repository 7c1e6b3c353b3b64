package hub

import (
	"net"
	"sync"
	"time"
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

func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// add calls f to append data.
func (s *sendBuffer) add(f func(b []byte) []byte) {
	s.mu.Lock()
	if !s.closed {
		before := len(s.buf)
		s.buf = f(s.buf)
		s.hold(len(s.buf) - before)
		s.added += len(s.buf) - before
	}

	s.mu.Unlock()
	signal(s.wake)
}

// hold counts n bytes. The caller holds the lock.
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

// discard drops what write has left, after its end.
func (s *sendBuffer) discard() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = true
	s.buf = nil
	s.hold(-s.held)
}

// full reports whether the peer reads too slowly: the data for it exceeds a limit, or its share of the memory for
// messages.
func (s *sendBuffer) full() bool {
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
	signal(s.wake)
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

// write writes the data to nc until the buffer is closed and empty, or nc fails. After half of beat without
// data it sends a heartbeat. It calls resume when a buffer that was full has been taken.
func (s *sendBuffer) write(nc net.Conn, beat func() time.Duration, timeout time.Duration, resume func()) error {
	var buf []byte
	idle := time.NewTimer(time.Hour)
	defer idle.Stop()
	for {
		if b := beat(); b > 0 {
			idle.Reset(b / 2)
		} else {
			idle.Reset(time.Hour)
		}

		heartbeat := false
		select {
		case <-s.wake:
		case <-idle.C:
			heartbeat = beat() > 0
		}

		var closed, stalled bool
		if cap(buf) > 1<<20 {
			buf = nil // do not keep the memory of a large message
		}

		buf, closed, stalled = s.take(buf)
		counted := len(buf)
		if len(buf) == 0 && heartbeat {
			buf = appendFrame(buf, frameHeartbeat, 0, nil)
		}

		if len(buf) > 0 {
			if err := nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
				return err
			}

			if _, err := nc.Write(buf); err != nil {
				return err
			}

			s.mu.Lock()
			s.hold(-counted)
			s.mu.Unlock()
		}

		signal(s.drained)
		if stalled {
			resume()
		}

		if closed {
			return nil
		}
	}
}
