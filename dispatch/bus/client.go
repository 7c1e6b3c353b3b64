package bus

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/internal/sleep"
)

// Config configures a connection to the bus.
type Config struct {
	// URLs are the endpoints, amqp:// or amqps://, tried in turn. The path is the virtual host; the default
	// is "/".
	URLs []string
	// Fallbacks returns more URLs, which are tried after URLs. It is called for each round of attempts, and may be
	// nil. Invalid URLs are ignored, as are those without TLS if the first of URLs has it.
	Fallbacks func() []string
	// TLS is used for amqps. Nil means the system's CAs and the host name in the URL.
	TLS *tls.Config
	// Login returns user and password for each connection. Nil means those in the URL.
	Login func(ctx context.Context) (user, password string, err error)
	// Refused is called after each refused login. If it returns an error, Run ends with it. Nil does nothing.
	Refused func(ctx context.Context) error
	// Untrusted is called when a round of attempts has failed, and the certificate of a broker was not trusted. If it
	// returns an error, Run ends with it. Nil does nothing.
	Untrusted func(ctx context.Context) error
	// Failed is called with the cause after each failed attempt, and when a connection was lost. Nil does nothing.
	Failed func(err error)
	// Proxy is http://, https:// or socks5://[user:password@]host:port, or ProxyNone. If it is empty,
	// HTTPS_PROXY, ALL_PROXY and NO_PROXY are used.
	Proxy string
	// NetDial opens the TCP connection. Nil means a net.Dialer that uses Proxy.
	NetDial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Heartbeat is the requested interval; default 15 s. A peer that is silent for three intervals counts as
	// dead.
	Heartbeat time.Duration
	// Timeout limits each connection attempt and each declaration; default 20 s.
	Timeout time.Duration
	// MinBackoff and MaxBackoff limit the pause between attempts, each of which tries all URLs; default 1 s
	// and 30 s. The limit doubles after each attempt, and the pause is random below it.
	MinBackoff, MaxBackoff time.Duration
	// Name is shown in the broker's list of connections.
	Name string
	// Log is for connects and disconnects. Nil disables it.
	Log *slog.Logger
}

// endpoint is a parsed URL.
type endpoint struct {
	addr, host     string
	secure         bool
	user, password string
	vhost          string
}

func (e endpoint) String() string { return e.addr }

// Conn opens connections to the bus. It is safe for concurrent use.
type Conn struct {
	lastGood  atomic.Int64 // the endpoint that the next Run tries first
	cfg       Config
	endpoints []endpoint
	log       *slog.Logger
}

// New validates cfg, fills in its defaults, and returns a Conn. It does not connect: call Run or Dial for that. It
// fails if a URL or the proxy setting is invalid.
func New(cfg Config) (*Conn, error) {
	if len(cfg.URLs) == 0 {
		return nil, errors.New("bus: no URL is set; use one like amqps://host:5671")
	}

	c := &Conn{cfg: cfg, log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))}

	for _, raw := range cfg.URLs {
		e, err := parseEndpoint(raw)
		if err != nil {
			return nil, err
		}

		c.endpoints = append(c.endpoints, e)
	}

	c.cfg.Heartbeat = cmp.Or(c.cfg.Heartbeat, 15*time.Second)
	c.cfg.Timeout = cmp.Or(c.cfg.Timeout, 20*time.Second)
	c.cfg.MinBackoff = cmp.Or(c.cfg.MinBackoff, time.Second)
	c.cfg.MaxBackoff = cmp.Or(c.cfg.MaxBackoff, 30*time.Second)
	if c.cfg.NetDial == nil {
		dial, err := proxyDialer(cfg.Proxy, proxyEnvironment())
		if err != nil {
			return nil, err
		}

		c.cfg.NetDial = dial
	}

	return c, nil
}

// Addresses returns HOST:PORT of each URL, beginning with the one that was connected last.
func (c *Conn) Addresses() []string {
	endpoints := c.allEndpoints()
	all := make([]string, len(endpoints))
	for i := range all {
		all[i] = endpoints[(int(c.lastGood.Load())+i)%len(all)].addr
	}

	return all
}

// allEndpoints returns the configured endpoints, followed by the fallbacks that are not among them.
func (c *Conn) allEndpoints() []endpoint {
	if c.cfg.Fallbacks == nil {
		return c.endpoints
	}

	all := slices.Clone(c.endpoints)
	for _, raw := range c.cfg.Fallbacks() {
		e, err := parseEndpoint(raw)
		losesTLS := c.endpoints[0].secure && !e.secure
		if err == nil && !losesTLS && !slices.Contains(all, e) {
			all = append(all, e)
		}
	}

	return all
}

