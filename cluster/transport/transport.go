// Package transport multiplexes all connections between nodes over one port.
//
// Every connection uses TLS 1.3, and its first byte, the Kind, selects the listener that receives it. All kinds except
// Join require a client certificate from the cluster's authority. RaftTransport runs raft's protocol on top.
package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/internal/sleep"
)

// Kind is the first byte of a connection.
type Kind byte

// The kinds of connections. Only Join accepts clients without a certificate of the cluster.
const (
	Raft    Kind = 'R'
	Forward Kind = 'F'
	Hub     Kind = 'H'
	Stream  Kind = 'S'
	Join    Kind = 'J'

	Recordings Kind = 'C'
)

// Options limit the resources that unknown clients can use. Zero values mean the defaults.
type Options struct {
	HandshakeTimeout time.Duration // for the handshake and the first byte together; 5 s
	MaxPending       int           // connections that have not sent their kind; a further one closes the oldest; 128
	// Dial opens the TCP connection; nil is the default. Tests use it to interrupt the network.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// AuthorizeInbound and AuthorizeOutbound decide about the node at the other end of an accepted or dialed
	// connection; an error closes it. They are not called for joining nodes. Nil accepts every certificate of
	// the authority.
	AuthorizeInbound  func(k Kind, p Peer) error
	AuthorizeOutbound func(k Kind, p Peer) error
	// Disconnected is called, from any goroutine, after the last accepted connection of one kind from a node was
	// closed. It may be nil.
	Disconnected func(k Kind, p Peer)
	// Announced provides a fallback for stale DNS records. Given an address with a host name, it returns the name of the
	// node there, and the same address with the IP address that the node has announced. It returns empty strings if it
	// knows none. It may be nil.
	Announced func(addr string) (node, direct string)
	Log       *slog.Logger
}

// Peer is the node at the other end of a connection, according to its certificate. It is zero if there was
// none.
type Peer struct{ Name, Instance string }

func peerOf(c *tls.Conn) Peer {
	certs := c.ConnectionState().PeerCertificates
	if len(certs) == 0 {
		return Peer{}
	}

	return Peer{Name: certs[0].Subject.CommonName, Instance: certs[0].Subject.SerialNumber}
}

func (o Options) withDefaults() Options {
	o.HandshakeTimeout = cmp.Or(o.HandshakeTimeout, 5*time.Second)
	o.MaxPending = cmp.Or(o.MaxPending, 128)

	if o.Dial == nil {
		o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", addr)
		}
	}

	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))

	return o
}

// Mux accepts connections of all kinds on one listener, which it owns, and dials other nodes. It is safe for
// concurrent use.
type Mux struct {
	opt    Options
	ln     net.Listener
	id     *pki.Holder
	queues map[Kind]*queue
	stop   context.CancelFunc
	ctx    context.Context
	wg     sync.WaitGroup

	mu      sync.Mutex
	open    map[*acceptedConn]struct{}          // accepted connections, which Close closes
	dialed  map[*dialedConn]tls.ConnectionState // connections to other nodes, after their handshake
	pending []net.Conn                          // accepted connections without a kind, the oldest first
}

// New starts to accept connections on ln with that identity.
func New(ln net.Listener, id *pki.Holder, opt Options) *Mux {
	opt = opt.withDefaults()
	m := &Mux{
		opt:    opt,
		ln:     ln,
		id:     id,
		dialed: map[*dialedConn]tls.ConnectionState{},
		queues: map[Kind]*queue{},
		open:   map[*acceptedConn]struct{}{},
	}

	m.ctx, m.stop = context.WithCancel(context.Background())
	for _, k := range []Kind{Raft, Forward, Hub, Stream, Recordings, Join} {
		m.queues[k] = &queue{conns: make(chan net.Conn), done: make(chan struct{}), addr: ln.Addr()}
	}

	m.wg.Add(1)
	go m.accept()
	return m
}

// Addr returns the address of the listener.
func (m *Mux) Addr() net.Addr { return m.ln.Addr() }

