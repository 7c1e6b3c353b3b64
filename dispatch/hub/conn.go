package hub

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// closeWait is how long a peer may take to answer connection.close.
const closeWait = 3 * time.Second

// trustedChannels is the channel limit for the orchestrator, the same as RabbitMQ's default.
const trustedChannels = 2047

// conn is a connection. Its goroutine run reads frames and handles them; another one writes.
type conn struct {
	hub      *Hub
	raw      net.Conn // as accepted
	nc       net.Conn // raw, or TLS on top of it; changed under mu
	tls      *tls.Config
	trusted  bool
	address  string // see addressOf
	payer    *payer // of messages from the peer; nil for the orchestrator
	out      *sendBuffer
	log      *slog.Logger
	identity bus.Identity

	frameMax     uint32
	channelMax   uint16
	heartbeat    atomic.Int64 // negotiated interval, a time.Duration
	cancelNotify bool
	reader       *bufio.Reader
	assembling   int // bytes of incomplete messages

	channels  map[uint16]*channel // written under Hub.mu by run
	exclusive map[*queue]bool     // under Hub.mu
	lastBeat  heartbeat           // under Hub.mu

	mu         sync.Mutex
	closing    bool          // connection.close was sent
	ended      chan struct{} // closed when the connection is to end
	writerDone chan struct{} // closed when the writer has ended
}

func newConn(h *Hub, nc net.Conn, config *tls.Config, trusted bool) *conn {
	c := &conn{
		hub:        h,
		raw:        nc,
		nc:         nc,
		tls:        config,
		trusted:    trusted,
		address:    addressOf(nc.RemoteAddr()),
		out:        newSendBuffer(),
		frameMax:   frameMinMax,
		log:        h.cfg.Log.With("peer", nc.RemoteAddr().String()),
		channels:   make(map[uint16]*channel),
		exclusive:  make(map[*queue]bool),
		writerDone: make(chan struct{}),
		ended:      make(chan struct{}),
		channelMax: uint16(min(h.cfg.Limits.Channels, 65535)),
	}
	if trusted {
		c.channelMax = trustedChannels
	}

	return c
}

// run handles the connection until it ends.
func (c *conn) run(ctx context.Context) {
	err := c.startAndLoop(ctx)
	if errors.Is(err, errHandedOver) {
		return
	}

	c.hub.removeConn(c)
	c.out.close()
	<-c.writerDone
	c.out.discard()
	_ = c.nc.Close()
	if err != nil && !errors.Is(err, io.EOF) {
		c.log.DebugContext(ctx, "hub: connection ended", "user", c.identity.User, "error", err)
	}
}

func (c *conn) startAndLoop(ctx context.Context) (err error) {
	defer c.hub.cfg.Guard.Catch(&err)

	if err := c.start(ctx); err != nil {
		return err
	}

	return c.loop()
}

// start sets up a new connection: TLS, the protocol header, the writer goroutine, and the AMQP handshake up to
// connection.open-ok. If the handshake fails with an AMQP error, start sends that error to the peer and waits briefly
// for it to disconnect. It returns errHandedOver if the connection turns out not to be AMQP but a byte stream from an
// agent, such as an SSH session, which another package now owns.
func (c *conn) start(ctx context.Context) error {
	// Logins are rate limited, and the extra half covers the time that the connection may wait for that.
	ctx, cancel := context.WithTimeout(ctx, c.hub.cfg.HandshakeTimeout*3/2)
	defer cancel()

	if err := c.nc.SetDeadline(time.Now().Add(c.hub.cfg.HandshakeTimeout)); err != nil {
		close(c.writerDone) // there is no writer
		return err
	}

	if err := c.hub.cfg.Guard.Try(func() error { return c.readProtocolHeader(ctx) }); err != nil {
		close(c.writerDone) // there is no writer
		return err
	}

	go func() {
		defer close(c.writerDone)
		beat := func() time.Duration { return time.Duration(c.heartbeat.Load()) }
		if err := c.out.write(c.nc, beat, c.hub.cfg.WriteTimeout, c.resume); err != nil {
			_ = c.nc.Close() // ends the reader
		}
	}()

	reader := bufio.NewReader(c.nc)
	c.reader = reader
	if err := c.handshake(ctx, reader); err != nil {
		var protocolErr *amqpError
		if errors.As(err, &protocolErr) {
			c.closeWith(protocolErr)
			return c.drain(err)
		}

		return err
	}

	return nil
}

