package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster/transport"
)

// Outcomes of a request without a response. errNotDone: nothing was done, so the request can be repeated.
// errUnknown: it may have been done, or may still be.
var (
	errNotDone = errors.New("not done")
	errUnknown = errors.New("outcome unknown")
)

// handler answers the requests of other nodes. It must be safe for concurrent use.
type handler func(ctx context.Context, peer transport.Peer, op byte, body []byte) ([]byte, error)

// rpc exchanges requests and responses with other nodes. Each connection carries many at a time.
type rpc struct {
	mux    *transport.Mux
	handle handler
	max    int64 // bytes of unanswered requests on one connection
	log    *slog.Logger
	ctx    context.Context
	stop   context.CancelFunc
	wg     sync.WaitGroup

	maxSilence time.Duration // see link

	mu    sync.Mutex
	links map[linkKey]*link
}

// linkKey identifies a connection to a node. Commits and large commits have their own connections, so that a
// request never waits for commits, nor a small commit for large ones. So do comparisons, which raft depends on: other
// requests have short timeouts, and close a connection on a link with a high latency. The requests that replace
// a leader on such a link share that connection. Samples have their own, because they are meant to time out.
type linkKey struct {
	addr          string
	commit, large bool
	patient       bool
	sample        bool
}

func newRPC(mux *transport.Mux, h handler, timing Timing, log *slog.Logger) *rpc {
	r := &rpc{
		mux:        mux,
		handle:     h,
		max:        int64(timing.QueueBytes),
		maxSilence: timing.Attempt,
		log:        log,
		links:      map[linkKey]*link{},
	}

	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// start begins to handle requests. It is separate from newRPC because a handler may make calls of its own, and so must
// not run before the caller has stored r.
func (r *rpc) start() { r.wg.Go(func() { r.serve(r.mux.Listener(transport.Forward)) }) }

func (r *rpc) close() {
	r.stop()
	_ = r.mux.Listener(transport.Forward).Close()
	r.mu.Lock()
	for _, l := range r.links {
		l.fail(net.ErrClosed)
	}

	r.mu.Unlock()
	r.wg.Wait()
}

// maxOpen bounds the requests on one connection that are being answered.
const maxOpen = 4096

func (r *rpc) serve(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}

		r.wg.Go(func() { r.serveConn(c) })
	}
}

// serveConn reads requests from an accepted connection until it breaks or r is closed. Each request is handled in its
// own goroutine, with the timeout that the sender specified, so responses may be sent out of order.
func (r *rpc) serveConn(c net.Conn) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()

	// Closing the connection interrupts the read below.
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	defer c.Close()

	peer := transport.PeerOf(c)
	slots := make(chan struct{}, maxOpen)
	out := &sender{conn: c, failed: func(error) { _ = c.Close() }}
	in := bufio.NewReaderSize(c, 64<<10)
	for {
		f, err := readFrame(in)
		if err != nil {
			if errors.Is(err, errFrame) {
				r.log.Warn("a node sent an invalid message", "peer", peer.Name, "error", err)
			}

			return
		}

		select {
		// With maxOpen requests in progress, stop reading until one finishes.
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}

		r.wg.Go(func() {
			defer func() { <-slots }()

			ctx, cancel := context.WithTimeout(ctx, f.timeout)
			defer cancel()

			resp := frame{id: f.id, op: opOK}
			var err error
			if resp.body, err = r.handle(ctx, peer, f.op, f.body); err != nil {
				resp.op = opErr
				resp.body = encodeError(err)
			}

			out.send(resp)
		})
	}
}

// call sends a request to the node at addr and waits for the response or the end of ctx. The deadline is sent
// along. An error wraps errNotDone or errUnknown.
func (r *rpc) call(ctx context.Context, addr string, op byte, body []byte) ([]byte, error) {
	l, err := r.link(ctx, linkKey{
		addr:    addr,
		commit:  op == opCommit,
		large:   op == opCommit && len(body) > largeCommit,
		patient: op == opCompare || op == opMeasure || op == opResign,
		sample:  op == opSample,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotDone, err)
	}

	size := int64(len(body))
	defer l.bytes.Add(-size)
	if l.bytes.Add(size) > r.max {
		return nil, fmt.Errorf("%w: %w", errNotDone, errQueueFull())
	}

	return l.call(ctx, op, body)
}