// parseEndpoint parses an amqp:// or amqps:// URL. The port defaults to 5672 or 5671, and the virtual host to "/".
// Errors never contain the URL's password.
func parseEndpoint(raw string) (endpoint, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return endpoint{}, errors.New("bus: invalid URL; use one like amqps://host:5671")
	}

	e := endpoint{host: u.Hostname(), vhost: "/"}
	port := u.Port()
	switch u.Scheme {
	case "amqp":
		port = cmp.Or(port, "5672")
	case "amqps":
		e.secure = true
		port = cmp.Or(port, "5671")
	default:
		return endpoint{}, fmt.Errorf("bus: URL %s: the scheme must be amqp or amqps", u.Redacted())
	}

	if e.host == "" {
		return endpoint{}, fmt.Errorf("bus: URL %s has no host", u.Redacted())
	}

	e.addr = net.JoinHostPort(e.host, port)
	if u.User != nil {
		e.user = u.User.Username()
		e.password, _ = u.User.Password()
	}

	if len(u.Path) > 1 {
		e.vhost = u.Path[1:]
	}

	return e, nil
}

type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }
func (e *stopError) Unwrap() error { return e.err }

// Stop wraps err so that, when a session function returns it, Run returns err instead of reconnecting.
func Stop(err error) error { return &stopError{err} }

// Run keeps a connection to the bus (the AMQP broker) open. It calls session for each new connection, with a context
// that ends when the connection does.
//
// Run returns nil if session returns nil, err if session returns Stop(err), and ctx's error if ctx ends. After any
// other failure it waits for a growing, random delay and connects again. That includes a refused login, because the
// broker may not know a new agent yet. Config.Refused and Config.Untrusted can also end Run.
func (c *Conn) Run(ctx context.Context, session func(ctx context.Context, s *Session) error) error {
	pause := backoff{first: c.cfg.MinBackoff, limit: c.cfg.MaxBackoff}
	first := int(c.lastGood.Load())
	for {
		s, index, err := c.dialRound(ctx, first)
		if err != nil {
			if err := c.handleFailure(ctx, err, &pause); err != nil {
				return err
			}

			continue
		}

		// If this connection fails, start with the next endpoint. The last configured one is followed by the first, so that
		// a lost connection alone doesn't lead around a load balancer.
		first = index + 1
		if first == len(c.endpoints) {
			first = 0
		}

		c.lastGood.Store(int64(index))
		start := time.Now()
		c.log.InfoContext(ctx, "bus connected", "endpoint", s.Endpoint(), "user", s.User())

		lost, err := c.runSession(ctx, s, session)
		if err == nil {
			return nil
		}

		if stop, ok := errors.AsType[*stopError](err); ok {
			return stop.err
		}

		c.adjustBackoff(&pause, s, lost, time.Since(start))
		if err := c.handleFailure(ctx, err, &pause); err != nil {
			return err
		}
	}
}

// adjustBackoff shortens the next pause if the way a session ended suggests that the bus is healthy. lost is true if
// the connection broke, and false if the session function gave up on it.
//
// Giving up early, for example because the broker is slow or a queue is missing, counts as a failed attempt. Each login
// costs the broker work, so the pause must keep growing in that case.
func (c *Conn) adjustBackoff(pause *backoff, s *Session, lost bool, lasted time.Duration) {
	switch {
	case lasted > stableAfter*c.cfg.MaxBackoff, lost && lasted > stableAfter*c.cfg.MinBackoff:
		pause.reset()
	case lost && !IsRefused(s.Err()) && !IsNotFound(s.Err()):
		pause.repeat() // the next broker is probably available
	}
}

// handleFailure reports a failed attempt or a lost connection to the callbacks in Config and to the log, and then waits
// before the next attempt. It returns an error if Run must end.
func (c *Conn) handleFailure(ctx context.Context, cause error, pause *backoff) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}

	if c.cfg.Failed != nil {
		c.cfg.Failed(cause)
	}

	// The broker's certificate was rejected. Let the caller react, for example by trusting a new CA.
	if c.cfg.Untrusted != nil && errors.As(cause, new(*tls.CertificateVerificationError)) {
		if err := c.cfg.Untrusted(ctx); err != nil {
			return err
		}
	}

	wait := pause.next()
	log := c.log
	if IsRefused(cause) {
		log = log.With("hint", "the broker does not know this agent or token (yet), or this machine's clock is wrong by "+
			"hours; if its host was retired or forgotten, configure the agent with a new enrollment token; "+
			"if its disk was restored from before a key rotation, run muster agent reenroll")
		if c.cfg.Refused != nil {
			if err := c.cfg.Refused(ctx); err != nil {
				return err
			}
		}
	}

	log.WarnContext(ctx, "bus not connected", "error", cause, "again_in", wait)
	sleep.For(ctx, wait)
	return ctx.Err()
}

// stableAfter is how long a connection must last to reset the backoff. It counts multiples of MinBackoff if the
// connection was lost, and multiples of MaxBackoff if the session function ended it.
const stableAfter = 2