// readProtocolHeader runs the TLS handshake, if TLS is configured, and reads the 8 bytes that open an AMQP 0-9-1
// connection. A peer that negotiates wire.StreamProtocol does not speak AMQP, and is passed to Config.Stream instead.
func (c *conn) readProtocolHeader(ctx context.Context) error {
	if c.tls != nil {
		t := tls.Server(c.nc, c.tls)

		// The TLS callback in serverTLS finds this connection through the context.
		if err := t.HandshakeContext(context.WithValue(ctx, connKey{}, c)); err != nil {
			return fmt.Errorf("tls: %w", err)
		}

		c.mu.Lock()
		c.nc = t
		c.mu.Unlock()
		if t.ConnectionState().NegotiatedProtocol == wire.StreamProtocol {
			return c.handOver(ctx)
		}
	}

	// With RabbitMQ as the broker, a node runs a hub without an authenticator, only to accept streams.
	if !c.trusted && c.hub.cfg.Auth == nil {
		return errors.New("this port is for streams only")
	}

	head := make([]byte, len(protocolHeader))
	if _, err := io.ReadFull(c.nc, head); err != nil {
		return err
	}

	if string(head) != protocolHeader {
		_, err := io.WriteString(c.nc, protocolHeader) // as AMQP requires
		return errors.Join(fmt.Errorf("%w: no AMQP 0-9-1 header", errFrame), err)
	}

	// Logins are rate limited. With TLS, the connection has already waited for a slot in serverTLS.
	if c.tls == nil && !c.trusted {
		return c.waitForLoginSlot(ctx, "")
	}

	return nil
}

// abort closes the connection without a message.
func (c *conn) abort() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.end()
	_ = c.raw.Close()
}

// end closes c.ended, which interrupts a wait in pace. The caller holds c.mu.
func (c *conn) end() {
	select {
	case <-c.ended:
	default:
		close(c.ended)
	}
}

// closeWith sends connection.close with an error and limits the time for the response. It is safe for
// concurrent use.
func (c *conn) closeWith(e *amqpError) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closing {
		return
	}

	c.closing = true
	c.end()
	c.sendOn(0, connectionClose.begin().short(e.code).shortstr(e.Error()).short(0).short(0))
	_ = c.nc.SetReadDeadline(time.Now().Add(min(closeWait, c.hub.cfg.HandshakeTimeout)))
}

// sendOn queues a method for a channel.
func (c *conn) sendOn(channel uint16, e *encoder) {
	c.out.add(func(b []byte) []byte { return appendFrame(b, frameMethod, channel, e.b) })
}

// setReadTimeout sets the time limit for the next frame; 0 means none. It has no effect after closeWith.
func (c *conn) setReadTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closing {
		return
	}

	var at time.Time
	if d > 0 {
		at = time.Now().Add(d)
	}

	_ = c.nc.SetReadDeadline(at) // reading returns the error
}

// handshake runs the server side of the AMQP connection handshake. In the start exchange the peer logs in, in tune both
// sides agree on limits and the heartbeat interval, and in open the peer selects the virtual host, which must be "/".
// The caller sends any *amqpError to the peer.
func (c *conn) handshake(ctx context.Context, br *bufio.Reader) error {
	// Announce AMQP 0-9. The time is an extension that lets an agent explain a refused login by its wrong clock.
	c.sendOn(0, connectionStart.begin().octet(0).octet(9).table(
		"product", bus.HubProduct, "platform", "Go", bus.PropertyTime, time.Now().UTC().Format(time.RFC3339),
		"capabilities", []any{"publisher_confirms", true, "basic.nack", true, "consumer_cancel_notify", true,
			"authentication_failure_close", true, "per_consumer_qos", true},
	).longstr("PLAIN").longstr("en_US"))
	d, err := c.expect(br, connectionStartOK)
	if err != nil {
		return err
	}

	if err := c.login(ctx, d); err != nil {
		return err
	}

	heartbeatSeconds := uint16(min(c.hub.cfg.Heartbeat/time.Second, 600))
	c.sendOn(0, connectionTune.begin().short(c.channelMax).long(uint32(c.hub.cfg.FrameMax)).short(heartbeatSeconds))
	if d, err = c.expect(br, connectionTuneOK); err != nil {
		return err
	}

	if err := c.applyTuning(d); err != nil {
		return err
	}

	if d, err = c.expect(br, connectionOpen); err != nil {
		return err
	}

	if vhost := d.shortstr(); vhost != "/" {
		return amqpErrorf(codeNotAllowed, "vhost %.100s not found: there is only /", vhost)
	}

	c.sendOn(0, connectionOpenOK.begin().shortstr(""))
	return nil
}

