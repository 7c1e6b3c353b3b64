package hub

import (
	"errors"
	"net/netip"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
)

// publish handles basic.publish, which announces a message whose header and body follow in separate frames. It checks
// that the exchange exists and that the user may write to it, and for a topic exchange also that the user may use the
// routing key. This happens before any content is buffered. The message is routed when it is complete.
func (ch *channel) publish(d *decoder) *amqpError {
	args := d.publish()
	if e := syntaxError(d); e != nil {
		return e
	}

	if args.immediate {
		return amqpErrorf(codeNotImplemented, "immediate=true")
	}

	if e := ch.allow(bus.Write, bus.ResourceExchange, args.exchange, ""); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	target := h.exchanges[args.exchange]
	h.mu.Unlock()
	if target == nil {
		return amqpErrorf(codeNotFound, "no exchange '%.100s' in vhost '/'", args.exchange)
	}

	if target.kind == kindTopic {
		if e := ch.allow(bus.Write, bus.ResourceTopic, args.exchange, args.key); e != nil {
			return e
		}
	}

	// content adds the header and body frames to this.
	ch.incoming = &incoming{publishArgs: args}
	return nil
}

// content handles the frames that follow basic.publish: one header frame, and then body frames up to the size that the
// header announced. The buffered body is charged to the sender's memory limit as it grows. After the last frame, the
// message is routed.
func (ch *channel) content(f frame) *amqpError {
	// The hub has sent channel.close, and ignores everything until the peer confirms.
	if ch.closing {
		return nil
	}

	in := ch.incoming
	switch {
	case in == nil:
		return amqpErrorf(codeUnexpectedFrame, "content without basic.publish")
	case f.kind == frameHeader && !in.hasHeader:
		return ch.header(in, f.payload)
	case f.kind != frameBody || !in.hasHeader:
		return amqpErrorf(codeUnexpectedFrame, "expected method, header and body in this order")
	case uint64(len(in.body)+len(f.payload)) > in.size:
		return amqpErrorf(codeFrameError, "the body is longer than its header says")
	}

	before := cap(in.body)
	if before == 0 {
		in.body = f.payload // nothing else uses it
	} else {
		in.body = append(in.body, f.payload...)
	}

	// Charge the capacity rather than the length, because that is the memory in use.
	ch.hold(cap(in.body) - before)
	if e := ch.checkIncoming(); e != nil {
		return e
	}

	if uint64(len(in.body)) == in.size {
		ch.complete(in)
	}

	return nil
}

// checkIncoming limits the memory for incomplete messages.
func (ch *channel) checkIncoming() *amqpError {
	c := ch.conn
	if c.assembling > 2*c.hub.cfg.Limits.MessageBytes {
		return amqpErrorf(codeResourceError, "too much data of incomplete messages")
	}

	if c.payer != nil && c.payer.exceeds() {
		c.hub.report(c, "bytes of messages")
		return amqpErrorf(codeResourceError,
			"the messages of user '%s' take more than its share of the broker's memory", c.identity.User)
	}

	return nil
}

// header handles the header frame of an incoming message. It refuses messages that are too large, and messages whose
// user id is not the logged-in user, so consumers can trust that property. A message with an empty body is complete at
// this point.
func (ch *channel) header(in *incoming, payload []byte) *amqpError {
	size, props, err := contentHeader(payload)
	var protocolErr *amqpError
	if errors.As(err, &protocolErr) {
		return protocolErr
	}

	if err != nil {
		return amqpErrorf(codeSyntaxError, "content header: %s", err)
	}

	if limit := ch.conn.hub.cfg.Limits.MessageBytes; size > uint64(limit) {
		return amqpErrorf(codePreconditionFailed, "message size %d is larger than configured max size %d", size, limit)
	}

	user := ch.conn.identity.User

	// Trusted connections come from the cluster's own nodes, whose login name is ignored.
	if props.userID != "" && props.userID != user && !ch.conn.trusted {
		return amqpErrorf(codePreconditionFailed,
			"user_id property set to '%.80s' but authenticated user was '%s'", props.userID, user)
	}

	in.hasHeader = true
	in.size = size
	in.props = props

	// Charge the incomplete message to the sender's memory limit.
	ch.hold(messageOverhead + len(props.raw))
	if size == 0 {
		ch.complete(in)
	}

	return nil
}

// complete routes a message whose frames have all arrived, and confirms it if the channel is in confirm mode.
//
// Two kinds of messages are not routed normally. An agent's unchanged heartbeat is held back for the next summary to
// the leader (see holdRepeat), and the leader's request for such heartbeats is handled by the hub itself.
func (ch *channel) complete(in *incoming) {
	// Release the charge for the incomplete message. Each queue charges the complete one again.
	ch.dropIncoming()
	m := &message{
		exchange: in.exchange,
		key:      in.key,
		props:    in.props.raw,
		body:     in.body,
		payer:    ch.conn.payer,
	}

	h := ch.conn.hub

	// beat is nil unless the message is an agent's heartbeat.
	beat := ch.conn.peekHeartbeat(m)
	h.mu.Lock()
	defer h.mu.Unlock()

	h.stats.Published++
	switch {
	case ch.conn.trusted && m.exchange == bus.ExchangeOrders && m.key == bus.KeyRepeats:
		h.routeRepeated(m)
	case beat == nil || !h.holdRepeat(ch.conn, beat):
		ch.route(m, in.mandatory)
	}

	// Publisher confirms number the channel's messages from 1.
	if ch.confirming {
		ch.published++
		ch.send(basicAck.begin().longlong(ch.published).bit(false))
	}
}