// runSession calls session with a context that is canceled when the connection ends, and closes the connection
// afterwards. lost reports whether the connection had already ended when session returned. If session fails only
// because of that cancellation, the error is replaced with the reason why the connection ended.
func (c *Conn) runSession(
	ctx context.Context, s *Session, session func(context.Context, *Session) error,
) (lost bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	stop := make(chan struct{})
	defer close(stop)

	go func() {
		select {
		case <-s.Done():
			cancel(s.Err())
		case <-stop:
		}
	}()

	err = session(ctx, s)

	// Check this before we close the connection ourselves.
	lost = s.conn.IsClosed()
	if err != nil && errors.Is(err, context.Canceled) && s.Err() != nil {
		err = s.Err()
	}

	if closeErr := s.Close(); closeErr != nil {
		c.log.DebugContext(ctx, "bus close", "error", closeErr)
	}

	return lost, err
}

// Dial opens one connection and tries each URL once. The connection is not opened again if it is lost.
func (c *Conn) Dial(ctx context.Context) (*Session, error) {
	s, _, err := c.dialRound(ctx, 0)
	return s, err
}

// dialRound tries each endpoint once, starting at index at. It returns the first session that opens, and the index of
// its endpoint.
func (c *Conn) dialRound(ctx context.Context, at int) (*Session, int, error) {
	var errs []error
	endpoints := c.allEndpoints()
	for i := range endpoints {
		n := (at + i) % len(endpoints)
		s, err := c.dial(ctx, endpoints[n])
		if err == nil {
			return s, n, nil
		}

		errs = append(errs, fmt.Errorf("bus at %s: %w", endpoints[n], err))
		if ctx.Err() != nil {
			break
		}
	}

	return nil, at, errors.Join(errs...)
}

// dial opens a session with one endpoint: TCP, TLS for amqps, and the AMQP login, all within Config.Timeout. It calls
// Config.Login for each attempt, because a signed login can only be used once.
func (c *Conn) dial(ctx context.Context, e endpoint) (*Session, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

	// The credentials in the URL apply only if there is no Login function.
	user := e.user
	password := e.password
	if c.cfg.Login != nil {
		var err error
		if user, password, err = c.cfg.Login(ctx); err != nil {
			return nil, fmt.Errorf("login: %w", err)
		}
	}

	conn, err := c.cfg.NetDial(ctx, "tcp", e.addr)
	if err != nil {
		return nil, err
	}

	if e.secure {
		if conn, err = c.startTLS(ctx, conn, e); err != nil {
			return nil, err
		}
	}

	return c.open(ctx, conn, e, user, password)
}

// alertInternal is the TLS alert that a client receives when an overloaded hub turns its connection away.
const alertInternal = tls.AlertError(80)

var errBusy = errors.New("the broker is busy, full, starting or cut off from its cluster, and accepts no login now")

// startTLS runs the TLS handshake. It closes conn on error.
func (c *Conn) startTLS(ctx context.Context, conn net.Conn, e endpoint) (net.Conn, error) {
	cfg := &tls.Config{}
	if c.cfg.TLS != nil {
		cfg = c.cfg.TLS.Clone()
	}

	cfg.ServerName = cmp.Or(cfg.ServerName, e.host)

	cfg.NextProtos = append([]string{Protocol}, cfg.NextProtos...)
	t := tls.Client(conn, cfg)
	if err := t.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake's error is returned
		if alert := (*net.OpError)(nil); errors.As(err, &alert) && alert.Op == "remote error" &&
			alert.Err.Error() == alertInternal.Error() {
			return nil, fmt.Errorf("%w (%w)", errBusy, err)
		}

		return nil, fmt.Errorf("tls: %w", err)
	}

	return t, nil
}

// open runs the AMQP handshake on conn and returns the session. It closes conn if the handshake fails. If ctx ends
// first, it also closes conn, because the AMQP library has no other way to cancel a handshake. When the broker rejects
// the handshake, the error is a *handshakeError, which includes the time that an embedded hub has announced, so that
// Diagnose can detect a wrong clock.
func (c *Conn) open(ctx context.Context, conn net.Conn, e endpoint, user, password string) (*Session, error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			_ = conn.Close() // the first error is returned
			return nil, err
		}
	}

	stopClosing := context.AfterFunc(ctx, func() { _ = conn.Close() })
	props := amqp.NewConnectionProperties()
	if c.cfg.Name != "" {
		props.SetClientConnectionName(c.cfg.Name)
	}

	amqpConn, err := amqp.Open(conn, amqp.Config{
		SASL:       []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: password}},
		Vhost:      e.vhost,
		Heartbeat:  c.cfg.Heartbeat,
		Properties: props,
		Locale:     "en_US",
	})

	// stopClosing returns false if ctx has ended and conn is being closed, even though the handshake succeeded.
	if !stopClosing() && err == nil {
		err = ctx.Err()
	}

	if err != nil {
		_ = conn.Close() // the handshake's error is returned
		if ctx.Err() != nil {
			return nil, fmt.Errorf("handshake: %w", ctx.Err())
		}

		brokerTime, _ := amqpConn.Properties[PropertyTime].(string)
		return nil, &handshakeError{fmt.Errorf("handshake as %s: %w", user, err), brokerTime}
	}

	return newSession(amqpConn, e, user, c.cfg.Timeout), nil
}