// expect reads the next method of the handshake, skipping heartbeats, and returns a decoder for its arguments. It fails
// unless that is the wanted method on channel 0.
func (c *conn) expect(br *bufio.Reader, want methodID) (*decoder, error) {
	for {
		f, err := readFrame(br, c.frameMax)
		if err != nil {
			if errors.Is(err, errFrame) {
				return nil, amqpErrorf(codeFrameError, "%s", err)
			}

			return nil, err
		}

		if f.kind == frameHeartbeat {
			continue
		}

		d := &decoder{b: f.payload}
		got := methodID(d.long())
		if f.kind != frameMethod || f.channel != 0 || d.err != nil || got != want {
			return nil, amqpErrorf(codeCommandInvalid, "expected method %d.%d during the handshake", want.class(), want.method())
		}

		return d, nil
	}
}

// login handles connection.start-ok, which carries the peer's credentials. It sets c.identity and registers the
// connection. A trusted connection comes from another node, which the cluster port has already authenticated. It
// becomes the user "orchestrator" whatever credentials it sends. If authentication fails, the reason goes only to the
// log, and the peer gets a generic refusal.
func (c *conn) login(ctx context.Context, d *decoder) error {
	props := d.table()
	mechanism := d.shortstr()
	response := d.longstr()
	d.shortstr() // locale
	if d.err != nil {
		return amqpErrorf(codeSyntaxError, "connection.start-ok: %s", d.err)
	}

	if caps, ok := props["capabilities"].(table); ok {
		c.cancelNotify = caps["consumer_cancel_notify"] == true
	}

	if mechanism != "PLAIN" {
		return amqpErrorf(codeAccessRefused, "Login was refused: the only mechanism is PLAIN")
	}

	if c.trusted {
		c.identity = bus.Identity{User: bus.UserOrchestrator, Role: bus.RoleOrchestrator}
		return c.register()
	}

	// A SASL PLAIN response is "authzid NUL user NUL password". Acting as another user is not supported.
	parts := bytes.SplitN(response, []byte{0}, 3)
	if len(parts) != 3 || (len(parts[0]) != 0 && !bytes.Equal(parts[0], parts[1])) {
		return amqpErrorf(codeAccessRefused, "Login was refused: the response is not of mechanism PLAIN")
	}

	user := string(parts[1])

	// Apply the rate limit before the costly signature check.
	if e := c.hub.beginLogin(c, user); e != nil {
		c.countRefusedLogin()
		return e
	}

	identity, err := c.hub.cfg.Auth.Authenticate(ctx, user, string(parts[2]))
	if err != nil {
		c.countRefusedLogin()
		c.log.WarnContext(ctx, "hub: login refused", "user", fmt.Sprintf("%.80q", user), "error", err)
		return amqpErrorf(codeAccessRefused, "Login was refused using authentication mechanism PLAIN")
	}

	c.identity = identity
	return c.register()
}

// register wraps Hub.register, so that a nil *amqpError does not become a non-nil error.
func (c *conn) register() error {
	if e := c.hub.register(c); e != nil {
		return e
	}

	return nil
}

func (c *conn) countRefusedLogin() {
	c.hub.mu.Lock()
	c.hub.stats.LoginsRefused++
	c.hub.mu.Unlock()
}

// applyTuning handles connection.tune-ok, in which the peer chooses the channel limit, the frame size and the heartbeat
// interval. The peer may lower the hub's limits but not raise them, and zero keeps the hub's limit.
func (c *conn) applyTuning(d *decoder) error {
	channels := d.short()
	frames := d.long()
	hb := d.short()
	if d.err != nil {
		return amqpErrorf(codeSyntaxError, "connection.tune-ok: %s", d.err)
	}

	if channels > c.channelMax || frames > uint32(c.hub.cfg.FrameMax) || (frames != 0 && frames < frameMinMax) {
		return amqpErrorf(codeNotAllowed, "negotiation failed: channel_max %d (at most %d), frame_max %d (%d to %d)",
			channels, c.channelMax, frames, frameMinMax, c.hub.cfg.FrameMax)
	}

	if channels > 0 {
		c.channelMax = channels
	}

	c.frameMax = uint32(c.hub.cfg.FrameMax)
	if frames > 0 {
		c.frameMax = frames
	}

	c.heartbeat.Store(int64(time.Duration(hb) * time.Second))
	return nil
}

