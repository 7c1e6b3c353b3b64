package hub

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/dispatch/bus"
)

// channel is a channel of a connection. Its methods run on the connection's goroutine, except track, which
// runs under Hub.mu wherever a queue has a message for one of its consumers.
type channel struct {
	id   uint16
	conn *conn

	// Protected by Hub.mu.
	consumers map[string]*consumer
	unacked   map[uint64]delivery
	nextTag   uint64
	dropped   bool

	// Used by the connection's goroutine only.
	prefetch   int  // for each later consumer; 0: no limit
	closing    bool // channel.close was sent
	confirming bool
	published  uint64
	incoming   *incoming
}

// delivery is an unacknowledged message.
type delivery struct {
	entry    entry
	tag      uint64
	queue    *queue
	consumer *consumer
}

// incoming is a message whose frames have not all arrived.
type incoming struct {
	publishArgs
	hasHeader bool // the header frame has arrived
	size      uint64
	props     properties
	body      []byte
	held      int // bytes that count as used
}

func newChannel(c *conn, id uint16) *channel {
	return &channel{id: id, conn: c, consumers: make(map[string]*consumer), unacked: make(map[uint64]delivery)}
}

func (ch *channel) send(e *encoder) { ch.conn.sendOn(ch.id, e) }

// fail handles the error e from method id, which may be nil. A channel-level error closes only this channel. Any other
// error is returned, and the caller must close the connection.
func (ch *channel) fail(id methodID, e *amqpError) error {
	if e == nil {
		return nil
	}

	if !e.isChannelError() {
		return e
	}

	ch.closing = true
	ch.dropIncoming()
	ch.leaveHub()
	ch.send(channelClose.begin().short(e.code).shortstr(e.Error()).short(id.class()).short(id.method()))
	return nil
}

func (ch *channel) leaveHub() {
	ch.conn.hub.mu.Lock()
	defer ch.conn.hub.mu.Unlock()
	ch.conn.hub.dropChannel(ch)
}

func (ch *channel) dropIncoming() {
	if ch.incoming != nil {
		ch.hold(-ch.incoming.held)
		ch.incoming = nil
	}
}

// hold charges n bytes of the incomplete message to the connection and its user, or releases them if n is negative.
func (ch *channel) hold(n int) {
	ch.incoming.held += n
	ch.conn.assembling += n
	if ch.conn.payer != nil {
		ch.conn.payer.add(n)
	}
}

// method handles an AMQP method frame on an open channel. The returned error closes the channel or the connection,
// depending on its code.
func (ch *channel) method(id methodID, d *decoder) *amqpError {
	switch id {
	case channelClose:
		ch.dropIncoming()
		ch.conn.removeChannel(ch)
		ch.send(channelCloseOK.begin())
		return nil
	case channelCloseOK:
		if ch.closing {
			ch.conn.removeChannel(ch)
		}

		return nil
	}

	// The hub has sent channel.close. AMQP requires it to ignore other methods until the peer confirms.
	if ch.closing {
		return nil
	}

	// The frames of a message must directly follow its basic.publish.
	if ch.incoming != nil {
		return amqpErrorf(codeUnexpectedFrame, "expected the content of a message, got method %d.%d", id.class(), id.method())
	}

	return ch.handle(id, d)
}

// handle calls the handler of a method, which decodes its arguments and sends the response.
func (ch *channel) handle(id methodID, d *decoder) *amqpError {
	switch id {
	case exchangeDeclare:
		return ch.exchangeDeclare(d)
	case queueDeclare:
		return ch.queueDeclare(d)
	case queueBind:
		return ch.queueBind(d)
	case queueDelete:
		return ch.queueDelete(d)
	case basicQos:
		return ch.qos(d)
	case basicConsume:
		return ch.consume(d)
	case basicCancel:
		return ch.cancel(d)
	case basicPublish:
		return ch.publish(d)
	case basicAck, basicNack:
		return ch.settle(id, d)
	case confirmSelect:
		return ch.confirmSelect(d)
	default:
		return amqpErrorf(codeNotImplemented, "method %d.%d", id.class(), id.method())
	}
}

// syntaxError converts a decoder's error.
func syntaxError(d *decoder) *amqpError {
	if d.err != nil {
		return amqpErrorf(codeSyntaxError, "%s", d.err)
	}

	return nil
}

