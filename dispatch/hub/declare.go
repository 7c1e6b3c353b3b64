package hub

import (
	"strings"

	"github.com/muster-hq/muster/dispatch/bus"
)

// lookup returns a queue unless it is exclusive to another connection. The caller holds Hub.mu.
func (ch *channel) lookup(name string) (*queue, *amqpError) {
	q := ch.conn.hub.queues[name]
	if q == nil {
		return nil, amqpErrorf(codeNotFound, "no queue '%.100s' in vhost '/'", name)
	}

	if q.owner != nil && q.owner != ch.conn {
		return nil, amqpErrorf(codeResourceLocked, "cannot obtain exclusive access to locked queue '%s' in vhost '/'", name)
	}

	return q, nil
}

func (ch *channel) queueDeclare(d *decoder) *amqpError {
	a := d.queueDeclare()
	if e := syntaxError(d); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	q, e := ch.findOrCreateQueue(a)
	if e != nil {
		return e
	}

	if !a.noWait {
		ch.send(queueDeclareOK.begin().shortstr(q.name).long(uint32(len(q.ready))).long(uint32(len(q.consumers))))
	}

	return nil
}

// findOrCreateQueue returns the queue that a queue.declare names, and creates it if necessary. An empty name creates a
// queue with a generated name. Declaring an existing queue only succeeds with the same properties. The caller holds
// Hub.mu.
func (ch *channel) findOrCreateQueue(decl queueDeclareArgs) (*queue, *amqpError) {
	if decl.passive {
		return ch.findQueuePassively(decl.name)
	}

	h := ch.conn.hub
	if decl.name == "" {
		decl.name = h.generateName("amq.gen-")
	} else if h.queues[decl.name] == nil && isReserved(decl.name) {
		return nil, amqpErrorf(codeAccessRefused, "queue name '%.100s' contains reserved prefix 'amq.*'", decl.name)
	}

	if e := ch.allow(bus.Configure, bus.ResourceQueue, decl.name, ""); e != nil {
		return nil, e
	}

	if decl.autoDelete {
		return nil, amqpErrorf(codeNotImplemented, "auto-delete queues")
	}

	if h.queues[decl.name] == nil {
		return ch.createQueue(decl)
	}

	// lookup also refuses a queue that is exclusive to another connection.
	q, e := ch.lookup(decl.name)
	if e != nil {
		return nil, e
	}

	if differs := q.difference(decl); differs != "" {
		return nil, amqpErrorf(codePreconditionFailed,
			"inequivalent arg '%s' for queue '%s' in vhost '/'", differs, decl.name)
	}

	return q, nil
}

// findQueuePassively handles a passive declaration, which only checks that a queue exists. Unlike RabbitMQ, the hub
// requires the read or configure permission for that, so that users cannot probe for names.
func (ch *channel) findQueuePassively(name string) (*queue, *amqpError) {
	denied := ch.allow(bus.Read, bus.ResourceQueue, name, "")
	if denied != nil && ch.allow(bus.Configure, bus.ResourceQueue, name, "") != nil {
		return nil, denied
	}

	return ch.lookup(name)
}

// createQueue adds the declared queue to the hub, after validating its arguments. An exclusive queue belongs to this
// connection and is deleted with it. The caller holds Hub.mu and has checked the configure permission.
func (ch *channel) createQueue(decl queueDeclareArgs) (*queue, *amqpError) {
	// Trusted connections come from the cluster's own nodes. The only other users who may declare queues are machines that
	// are enrolling, which need one for the response.
	if !ch.conn.trusted {
		if e := ch.checkEnrolling(decl); e != nil {
			return nil, e
		}
	}

	h := ch.conn.hub
	q := &queue{
		name:      decl.name,
		durable:   decl.durable,
		exclusive: decl.exclusive,
		bindings:  make(map[binding]bool),
		// Messages from the orchestrator are charged to the queue's share of the hub's memory.
		payer: payer{shares: h.toAgents, path: []string{decl.name}},
	}

	if e := q.setArgs(decl.args); e != nil {
		return nil, e
	}

	h.queues[q.name] = q
	if q.exclusive {
		q.owner = ch.conn
		ch.conn.exclusive[q] = true
	}

	return q, nil
}

// checkEnrolling allows an enrolling machine only a few queues per connection, and only exclusive ones. Those are
// deleted with the connection, so the limit on connections also bounds the total number of queues.
func (ch *channel) checkEnrolling(a queueDeclareArgs) *amqpError {
	c := ch.conn
	if !a.exclusive || a.durable {
		return amqpErrorf(codePreconditionFailed,
			"cannot declare queue '%.100s': queues of user '%s' must be exclusive and not durable", a.name, c.identity.User)
	}

	if limit := c.hub.cfg.Limits.QueuesPerConnection; len(c.exclusive) >= limit {
		c.hub.report(c, "queues of a connection")
		return amqpErrorf(codePreconditionFailed,
			"cannot declare queue '%.100s': the limit of %d queues of this connection is reached", a.name, limit)
	}

	return nil
}