// loop reads and handles frames after the handshake. It returns nil after an orderly close. After a protocol error, it
// sends the reason to the peer before it returns the error.
//
// It stops reading while the peer is behind with reading its own data, or exceeds its rate limits. A peer that sends
// nothing for two heartbeat intervals counts as dead.
func (c *conn) loop() error {
	for {
		c.waitForPeer()
		c.setReadTimeout(2 * time.Duration(c.heartbeat.Load()))
		f, err := readFrame(c.reader, c.frameMax)
		if err != nil {
			if errors.Is(err, errFrame) {
				c.closeWith(amqpErrorf(codeFrameError, "%s", err))

				// Closing the socket right away could discard the reason before the peer has read it.
				return c.drain(err)
			}

			return err
		}

		c.pace(f)
		closed, err := c.handle(f)
		if err == nil && closed {
			return nil
		}

		var protocolErr *amqpError
		if errors.As(err, &protocolErr) {
			c.closeWith(protocolErr)
			return c.drain(err)
		}
	}
}

// drain discards input until the peer closes the connection, so that the peer can read the reason for the
// close. It returns err.
func (c *conn) drain(err error) error {
	if _, copyErr := io.Copy(io.Discard, io.LimitReader(c.reader, 64<<20)); copyErr != nil {
		return errors.Join(err, copyErr)
	}

	return err
}

// waitForPeer waits until the send buffer is not full.
func (c *conn) waitForPeer() {
	for c.out.isFull() {
		select {
		case <-c.out.drained:
		case <-c.writerDone:
			return
		}
	}
}

// resume delivers the messages that had to wait for the peer.
func (c *conn) resume() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	for _, ch := range c.channels {
		ch.deliverReady()
	}
}

// handle passes a frame to the connection (channel 0) or to the channel that it names. closed is true after an orderly
// close. Errors that only concern one channel close that channel and are not returned, so a returned error must close
// the connection.
func (c *conn) handle(f frame) (closed bool, err error) {
	c.mu.Lock()
	closing := c.closing
	c.mu.Unlock()
	if f.kind == frameHeartbeat {
		if f.channel != 0 {
			return false, amqpErrorf(codeFrameError, "heartbeat on channel %d", f.channel)
		}

		return false, nil
	}

	d := &decoder{b: f.payload}
	if f.channel == 0 {
		return c.handleConnection(f, d, closing)
	}

	// After the hub has sent connection.close, only the peer's response on channel 0 matters.
	if closing {
		return false, nil
	}

	ch := c.channels[f.channel]
	if f.kind == frameMethod {
		id := methodID(d.long())
		if d.err != nil {
			return false, amqpErrorf(codeSyntaxError, "a method frame without a method")
		}

		if ch == nil {
			return false, c.openChannel(f.channel, id)
		}

		return false, ch.fail(id, ch.method(id, d))
	}

	if ch == nil {
		return false, amqpErrorf(codeChannelError, "channel %d is not open", f.channel)
	}

	// This is a header or body frame, which belongs to the preceding basic.publish.
	return false, ch.fail(basicPublish, ch.content(f))
}

func (c *conn) handleConnection(f frame, d *decoder, closing bool) (closed bool, err error) {
	if f.kind != frameMethod {
		return false, amqpErrorf(codeUnexpectedFrame, "content on channel 0")
	}

	switch id := methodID(d.long()); id {
	case connectionClose:
		c.sendOn(0, connectionCloseOK.begin())
		return true, nil
	case connectionCloseOK:
		return closing, nil
	default:
		if closing {
			return false, nil
		}

		return false, amqpErrorf(codeCommandInvalid, "method %d.%d on channel 0", id.class(), id.method())
	}
}

// openChannel handles the first method on a channel, which must be channel.open.
func (c *conn) openChannel(number uint16, id methodID) error {
	if id == channelCloseOK {
		return nil // late response to channel.close
	}

	if id != channelOpen {
		return amqpErrorf(codeChannelError, "channel %d is not open", number)
	}

	if number > c.channelMax {
		return amqpErrorf(codeNotAllowed, "channel %d is above the limit of %d", number, c.channelMax)
	}

	ch := newChannel(c, number)
	c.hub.mu.Lock()
	c.channels[number] = ch
	c.hub.mu.Unlock()
	ch.send(channelOpenOK.begin().longstr(""))
	return nil
}

func (c *conn) removeChannel(ch *channel) {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.hub.dropChannel(ch)
	delete(c.channels, ch.id)
}

// generateName returns a unique name.
func (h *Hub) generateName(prefix string) string {
	h.names++
	return fmt.Sprintf("%s%d", prefix, h.names)
}

func isReserved(name string) bool { return strings.HasPrefix(name, "amq.") }
