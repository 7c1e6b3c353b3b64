package bus

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Config configures a connection to the bus.
type Config struct {
	// URLs are the endpoints, amqp:// or amqps://, tried in turn. The path is the virtual host; the default
	// is "/".
	URLs []string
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

// New validates a configuration. It does not connect.
func New(cfg Config) (*Conn, error) {
	if len(cfg.URLs) == 0 {
		return nil, errors.New("bus: no URL is set; use one like amqps://host:5671")
	}

	c := &Conn{cfg: cfg, log: cfg.Log}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}

	for _, raw := range cfg.URLs {
		e, err := parseEndpoint(raw)
		if err != nil {
			return nil, err
		}

		c.endpoints = append(c.endpoints, e)
	}

	setDefault(&c.cfg.Heartbeat, 15*time.Second)
	setDefault(&c.cfg.Timeout, 20*time.Second)
	setDefault(&c.cfg.MinBackoff, time.Second)
	setDefault(&c.cfg.MaxBackoff, 30*time.Second)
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
	all := make([]string, len(c.endpoints))
	for i := range all {
		all[i] = c.endpoints[(int(c.lastGood.Load())+i)%len(all)].addr
	}

	return all
}

func setDefault(d *time.Duration, value time.Duration) {
	if *d == 0 {
		*d = value
	}
}

// parseEndpoint parses a URL. Its errors do not contain the password.
func parseEndpoint(raw string) (endpoint, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return endpoint{}, errors.New("bus: invalid URL; use one like amqps://host:5671")
	}

	e := endpoint{host: u.Hostname(), vhost: "/"}
	port := u.Port()
	switch u.Scheme {
	case "amqp":
		if port == "" {
			port = "5672"
		}
	case "amqps":
		e.secure = true
		if port == "" {
			port = "5671"
		}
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

// Stop returns an error that makes Run return err when session returns it.
func Stop(err error) error { return &stopError{err} }

// Run keeps a connection open and calls session for each new one, with a context that ends with the
// connection. Run returns nil if session returns nil, err if session returns Stop(err), and ctx's error if
// ctx ends. After other errors it connects again, even after a refused login, because the broker may not know
// a new agent yet.
func (c *Conn) Run(ctx context.Context, session func(ctx context.Context, s *Session) error) error {
	pause := backoff{first: c.cfg.MinBackoff, limit: c.cfg.MaxBackoff}
	at := int(c.lastGood.Load())
	for {
		s, next, err := c.dialRound(ctx, at)
		if err == nil {
			at = next
			c.lastGood.Store(int64(next - 1))
			start := time.Now()
			c.log.InfoContext(ctx, "bus connected", "endpoint", s.Endpoint(), "user", s.User())
			var lost bool
			lost, err = c.runSession(ctx, s, session)
			var stop *stopError

			// A session that gives up on an open connection, as on a broker that is late or lacks its queue, is a failed
			// attempt.
			switch lasted := time.Since(start); {
			case err == nil:
				return nil
			case errors.As(err, &stop):
				return stop.err
			case lasted > stableAfter*c.cfg.MaxBackoff, lost && lasted > stableAfter*c.cfg.MinBackoff:
				pause.reset()
			case lost && !IsRefused(s.Err()) && !IsNotFound(s.Err()):
				pause.repeat() // the next broker is probably available at once
			}
		}

		if ctx.Err() != nil {
			return ctx.Err()
		}

		if c.cfg.Failed != nil {
			c.cfg.Failed(err)
		}

		if c.cfg.Untrusted != nil && errors.As(err, new(*tls.CertificateVerificationError)) {
			if err := c.cfg.Untrusted(ctx); err != nil {
				return err
			}
		}

		wait := pause.next()
		log := c.log
		if IsRefused(err) {
			log = log.With("hint", "the broker does not know this agent or token (yet), or this machine's clock is wrong by "+
				"hours; if its host was forgotten, give the agent a new enrollment token")
			if c.cfg.Refused != nil {
				if err := c.cfg.Refused(ctx); err != nil {
					return err
				}
			}
		}

		log.WarnContext(ctx, "bus not connected", "error", err, "again_in", wait)
		if err := sleep(ctx, wait); err != nil {
			return err
		}
	}
}

// stableAfter is how long a connection must last, in multiples of MinBackoff, before its loss resets the
// backoff. If the session ends it, that takes multiples of MaxBackoff.
const stableAfter = 2

// runSession calls session with a context that ends with the connection, then closes the connection. lost is true if
// the connection had ended before.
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
	lost = s.conn.IsClosed()
	if err != nil && errors.Is(err, context.Canceled) && s.Err() != nil {
		err = s.Err()
	}

	if closeErr := s.Close(); closeErr != nil {
		c.log.DebugContext(ctx, "bus close", "error", closeErr)
	}

	return lost, err
}

func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Dial opens one connection and tries each URL once. The connection is not opened again if it is lost.
func (c *Conn) Dial(ctx context.Context) (*Session, error) {
	s, _, err := c.dialRound(ctx, 0)
	return s, err
}

// dialRound tries each endpoint once, starting with index at. It also returns the index for the next round,
// which is the one after the endpoint that answered, as this is the one that will have failed then.
func (c *Conn) dialRound(ctx context.Context, at int) (*Session, int, error) {
	var errs []error
	for i := range c.endpoints {
		n := (at + i) % len(c.endpoints)
		s, err := c.dial(ctx, c.endpoints[n])
		if err == nil {
			return s, n + 1, nil
		}

		errs = append(errs, fmt.Errorf("bus at %s: %w", c.endpoints[n], err))
		if ctx.Err() != nil {
			break
		}
	}

	return nil, at, errors.Join(errs...)
}

// dial connects to one endpoint.
func (c *Conn) dial(ctx context.Context, e endpoint) (*Session, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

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

// alertInternal is the TLS alert with which a hub sheds a login.
const alertInternal = tls.AlertError(80)

var errBusy = errors.New("the broker is busy, full or starting, and accepts no login now")

// startTLS runs the TLS handshake. It closes conn on error.
func (c *Conn) startTLS(ctx context.Context, conn net.Conn, e endpoint) (net.Conn, error) {
	cfg := &tls.Config{}
	if c.cfg.TLS != nil {
		cfg = c.cfg.TLS.Clone()
	}

	if cfg.ServerName == "" {
		cfg.ServerName = e.host
	}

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

// open runs the AMQP handshake. It closes conn when ctx ends, since the library has no other way to stop.
func (c *Conn) open(ctx context.Context, conn net.Conn, e endpoint, user, password string) (*Session, error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			_ = conn.Close() // the first error is returned
			return nil, err
		}
	}

	undo := context.AfterFunc(ctx, func() { _ = conn.Close() })
	props := amqp.NewConnectionProperties()
	if c.cfg.Name != "" {
		props.SetClientConnectionName(c.cfg.Name)
	}

	ac, err := amqp.Open(conn, amqp.Config{
		SASL:       []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: password}},
		Vhost:      e.vhost,
		Heartbeat:  c.cfg.Heartbeat,
		Properties: props,
		Locale:     "en_US",
	})
	if !undo() && err == nil {
		err = ctx.Err()
	}

	if err != nil {
		_ = conn.Close() // the handshake's error is returned
		if ctx.Err() != nil {
			return nil, fmt.Errorf("handshake: %w", ctx.Err())
		}

		now, _ := ac.Properties[PropertyTime].(string)
		return nil, &handshakeError{fmt.Errorf("handshake as %s: %w", user, err), now}
	}

	return newSession(ac, e, user, c.cfg.Timeout), nil
}