// route adds a message to its queues, or returns it if it is mandatory and has none. The caller holds Hub.mu.
func (ch *channel) route(m *message, mandatory bool) {
	h := ch.conn.hub
	queues := h.targets(m)
	if len(queues) > 0 && ch.conn.identity.Role == bus.RoleEnrolling { // a returned message needs its id
		m.props = ch.conn.sourceProperties()
	}

	for _, q := range queues {
		if m.payer != nil && !h.makeRoom(q, m) {
			h.report(ch.conn, "messages in queue "+q.name)
		}
	}

	if len(queues) == 0 && mandatory {
		ch.conn.out.add(func(b []byte) []byte {
			e := basicReturn.begin().short(codeNoRoute).shortstr("NO_ROUTE").shortstr(m.exchange).shortstr(m.key)
			b = appendFrame(b, frameMethod, ch.id, e.b)
			return appendContent(b, ch.id, m, ch.conn.frameMax)
		})
	}

	h.enqueueAll(m, queues)
}

// sourceProperties returns the properties that say who sent a message, and from which address. See bus.HubProduct.
func (c *conn) sourceProperties() []byte {
	const userID, appID = 1 << 4, 1 << 3
	peer, _ := netip.ParseAddrPort(c.raw.RemoteAddr().String()) // zero if the connection is not over IP
	source := peer.Addr().Unmap().WithZone("")

	// Discovery accepts machines by this address, and anybody can connect from a load balancer's.
	address := ""
	if source.IsValid() && !c.hub.cfg.IsProxy(source) {
		address = source.String()
	}

	return (&encoder{}).short(userID | appID).shortstr(c.identity.User).shortstr(address).b
}

// targets returns the queues for a message. The caller holds Hub.mu.
func (h *Hub) targets(m *message) []*queue {
	if m.exchange == "" {
		if q := h.queues[m.key]; q != nil {
			return []*queue{q}
		}

		return nil
	}

	if x := h.exchanges[m.exchange]; x != nil {
		return x.route(m.key)
	}

	return nil
}

// enqueueAll adds a message to each of the queues. In tests, Config.Fault can instead lose, duplicate or delay the
// message: one copy is enqueued for each delay that it returns. The caller holds Hub.mu.
func (h *Hub) enqueueAll(m *message, queues []*queue) {
	if h.cfg.Fault == nil {
		for _, q := range queues {
			h.enqueue(q, m)
		}

		return
	}

	for _, delay := range h.cfg.Fault(m.exchange, m.key) {
		if delay <= 0 {
			for _, q := range queues {
				h.enqueue(q, m)
			}

			continue
		}

		time.AfterFunc(delay, func() {
			h.mu.Lock()
			defer h.mu.Unlock()

			// Route the message again, because queues may have come or gone during the delay.
			for _, q := range h.targets(m) {
				h.enqueue(q, m)
			}
		})
	}
}

// consume handles basic.consume, which subscribes the channel to a queue, and starts delivering the waiting messages.
// It requires the read permission. It fails if the consumer tag is already in use on the channel, or if the queue has
// too many consumers.
func (ch *channel) consume(d *decoder) *amqpError {
	args := d.consume()
	if e := syntaxError(d); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	if e := ch.allow(bus.Read, bus.ResourceQueue, args.queue, ""); e != nil {
		return e
	}

	q, e := ch.lookup(args.queue)
	if e != nil {
		return e
	}

	if args.tag == "" {
		args.tag = h.generateName("amq.ctag-")
	}

	switch {
	case ch.consumers[args.tag] != nil:
		return amqpErrorf(codeNotAllowed, "attempt to reuse consumer tag '%.100s'", args.tag)
	// Trusted connections come from the cluster's own nodes, and are not limited.
	case !ch.conn.trusted && len(q.consumers) >= h.cfg.Limits.ConsumersPerQueue:
		return amqpErrorf(codePreconditionFailed, "queue '%s' has too many consumers: the limit is %d",
			q.name, h.cfg.Limits.ConsumersPerQueue)
	case args.hasOptions:
		return amqpErrorf(codeNotImplemented, "options of basic.consume other than no-ack")
	}

	subscriber := &consumer{
		tag:      args.tag,
		ch:       ch,
		queue:    q,
		noAck:    args.noAck,
		prefetch: ch.prefetch,
	}

	ch.consumers[args.tag] = subscriber
	q.consumers = append(q.consumers, subscriber)
	ch.send(basicConsumeOK.begin().shortstr(args.tag))

	// Deliver only after consume-ok, which tells the peer the tag that the deliveries carry.
	h.deliver(q)
	return nil
}

func (ch *channel) cancel(d *decoder) *amqpError {
	tag := d.shortstr()
	noWait := d.octet()&1 != 0
	if e := syntaxError(d); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	if c := ch.consumers[tag]; c != nil {
		h.removeConsumer(c)
	}

	if !noWait {
		ch.send(basicCancelOK.begin().shortstr(tag))
	}

	return nil
}