// Listener returns a listener for the connections of one kind. Closing it refuses that kind from then on.
func (m *Mux) Listener(k Kind) net.Listener { return m.queues[k] }

// Close stops listening and closes every accepted connection.
func (m *Mux) Close() error {
	m.stop()
	err := m.ln.Close()
	for _, q := range m.queues {
		_ = q.Close()
	}

	m.mu.Lock()
	open := slices.Collect(maps.Keys(m.open))
	m.mu.Unlock()
	for _, c := range open {
		_ = c.Close()
	}

	m.wg.Wait()
	return err
}

func (m *Mux) accept() {
	defer m.wg.Done()
	for {
		c, err := m.ln.Accept()
		if err != nil {
			if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}

			// Usually out of file descriptors: wait a moment.
			m.opt.Log.Warn("cluster port: accepting failed", "error", err)
			if !sleep.For(m.ctx, 50*time.Millisecond) {
				return
			}

			continue
		}

		m.addPending(c)
		m.wg.Add(1)
		go m.serveConn(c)
	}
}

// addPending adds a pending connection. Members send their kind within milliseconds, so if there are too many,
// the oldest belongs to an unknown client and is closed.
func (m *Mux) addPending(c net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.pending) >= m.opt.MaxPending {
		_ = m.pending[0].Close()
		m.pending = slices.Delete(m.pending, 0, 1)
	}

	m.pending = append(m.pending, c)
}

func (m *Mux) removePending(c net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.Index(m.pending, c); i >= 0 {
		m.pending = slices.Delete(m.pending, i, i+1)
	}
}

// serveConn performs the handshake on a newly accepted connection, and passes the connection to the listener for its
// kind. It closes the connection if the handshake fails, or if that listener or the mux is closed.
func (m *Mux) serveConn(plain net.Conn) {
	defer m.wg.Done()

	conn := &acceptedConn{Conn: tls.Server(plain, m.id.ServerTLS()), mux: m}
	m.mu.Lock()
	m.open[conn] = struct{}{}
	m.mu.Unlock()

	// Close may have collected the open connections just before this one was added.
	if m.ctx.Err() != nil {
		// accept has counted the connection as pending, which limits how many unidentified clients there can be.
		m.removePending(plain)
		_ = conn.Close()
		return
	}

	kind, err := m.handshake(conn)
	m.removePending(plain)
	if err != nil {
		// Port scanners cause this, so it is only a debug message.
		m.opt.Log.Debug("cluster port: connection refused", "remote", plain.RemoteAddr().String(), "error", err)
		_ = conn.Close()
		return
	}

	q := m.queues[kind]
	select {
	case q.conns <- conn:
	case <-q.done:
		_ = conn.Close()
	case <-m.ctx.Done():
		_ = conn.Close()
	}
}

// handshake completes the TLS handshake, reads the connection's kind (its first byte, which selects the service), and
// authorizes the peer, all within HandshakeTimeout. It records the peer and the kind in conn. Only Join connections are
// accepted without a client certificate, because a joining node has none yet.
func (m *Mux) handshake(conn *acceptedConn) (Kind, error) {
	if err := conn.SetDeadline(time.Now().Add(m.opt.HandshakeTimeout)); err != nil {
		return 0, fmt.Errorf("setting a deadline: %w", err)
	}

	if err := conn.HandshakeContext(m.ctx); err != nil {
		return 0, fmt.Errorf("handshake: %w", err)
	}

	var first [1]byte
	if _, err := io.ReadFull(conn, first[:]); err != nil {
		return 0, fmt.Errorf("reading the first byte: %w", err)
	}

	kind := Kind(first[0])
	if _, ok := m.queues[kind]; !ok {
		return 0, fmt.Errorf("first byte %#x is not a known kind", first[0])
	}

	conn.peer = peerOf(conn.Conn)
	conn.kind = kind
	conn.verified = conn.ConnectionState()
	if conn.peer.Name == "" && kind != Join {
		return 0, fmt.Errorf("kind %q needs a certificate of the cluster", string(rune(kind)))
	}

	// Set this before authorizing. If the membership changes right after our check, Reauthorize then checks the connection
	// again.
	conn.identified.Store(kind != Join)
	if kind != Join {
		if err := m.authorize(conn); err != nil {
			return 0, err
		}
	}

	if err := conn.SetDeadline(time.Time{}); err != nil {
		return 0, fmt.Errorf("clearing the deadline: %w", err)
	}

	return kind, nil
}