// link returns a working connection, and opens a new one if necessary.
func (r *rpc) link(ctx context.Context, key linkKey) (*link, error) {
	r.mu.Lock()
	l := r.links[key]
	if l == nil || l.brokenBy() != nil {
		if r.ctx.Err() != nil {
			r.mu.Unlock()
			return nil, net.ErrClosed
		}

		l = &link{ready: make(chan struct{}), dead: make(chan struct{}), pending: map[uint64]chan frame{}}
		if !key.sample { // a late sample must stop using the network at once
			l.maxSilence = r.maxSilence
		}

		r.links[key] = l
		r.wg.Go(func() { r.dial(key.addr, l) })
	}

	r.mu.Unlock()
	select {
	case <-l.ready:
		return l, nil
	case <-l.dead:
		return nil, l.brokenBy()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// dial connects l to addr, and then delivers each response to the call that is waiting for it. It returns when the
// connection breaks, and marks l as failed, which wakes all waiting calls.
func (r *rpc) dial(addr string, l *link) {
	ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
	c, err := r.mux.Dial(ctx, addr, transport.Forward)
	cancel()
	if err != nil {
		l.fail(err)
		return
	}

	defer c.Close()

	// The link was closed while we were dialing.
	if !l.open(c) {
		return
	}

	in := bufio.NewReaderSize(c, 64<<10)
	for {
		f, err := readFrame(in)
		if err != nil {
			l.fail(err)
			return
		}

		l.mu.Lock()

		// failIfSilent uses this to tell a slow request from a dead connection.
		l.lastResponse = time.Now()
		waiter := l.pending[f.id]
		delete(l.pending, f.id)
		l.mu.Unlock()

		// The caller may have given up. If not, its channel is buffered, so this never blocks.
		if waiter != nil {
			waiter <- f
		}
	}
}

// link is the client side of a connection to another node. It breaks once and is then replaced.
type link struct {
	ready, dead chan struct{}
	bytes       atomic.Int64  // of unanswered requests
	maxSilence  time.Duration // how long a request must go without any response before its timeout breaks the link

	mu           sync.Mutex
	out          *sender // nil until ready
	err          error
	next         uint64
	lastResponse time.Time
	pending      map[uint64]chan frame
}

// open makes the link ready. It returns false if the link was closed meanwhile.
func (l *link) open(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.err != nil {
		return false
	}

	l.out = &sender{conn: c, failed: l.fail}
	close(l.ready)
	return true
}

func (l *link) brokenBy() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *link) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.err != nil {
		return
	}

	l.err = err
	close(l.dead)
	if l.out != nil {
		_ = l.out.conn.Close()
	}
}

// timeoutOf returns the timeout to send with a request. It is slightly shorter than the caller's own, so that a
// definite "nothing was done" response arrives before the caller gives up.
func timeoutOf(ctx context.Context) time.Duration {
	const longest = math.MaxUint32 * time.Millisecond
	d, ok := ctx.Deadline()
	if !ok {
		return longest
	}

	left := time.Until(d)
	return min(max(left-min(left/8, 250*time.Millisecond), time.Millisecond), longest)
}

// call sends a request and waits for its response, the failure of the connection, or the end of ctx. In the last two
// cases the request may have been handled, so the error wraps errUnknown.
func (l *link) call(ctx context.Context, op byte, body []byte) ([]byte, error) {
	wait := make(chan frame, 1)
	l.mu.Lock()
	l.next++
	id := l.next
	l.pending[id] = wait
	l.mu.Unlock()
	sent := time.Now()
	l.out.send(frame{id: id, timeout: timeoutOf(ctx), op: op, body: body})
	select {
	case f := <-wait:
		return responseBody(f)
	case <-l.dead:
		select { // the response may have arrived with the last bytes
		case f := <-wait:
			return responseBody(f)
		default:
			return nil, fmt.Errorf("%w: %w", errUnknown, l.brokenBy())
		}
	case <-ctx.Done():
		l.mu.Lock()
		delete(l.pending, id)
		l.mu.Unlock()

		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			l.failIfSilent(sent)
		}

		return nil, fmt.Errorf("%w: %w", errUnknown, context.Cause(ctx))
	}
}

// failIfSilent breaks the link if nothing at all has arrived since a request was sent. TCP would take minutes to notice
// that the connection is dead.
func (l *link) failIfSilent(sent time.Time) {
	// Other calls share the connection, so one caller's short timeout must not decide for them.
	if left := l.maxSilence - time.Since(sent); left > 0 {
		time.AfterFunc(left, func() { l.failIfSilent(sent) })
		return
	}

	l.mu.Lock()
	isSilent := l.lastResponse.Before(sent)
	l.mu.Unlock()

	if isSilent {
		l.fail(errors.New("the node does not answer"))
	}
}

func responseBody(f frame) ([]byte, error) {
	if f.op == opOK {
		return f.body, nil
	}

	return nil, decodeError(f.body)
}

const (
	writeTimeout = 3 * time.Second // after which a connection is closed if the peer reads nothing
	// maxUnsent limits the bytes queued for one connection. It is far more than the bounded requests and responses need.
	maxUnsent = 64 << 20
)

// sender writes frames to a connection. Frames that arrive during a write are sent together in the next one.
type sender struct {
	conn   net.Conn
	failed func(error) // called when writing fails

	mu      sync.Mutex
	buf     []byte
	spare   []byte // reused for the next buf
	writing bool
	broken  bool
}

// send queues a frame without waiting. It does nothing after the connection has failed.
func (s *sender) send(f frame) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.broken {
		return
	}

	if len(s.buf) > maxUnsent {
		s.broken = true
		s.failed(errors.New("the node reads nothing"))
		return
	}

	s.buf = f.encode(s.buf)
	if !s.writing {
		s.writing = true
		go s.flush()
	}
}

// flush writes queued frames until there are none left or a write fails. Only one flush runs at a time. It swaps
// buffers and releases the lock during each write, so that send never waits for the network.
func (s *sender) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.buf) > 0 {
		b := s.buf

		// New frames collect in the spare buffer while b is being written.
		s.buf = s.spare[:0]
		s.spare = nil
		s.mu.Unlock()
		_ = s.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, err := s.conn.Write(b)
		s.mu.Lock()
		if err != nil {
			s.broken = true
			s.buf = nil
			s.failed(err)
			return
		}

		if cap(b) <= 1<<20 { // do not keep a buffer that grew in a burst
			s.spare = b
		}
	}

	s.writing = false
}
