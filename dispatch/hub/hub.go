// Package hub is the AMQP 0-9-1 broker that is embedded in every node, so that small installations do not need
// RabbitMQ.
//
// It implements only the features that Muster uses, keeps messages in memory, and checks logins and permissions with
// the policy of package bus. See DESIGN.md.
package hub

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Authenticator checks logins, like *bus.Policy. An error that wraps bus.ErrLogin means that the login is
// refused, any other that it could not be checked. The peer gets 403 in both cases.
type Authenticator interface {
	Authenticate(ctx context.Context, user, password string) (bus.Identity, error)
	// Deleted reports whether an agent or token that has logged in does not exist any more.
	Deleted(ctx context.Context, id bus.Identity) bool
}

// Fault injects faults in tests. For each published message it returns the delays after which a copy is
// routed; none means that the message is lost. The message is confirmed in any case.
type Fault func(exchange, key string) []time.Duration

// Config configures a hub. Zero values mean the defaults.
type Config struct {
	Auth      Authenticator // required for Serve, unless it is for streams only
	Log       *slog.Logger  // nil disables it
	Guard     *panics.Guard // lets a panic end only its connection; may be nil
	Heartbeat time.Duration // 15 s; a peer that is silent for two intervals counts as dead
	// HandshakeTimeout limits the wait for a peer's first bytes, and separately the time from getting a login slot until
	// connection.open. The wait for that slot may take half as long. The default is 10 seconds.
	HandshakeTimeout time.Duration
	WriteTimeout     time.Duration // 20 s; a peer that reads nothing for so long counts as dead
	Limits           limits.Limits // limits.Default()
	// Organization returns the id of the organization of an agent or token. Nil: each is one of its own.
	Organization func(bus.Identity) string
	// IsOrganization reports whether an organization with that id exists. Nil: the claims of bus.OrganizationProtocol are
	// ignored.
	IsOrganization func(id string) bool
	// ReportRepeats is how long the hub collects the heartbeats of agents that repeat their previous one, to deliver them
	// as one list of wire.Repeat. Zero: it delivers each heartbeat, as other brokers do.
	ReportRepeats time.Duration
	FrameMax      int // 128 KiB
	Fault         Fault
	// Stream gets the connections of Serve that ask for wire.StreamProtocol, after the TLS handshake. They count as not
	// logged in until it returns. It owns the connection unless it returns an error. Nil: the hub accepts no streams.
	Stream func(ctx context.Context, conn net.Conn) error
	// TurnAway reports whether agents should use another node. While it is true, the hub disconnects them and refuses new
	// connections. It must not block. Nil: never.
	TurnAway func() bool
	// IsProxy reports whether an address belongs to a load balancer. The hub reports no address for the machines that
	// connect through one. Nil: there is none.
	IsProxy func(netip.Addr) bool
}

func (c *Config) defaults() {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))

	if c.TurnAway == nil {
		c.TurnAway = func() bool { return false }
	}

	if c.IsProxy == nil {
		c.IsProxy = func(netip.Addr) bool { return false }
	}

	c.Heartbeat = cmp.Or(c.Heartbeat, 15*time.Second)
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, 10*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 20*time.Second)
	if c.Limits == (limits.Limits{}) {
		c.Limits = limits.Default()
	}

	c.FrameMax = cmp.Or(c.FrameMax, 128<<10)
	c.FrameMax = max(c.FrameMax, frameMinMax)
}

// Stats contains the numbers of objects and messages in a hub.
type Stats struct {
	Connections, Queues, Consumers int
	Ready, Unacked                 int    // messages
	Published                      uint64 // since the start
	Dropped                        uint64 // since the start: too old, or beyond a limit
	LoginsRefused, LoginsShed      uint64 // since the start; shed: closed before the handshake
}

// Hub is the broker. It is safe for concurrent use.
type Hub struct {
	cfg Config
	wg  sync.WaitGroup

	logins      *loginQueue
	userLogins  *limits.Rates  // of a user from an address
	connections *limits.Shares // connections of organizations
	methods     *limits.Rates  // of users
	bytes       *limits.Rates  // of users
	reports     *limits.Rates  // of limits in the log
	fromAgents  *limits.Shares // bytes of messages from users, and those in their send buffers
	toAgents    *limits.Shares // bytes of messages from the orchestrator, by queue

	mu        sync.Mutex // protects the fields below and all exchanges, queues, consumers and deliveries
	exchanges map[string]*exchange
	queues    map[string]*queue
	conns     map[*conn]bool
	listeners map[net.Listener]bool
	users     map[string]map[*conn]bool // connections by user name
	silent    silentConns
	repeating map[*conn]bool // their last heartbeat is for the next report
	reportDue bool           // a timer runs for it
	names     uint64         // last number of a generated name
	swept     time.Time
	closed    bool
	stats     Stats // only those since the start
}