// Dial opens a connection of a kind to the node at addr. The context applies only to the dial and the
// handshake.
func (m *Mux) Dial(ctx context.Context, addr string, k Kind) (net.Conn, error) {
	if m.opt.Announced != nil {
		if node, direct := m.opt.Announced(addr); direct != "" {
			return m.dialEither(ctx, addr, node, direct, k)
		}
	}

	return m.dialNode(ctx, addr, k, m.opt)
}

// dialNode dials with this node's certificate, and remembers the connection for Reauthorize.
func (m *Mux) dialNode(ctx context.Context, addr string, k Kind, opt Options) (net.Conn, error) {
	plain := &dialedConn{mux: m}
	connect := opt.Dial
	opt.Dial = func(ctx context.Context, addr string) (_ net.Conn, err error) {
		plain.Conn, err = connect(ctx, addr)
		return plain, err
	}

	c, err := dial(ctx, addr, k, m.id.ClientTLS(), opt)
	if err != nil {
		return nil, err
	}

	verified := c.(*tls.Conn).ConnectionState()
	m.mu.Lock()
	m.dialed[plain] = verified
	m.mu.Unlock()
	if !m.id.Trusts(verified) { // Reauthorize has run during the handshake
		return nil, errors.Join(errRetired, plain.Close())
	}

	return c, nil
}

// dialedConn is the TCP connection below one that Dial has returned.
type dialedConn struct {
	net.Conn
	mux *Mux
}

// Close closes the connection and removes it from the mux.
func (c *dialedConn) Close() error {
	c.mux.mu.Lock()
	delete(c.mux.dialed, c)
	c.mux.mu.Unlock()
	return c.Conn.Close()
}

// Refused reports whether the machine at addr refuses connections, because no process listens there. One that is only
// busy accepts them.
func (m *Mux) Refused(ctx context.Context, addr string) bool {
	c, err := m.opt.Dial(ctx, addr)
	if err == nil {
		_ = c.Close()
	}

	return errors.Is(err, syscall.ECONNREFUSED)
}

// DialJoin opens a Join connection to a cluster of which only the authority's fingerprint is known, from a join
// token.
func DialJoin(ctx context.Context, addr, fingerprint string, opt Options) (net.Conn, error) {
	return dial(ctx, addr, Join, pki.PinnedTLS(fingerprint, pki.NodeName), opt.withDefaults())
}

// DialUnverified opens a Join connection to any server. The caller must authenticate it with the help of Binding.
func DialUnverified(ctx context.Context, addr string, opt Options) (net.Conn, error) {
	return dial(ctx, addr, Join, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}, opt.withDefaults())
}

// Binding returns a value that only the two ends of a connection of this package know (RFC 9266). A proof over it is
// useless on any other connection.
func Binding(c net.Conn) ([]byte, error) {
	cs := c.(interface{ ConnectionState() tls.ConnectionState }).ConnectionState()
	return cs.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, 32)
}