// allow checks a permission.
func (ch *channel) allow(perm bus.Permission, res bus.Resource, name, key string) *amqpError {
	if res == bus.ResourceExchange && name == "" {
		name = bus.DefaultExchange
	}

	if bus.Allow(ch.conn.identity, perm, res, name, key) {
		return nil
	}

	user := ch.conn.identity.User
	if res == bus.ResourceTopic {
		return amqpErrorf(codeAccessRefused,
			"%s access to topic '%.100s' in exchange '%.60s' in vhost '/' refused for user '%s'", perm, key, name, user)
	}

	return amqpErrorf(codeAccessRefused,
		"%s access to %s '%.100s' in vhost '/' refused for user '%s'", perm, res, name, user)
}

// qos handles basic.qos, which limits the number of unacknowledged messages of each consumer that is created
// afterwards.
func (ch *channel) qos(d *decoder) *amqpError {
	size := d.long()
	count := d.short()
	global := d.octet()&1 != 0
	if e := syntaxError(d); e != nil {
		return e
	}

	if size != 0 || global {
		return amqpErrorf(codeNotImplemented, "prefetch limits in bytes or for a whole channel")
	}

	ch.prefetch = int(count)
	ch.send(basicQosOK.begin())
	return nil
}

func (ch *channel) confirmSelect(d *decoder) *amqpError {
	noWait := d.octet()&1 != 0
	if e := syntaxError(d); e != nil {
		return e
	}

	ch.confirming = true
	if !noWait {
		ch.send(confirmSelectOK.begin())
	}

	return nil
}

// track registers a delivery and returns its tag. The caller holds Hub.mu.
func (ch *channel) track(e entry, q *queue, c *consumer) uint64 {
	ch.nextTag++
	if c.noAck {
		q.count(e.msg, -1)
		return ch.nextTag
	}

	ch.unacked[ch.nextTag] = delivery{entry: e, tag: ch.nextTag, queue: q, consumer: c}
	q.unacked++
	c.unacked++
	return ch.nextTag
}

// take removes a delivery from the channel's unacknowledged messages and returns it. If multiple is set, it takes all
// deliveries up to and including tag, or all of them if tag is 0, in delivery order. The caller holds Hub.mu, and must
// requeue or release the messages.
func (ch *channel) take(tag uint64, multiple bool) []delivery {
	var list []delivery
	if !multiple {
		if d, ok := ch.unacked[tag]; ok {
			list = append(list, d)
		}
	} else {
		for t, d := range ch.unacked {
			if t <= tag || tag == 0 {
				list = append(list, d)
			}
		}

		slices.SortFunc(list, func(a, b delivery) int { return cmp.Compare(a.tag, b.tag) })
	}

	for _, d := range list {
		// Lowering these counts frees prefetch capacity. The messages stay charged to the memory limits.
		delete(ch.unacked, d.tag)
		d.queue.unacked--
		d.consumer.unacked--
	}

	return list
}

func (ch *channel) takeAll() []delivery { return ch.take(0, true) }

// deliverReady delivers ready messages to the channel's consumers. The caller holds Hub.mu.
func (ch *channel) deliverReady() {
	for _, c := range ch.consumers {
		ch.conn.hub.deliver(c.queue)
	}
}

// settle handles basic.ack and basic.nack, which id tells apart. The named deliveries go back to their queues if the
// peer asks for that, and are discarded otherwise. An unknown delivery tag closes the channel. Settling frees prefetch
// capacity, so more messages may be delivered afterwards.
func (ch *channel) settle(id methodID, d *decoder) *amqpError {
	tag := d.longlong()
	bits := d.octet()
	if e := syntaxError(d); e != nil {
		return e
	}

	multiple := bits&1 != 0
	requeue := id == basicNack && bits&2 != 0

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	settled := ch.take(tag, multiple)

	// With multiple set, finding nothing is fine unless the tag was never issued.
	if len(settled) == 0 && (!multiple || tag > ch.nextTag) {
		return amqpErrorf(codePreconditionFailed, "unknown delivery tag %d", tag)
	}

	if requeue {
		h.requeueAll(settled)
	} else {
		for _, d := range settled {
			d.queue.count(d.entry.msg, -1) // releases the message's memory charge
		}

		if id != basicAck {
			h.stats.Dropped += uint64(len(settled))
		}
	}

	ch.deliverReady()
	return nil
}