// burst is the number of seconds for which a user may save up what it is allowed to send.
const burst = 10

// New returns a hub (an in-memory AMQP broker) that has only the standard AMQP exchanges, and sets up its rate and
// memory limits from cfg.Limits. Call Serve and ServeTrusted to accept connections.
func New(cfg Config) *Hub {
	cfg.defaults()
	l := cfg.Limits
	h := &Hub{
		cfg:         cfg,
		logins:      newLoginQueue(l),
		repeating:   map[*conn]bool{},
		userLogins:  limits.NewRates(l.LoginsPerUser, l.ConnectionsPerToken),
		connections: limits.NewShares(l.Connections),
		// These two rates are sized for the machines that share an enrollment token. conn.pace charges a single agent a
		// multiple.
		methods: limits.NewRates(machinesPerToken*l.MessagesPerSecond, int(machinesPerToken*burst*l.MessagesPerSecond)),
		bytes:   limits.NewRates(float64(machinesPerToken*l.BytesPerSecond), machinesPerToken*burst*l.BytesPerSecond),
		// This rate allows one log message per minute for each user and limit that it reaches.
		reports:    limits.NewRates(1./60, 1),
		fromAgents: limits.NewShares(l.BrokerBytes),
		toAgents:   limits.NewShares(l.BrokerBytes),
		silent:     silentConns{by: map[string][]*conn{}},
		exchanges:  make(map[string]*exchange),
		queues:     make(map[string]*queue),
		conns:      make(map[*conn]bool),
		listeners:  make(map[net.Listener]bool),
		users:      make(map[string]map[*conn]bool),
	}

	// The exchange with the empty name is AMQP's default exchange, which routes by queue name.
	for name, kind := range map[string]string{
		"":           kindDirect,
		"amq.direct": kindDirect,
		"amq.fanout": kindFanout,
		"amq.topic":  kindTopic,
	} {
		h.exchanges[name] = newExchange(name, kind, true)
	}

	return h
}

// ErrClosed is returned by Serve and ServeTrusted if the hub is closed.
var ErrClosed = errors.New("hub is closed")

// Serve accepts connections of agents on ln, with TLS if config is not nil. It returns nil when ctx ends,
// ErrClosed after Close, or an error of the listener, after closing ln and its connections.
func (h *Hub) Serve(ctx context.Context, ln net.Listener, config *tls.Config) error {
	if h.cfg.Auth == nil && h.cfg.Stream == nil {
		return errors.New("hub: Config.Auth is not set")
	}

	if config != nil {
		config = h.serverTLS(config)
	}

	return h.serve(ctx, ln, func(nc net.Conn) *conn { return newConn(h, nc, config, false) })
}

// ServeTrusted is Serve for the cluster port, where TLS has identified the peer as a member. All its
// connections are the orchestrator's, whatever their user and password.
func (h *Hub) ServeTrusted(ctx context.Context, ln net.Listener) error {
	return h.serve(ctx, ln, func(nc net.Conn) *conn { return newConn(h, nc, nil, true) })
}

// serve implements Serve and ServeTrusted. It accepts connections on ln, turns each into a conn with wrap, and runs it
// in its own goroutine. It also runs the periodic sweep.
//
// When ctx ends or ln fails, serve tells the peers that the broker is stopping, and waits for their connections to end.
// It returns ErrClosed if the hub was closed, nil if ctx ended, and otherwise the listener's error.
func (h *Hub) serve(ctx context.Context, ln net.Listener, wrap func(net.Conn) *conn) error {
	h.mu.Lock()
	if h.closed {
		h.mu.Unlock()
		_ = ln.Close() // nothing was accepted yet
		return ErrClosed
	}

	h.listeners[ln] = true
	h.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup // the goroutines of this listener
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() })
	running.Go(func() { h.sweep(ctx) })
	err := h.accept(ctx, ln, func(nc net.Conn) {
		c := wrap(nc)

		// admit fails if the hub is closed. Otherwise it adds the connection to h.wg, for which Close waits.
		if !h.admit(c) {
			_ = nc.Close()
			return
		}

		running.Go(func() {
			defer h.wg.Done()

			done := context.AfterFunc(ctx, func() { c.closeWith(amqpErrorf(codeForced, "broker is stopping")) })
			defer done()
			c.run(ctx)
		})
	})

	cancel()
	stop()
	_ = ln.Close()
	running.Wait()
	h.mu.Lock()
	delete(h.listeners, ln)
	closed := h.closed
	h.mu.Unlock()
	if closed {
		return ErrClosed
	}

	return err
}