// queueBind handles queue.bind. It checks that the user may write to the queue and read from the exchange. The default
// exchange, binding arguments and the wildcard "#" are not supported.
func (ch *channel) queueBind(d *decoder) *amqpError {
	bind := d.bind()
	if e := syntaxError(d); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	if e := ch.allow(bus.Write, bus.ResourceQueue, bind.queue, ""); e != nil {
		return e
	}

	if e := ch.allow(bus.Read, bus.ResourceExchange, bind.exchange, ""); e != nil {
		return e
	}

	if bind.exchange == "" {
		return amqpErrorf(codeAccessRefused, "operation not permitted on the default exchange")
	}

	x := h.exchanges[bind.exchange]
	if x == nil {
		return amqpErrorf(codeNotFound, "no exchange '%.100s' in vhost '/'", bind.exchange)
	}

	q, e := ch.lookup(bind.queue)
	if e != nil {
		return e
	}

	if len(bind.args) > 0 || strings.Contains(bind.key, "#") {
		return amqpErrorf(codeNotImplemented, "bindings with arguments or #")
	}

	x.bind(q, bind.key)
	if !bind.noWait {
		ch.send(queueBindOK.begin())
	}

	return nil
}

// queueDelete handles queue.delete, and responds with the number of waiting messages that were dropped.
func (ch *channel) queueDelete(d *decoder) *amqpError {
	d.short() // reserved
	name := d.shortstr()
	options := d.octet()
	if e := syntaxError(d); e != nil {
		return e
	}

	if options != 0 {
		return amqpErrorf(codeNotImplemented, "options of queue.delete")
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	if e := ch.allow(bus.Configure, bus.ResourceQueue, name, ""); e != nil {
		return e
	}

	dropped := 0
	if h.queues[name] != nil { // as in RabbitMQ, a missing queue is not an error
		q, e := ch.lookup(name)
		if e != nil {
			return e
		}

		dropped = h.deleteQueue(q)
	}

	// An agent's queue is named after its user, and the orchestrator deletes it when the agent is deleted. Disconnect that
	// agent now. This needs a goroutine, because it takes Hub.mu.
	if ch.conn.trusted && len(h.users[name]) > 0 {
		go h.disconnectDeleted(name)
	}

	ch.send(queueDeleteOK.begin().long(uint32(dropped)))
	return nil
}

// exchangeDeclare handles exchange.declare. It creates the exchange, or checks that the existing one has the same
// properties.
func (ch *channel) exchangeDeclare(d *decoder) *amqpError {
	decl := d.exchangeDeclare()
	if e := syntaxError(d); e != nil {
		return e
	}

	h := ch.conn.hub
	h.mu.Lock()
	defer h.mu.Unlock()

	if e := ch.createExchange(h.exchanges[decl.name], decl); e != nil {
		return e
	}

	ch.send(exchangeDeclareOK.begin())
	return nil
}

// createExchange creates the declared exchange if x, the existing exchange of that name, is nil. Otherwise it checks
// that the declaration matches x. Only direct, topic and fanout exchanges without arguments are supported. The caller
// holds Hub.mu.
func (ch *channel) createExchange(x *exchange, a exchangeDeclareArgs) *amqpError {
	if e := ch.allow(bus.Configure, bus.ResourceExchange, a.name, ""); e != nil {
		return e
	}

	switch {
	case a.name == "":
		return amqpErrorf(codeAccessRefused, "operation not permitted on the default exchange")
	case a.kind != kindDirect && a.kind != kindTopic && a.kind != kindFanout:
		return amqpErrorf(codeCommandInvalid, "unknown exchange type '%.40s'", a.kind)
	case a.hasOptions || len(a.args) > 0:
		return amqpErrorf(codeNotImplemented, "options and arguments of exchanges")
	case x == nil && isReserved(a.name):
		return amqpErrorf(codeAccessRefused, "exchange name '%.100s' contains reserved prefix 'amq.*'", a.name)
	case x == nil:
		ch.conn.hub.exchanges[a.name] = newExchange(a.name, a.kind, a.durable)
	case x.kind != a.kind:
		return amqpErrorf(codePreconditionFailed,
			"inequivalent arg 'type' for exchange '%s' in vhost '/': received '%s' but current is '%s'", a.name, a.kind, x.kind)
	case x.durable != a.durable:
		return amqpErrorf(codePreconditionFailed, "inequivalent arg 'durable' for exchange '%s' in vhost '/'", a.name)
	}

	return nil
}