// dial connects to addr, performs the TLS handshake with cfg, authorizes the server unless k is Join, and sends k as
// the first byte. All of this is limited by ctx and opt.HandshakeTimeout, neither of which affects the returned
// connection.
func dial(ctx context.Context, addr string, k Kind, cfg *tls.Config, opt Options) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, opt.HandshakeTimeout)
	defer cancel()

	plain, err := opt.Dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", addr, err)
	}

	tlsConn := tls.Client(plain, cfg)
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		_ = plain.Close()
		return nil, fmt.Errorf("handshake with %s: %w", addr, err)
	}

	// A joining node knows no members yet, so it has nothing to authorize the server against.
	if k != Join && opt.AuthorizeOutbound != nil {
		if err := opt.AuthorizeOutbound(k, peerOf(tlsConn)); err != nil {
			_ = plain.Close()
			return nil, fmt.Errorf("connecting to %s: %w", addr, err)
		}
	}

	// Write takes no context, so apply its deadline to this one write. Setting a deadline fails only on a closed
	// connection, which Write reports.
	if d, ok := ctx.Deadline(); ok {
		_ = tlsConn.SetWriteDeadline(d)
	}

	if _, err := tlsConn.Write([]byte{byte(k)}); err != nil {
		_ = plain.Close()
		return nil, fmt.Errorf("writing to %s: %w", addr, err)
	}

	_ = tlsConn.SetWriteDeadline(time.Time{})
	return tlsConn, nil
}

// PeerOf returns the peer of an accepted connection.
func PeerOf(c net.Conn) Peer {
	if t, ok := c.(*acceptedConn); ok {
		return t.peer
	}

	return Peer{}
}

var errRetired = errors.New("the authority of the other node's certificate is no longer trusted")

func (m *Mux) authorize(c *acceptedConn) error {
	if !m.id.Trusts(c.verified) {
		return errRetired
	}

	if m.opt.AuthorizeInbound == nil {
		return nil
	}

	return m.opt.AuthorizeInbound(c.kind, c.peer)
}

// Reauthorize checks all open connections again, after a change of the trusted authorities or the members. It closes
// those whose peer's certificate is no longer trusted, and accepted connections that Options.AuthorizeInbound now
// refuses.
func (m *Mux) Reauthorize() {
	m.mu.Lock()
	open := slices.Collect(maps.Keys(m.open))
	dialed := maps.Clone(m.dialed)
	m.mu.Unlock()
	for c, verified := range dialed {
		if !m.id.Trusts(verified) {
			_ = c.Close()
		}
	}

	for _, t := range open {
		if !t.identified.Load() {
			continue
		}

		if err := m.authorize(t); err != nil {
			m.opt.Log.Info("cluster port: connection closed", "peer", t.peer.Name, "kind", string(rune(t.kind)), "error", err)
			_ = t.Close()
		}
	}
}

// acceptedConn is an accepted connection.
type acceptedConn struct {
	*tls.Conn
	mux        *Mux
	peer       Peer
	kind       Kind
	verified   tls.ConnectionState
	identified atomic.Bool // peer, kind and verified are known
}

// Close closes the connection and removes it from the mux.
func (t *acceptedConn) Close() error {
	t.mux.mu.Lock()
	_, open := t.mux.open[t]
	delete(t.mux.open, t)
	last := open && t.identified.Load() && !t.mux.isConnected(t.kind, t.peer)
	t.mux.mu.Unlock()
	err := closePlain(t.Conn)
	if last && t.mux.opt.Disconnected != nil {
		t.mux.opt.Disconnected(t.kind, t.peer)
	}

	return err
}

// isConnected reports whether an accepted connection of a kind from a node is open. The caller holds the lock.
func (m *Mux) isConnected(k Kind, p Peer) bool {
	for c := range m.open {
		if c.identified.Load() && c.kind == k && c.peer.Name == p.Name {
			return true
		}
	}

	return false
}

// closePlain closes the underlying TCP connection, since closing the TLS connection may wait for a blocked
// writer.
func closePlain(c net.Conn) error { return c.(*tls.Conn).NetConn().Close() }

// queue is the listener for one kind.
type queue struct {
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
	addr  net.Addr
}

// Accept waits for the next connection. It returns net.ErrClosed after Close.
func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

// Close makes Accept fail. It never fails itself.
func (q *queue) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}

// Addr returns the address of the port.
func (q *queue) Addr() net.Addr { return q.addr }