// accept calls use for each connection until the listener is closed. It returns nil if ctx has ended.
func (h *Hub) accept(ctx context.Context, ln net.Listener, use func(net.Conn)) error {
	for {
		nc, err := ln.Accept()
		if err == nil {
			use(nc)
			continue
		}

		if ctx.Err() != nil {
			return nil //nolint:nilerr // serve closed the listener in order to stop
		}

		if errors.Is(err, net.ErrClosed) || !errors.As(err, new(net.Error)) {
			return fmt.Errorf("hub: accept: %w", err)
		}

		h.cfg.Log.WarnContext(ctx, "hub: accept", "error", err) // for example, too many open files
		sleep.For(ctx, 50*time.Millisecond)
	}
}

// removeConn releases everything that an ended connection holds: its place in the connection limits, its consumers, its
// incomplete messages and its exclusive queues. Unacknowledged messages are requeued for other consumers. Calling it
// again has no effect.
func (h *Hub) removeConn(c *conn) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.conns[c] {
		return
	}

	delete(h.conns, c)
	delete(h.repeating, c) // the report could arrive after a heartbeat of the agent's next connection
	h.silent.remove(c)
	if userConns := h.users[c.identity.User]; userConns[c] {
		delete(userConns, c)

		// Only untrusted connections have a payer. They count against their organization, the first element of its path.
		if c.payer != nil {
			h.connections.Add(-1, c.payer.path[0])
		}

		if len(userConns) == 0 {
			delete(h.users, c.identity.User)
		}
	}

	// Remove all consumers before any message is requeued, or it could be delivered to this connection again.
	for _, ch := range c.channels {
		for _, subscriber := range ch.consumers {
			h.removeConsumer(subscriber)
		}
	}

	for _, ch := range c.channels {
		ch.dropIncoming()
		h.dropChannel(ch)
	}

	for q := range c.exclusive {
		h.deleteQueue(q)
	}
}

const sweepInterval = 2 * time.Second

// sweep drops expired messages and disconnects deleted users, or all agents if Config.TurnAway says so, every
// sweepInterval until ctx ends. Each listener runs it, so a round is skipped if another listener has just made one.
func (h *Hub) sweep(ctx context.Context) {
	for sleep.For(ctx, sweepInterval) {
		now := time.Now()
		h.mu.Lock()
		if now.Sub(h.swept) < sweepInterval*3/4 {
			h.mu.Unlock()
			continue
		}

		h.swept = now
		for _, q := range h.queues {
			h.expire(q, now)
		}

		users := slices.Collect(maps.Keys(h.users))
		h.mu.Unlock()
		if h.cfg.TurnAway() {
			h.disconnectAgents()
		}

		h.disconnectDeleted(users...)
	}
}

// Close closes all connections with the reason CONNECTION_FORCED and drops all messages.
func (h *Hub) Close() error {
	h.stop(func(c *conn) { c.closeWith(amqpErrorf(codeForced, "broker is stopping")) })
	return nil
}

// Kill closes all connections without a message, like the loss of the machine. It is for tests.
func (h *Hub) Kill() { h.stop(func(c *conn) { c.abort() }) }

func (h *Hub) stop(with func(*conn)) {
	h.mu.Lock()
	h.closed = true
	conns := slices.Collect(maps.Keys(h.conns))
	listeners := slices.Collect(maps.Keys(h.listeners))
	h.mu.Unlock()
	for _, c := range conns { // before the listeners, whose end would make Serve close the connections
		with(c)
	}

	for _, ln := range listeners {
		_ = ln.Close() // Serve returns the error
	}

	h.wg.Wait()
}

// Disconnect closes the user's connections and returns their number.
func (h *Hub) Disconnect(user string) int {
	h.mu.Lock()
	conns := slices.Collect(maps.Keys(h.users[user]))
	h.mu.Unlock()
	for _, c := range conns {
		c.closeWith(amqpErrorf(codeForced, "disconnected by the orchestrator"))
	}

	return len(conns)
}

// disconnectAgents closes the connections of all users except the orchestrator.
func (h *Hub) disconnectAgents() {
	h.mu.Lock()
	var agents []*conn
	for _, conns := range h.users {
		for c := range conns {
			if !c.trusted {
				agents = append(agents, c)
			}
		}
	}

	h.mu.Unlock()
	for _, c := range agents {
		c.closeWith(amqpErrorf(codeForced, "this node has lost contact with its cluster: connect to another node"))
	}
}

// disconnectDeleted closes the connections of those users whose agent or enrollment token was deleted.
func (h *Hub) disconnectDeleted(users ...string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for _, user := range users {
		h.cfg.Guard.Visit("find deleted agent", user, func() {
			if id, ok := bus.ParseUser(user); ok && id.Role != bus.RoleOrchestrator && h.cfg.Auth.Deleted(ctx, id) {
				h.Disconnect(user)
			}
		})
	}
}

// Stats returns the current numbers.
func (h *Hub) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()

	s := h.stats
	s.Connections = len(h.conns)
	s.Queues = len(h.queues)
	for _, q := range h.queues {
		s.Ready += len(q.ready)
		s.Unacked += q.unacked
		s.Consumers += len(q.consumers)
	}

	return s
}
