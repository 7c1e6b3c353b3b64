package hub

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/limits"
)

// The types of exchanges.
const (
	kindDirect = "direct"
	kindTopic  = "topic"
	kindFanout = "fanout"
)

// message is a published message. It is immutable, so queues share it.
type message struct {
	exchange, key string
	props         []byte // as in the content header
	body          []byte
	payer         *payer // nil for messages from the orchestrator
}

// messageOverhead is what a message counts in addition to its properties and body: the hub's own data about it.
const messageOverhead = 1 << 10

func (m *message) size() int { return messageOverhead + len(m.props) + cap(m.body) }

// entry is a message in a queue. seq is its position, which it keeps when it is requeued.
type entry struct {
	msg         *message
	seq         uint64
	expires     time.Time // zero: never
	redelivered bool
}

type exchange struct {
	name, kind string
	durable    bool
	bindings   map[string]map[*queue]bool // by routing key or pattern
	patterns   map[string][]string        // words of the patterns of a topic exchange
}

func newExchange(name, kind string, durable bool) *exchange {
	return &exchange{
		name:     name,
		kind:     kind,
		durable:  durable,
		bindings: make(map[string]map[*queue]bool),
		patterns: make(map[string][]string),
	}
}

func (e *exchange) bind(q *queue, key string) {
	if e.bindings[key] == nil {
		e.bindings[key] = make(map[*queue]bool)
		e.patterns[key] = strings.Split(key, ".")
	}

	e.bindings[key][q] = true
	q.bindings[binding{e, key}] = true
}

func (e *exchange) unbind(q *queue, key string) {
	delete(e.bindings[key], q)
	if len(e.bindings[key]) == 0 {
		delete(e.bindings, key)
		delete(e.patterns, key)
	}

	delete(q.bindings, binding{e, key})
}

// route returns the queues that receive a message with this routing key, each at most once. A direct exchange matches
// the key exactly, a topic exchange matches it against wildcard patterns, and a fanout exchange ignores it.
func (e *exchange) route(key string) []*queue {
	if e.kind == kindDirect {
		return slices.Collect(maps.Keys(e.bindings[key]))
	}

	matched := make(map[*queue]bool)
	words := strings.Split(key, ".")
	for pattern, bound := range e.bindings {
		if e.kind == kindFanout || matchTopic(e.patterns[pattern], words) {
			maps.Copy(matched, bound)
		}
	}

	return slices.Collect(maps.Keys(matched))
}

// matchTopic reports whether the words of a routing key match a topic pattern, in which "*" stands for one word.
func matchTopic(pattern, words []string) bool {
	return slices.EqualFunc(pattern, words, func(want, word string) bool { return want == "*" || want == word })
}

type binding struct {
	exchange *exchange
	key      string
}

// queue contains ready messages, ordered by seq.
type queue struct {
	name               string
	durable, exclusive bool
	args               table
	owner              *conn // of an exclusive queue
	maxLength          int64 // -1: no limit
	ttl                time.Duration
	hasTTL             bool

	ready     []entry
	bytes     int            // size of the ready and unacknowledged messages
	payer     payer          // of messages from the orchestrator
	places    *limits.Shares // of maxLength, for users; nil: none has sent a message, or there is no limit
	nextSeq   uint64
	unacked   int
	consumers []*consumer
	next      int // index of the consumer for the next message
	bindings  map[binding]bool
	deleted   bool
}

type consumer struct {
	tag      string
	ch       *channel
	queue    *queue
	noAck    bool
	prefetch int // 0: only Limits.UnackedMessages applies
	unacked  int
}

// setArgs validates and applies the optional arguments of a queue declaration. Unsupported arguments are refused rather
// than ignored, so that a client never relies on a feature that the hub lacks.
func (q *queue) setArgs(args table) *amqpError {
	q.args = args
	q.maxLength = -1
	for key, value := range args {
		if e := q.setArg(key, value); e != nil {
			return e
		}
	}

	return nil
}

// setArg applies one argument of a queue declaration. The overflow behavior and the queue type are only validated, so
// that the same declarations work on the hub and on RabbitMQ.
func (q *queue) setArg(key string, value any) *amqpError {
	n, isInt := value.(int64)
	switch key {
	case "x-max-length":
		if !isInt || n < 0 {
			return amqpErrorf(codePreconditionFailed, "invalid arg '%s' for queue '%s'", key, q.name)
		}

		q.maxLength = n
	case "x-message-ttl":
		// The value is in milliseconds. The upper bound keeps the conversion to a Duration from overflowing.
		if !isInt || n < 0 || n > int64(1000*time.Hour/time.Millisecond) {
			return amqpErrorf(codePreconditionFailed, "invalid arg '%s' for queue '%s'", key, q.name)
		}

		q.ttl = time.Duration(n) * time.Millisecond
		q.hasTTL = true
	case "x-overflow":
		if value != "drop-head" {
			return amqpErrorf(codePreconditionFailed,
				"invalid arg 'x-overflow' for queue '%s': only drop-head is supported", q.name)
		}
	case "x-queue-type":
		if value != "classic" && value != "quorum" {
			return amqpErrorf(codePreconditionFailed, "invalid arg 'x-queue-type' for queue '%s'", q.name)
		}
	default:
		return amqpErrorf(codePreconditionFailed, "invalid arg '%s' for queue '%s': not supported", key, q.name)
	}

	return nil
}

// difference returns the name of the first property in which a declaration differs from the queue, or "".
func (q *queue) difference(a queueDeclareArgs) string {
	switch {
	case q.durable != a.durable:
		return "durable"
	case q.exclusive != a.exclusive:
		return "exclusive"
	case len(q.args)+len(a.args) > 0 && !reflect.DeepEqual(q.args, a.args):
		return "arguments"
	default:
		return ""
	}
}

// The functions below require that the caller holds Hub.mu.

// expire drops expired messages from the head of the queue.
func (h *Hub) expire(q *queue, now time.Time) {
	n := 0
	for n < len(q.ready) && !q.ready[n].expires.IsZero() && !now.Before(q.ready[n].expires) {
		n++
	}

	h.dropHead(q, n)
}

func (h *Hub) dropHead(q *queue, n int) {
	for i := range n {
		q.count(q.ready[i].msg, -1)
		q.ready[i] = entry{}
	}

	q.ready = q.ready[n:]
	h.stats.Dropped += uint64(n)
}

// count charges (n = 1) or releases (n = -1) a message in the memory limits. A message from the orchestrator is charged
// to the queue, and any other message to its sender.
func (q *queue) count(m *message, n int) {
	size := n * m.size()
	q.bytes += size
	if m.payer == nil {
		q.payer.add(size)
		return
	}

	m.payer.add(size)
	if q.places != nil {
		q.places.Add(n, m.payer.path...)
	}
}

// makeRoom reports whether a queue can take a message. A message from an agent or an enrolling machine must fit into
// its sender's share, so it never displaces other senders' messages. For a message from the orchestrator, makeRoom
// drops the oldest messages until it fits.
func (h *Hub) makeRoom(q *queue, m *message) bool {
	if m.payer != nil {
		if q.places == nil && q.maxLength >= 0 {
			q.places = limits.NewShares(int(q.maxLength))
		}

		return !m.payer.exceeds() && (q.places == nil || q.places.Left(m.payer.path...) > 0)
	}

	for len(q.ready) > 0 && (q.bytes+m.size() > h.cfg.Limits.QueueBytes || q.payer.exceeds()) {
		h.dropHead(q, 1)
	}

	return q.bytes+m.size() <= h.cfg.Limits.QueueBytes && !q.payer.exceeds()
}

// pop removes and returns the oldest ready message.
func (q *queue) pop() entry {
	e := q.ready[0]
	q.ready[0] = entry{}
	q.ready = q.ready[1:]
	return e
}

// enqueue appends a message to a queue and delivers what the consumers can take. The message is dropped if it exceeds a
// memory limit. If the queue is still too long after the delivery, its oldest messages are dropped. The caller holds
// Hub.mu.
func (h *Hub) enqueue(q *queue, m *message) {
	// Nothing would ever release the memory charge of a message in a deleted queue.
	if q.deleted {
		return
	}

	if !h.makeRoom(q, m) {
		h.stats.Dropped++
		return
	}

	e := entry{msg: m, seq: q.nextSeq}
	q.nextSeq++
	if q.hasTTL {
		e.expires = time.Now().Add(q.ttl)
	}

	q.ready = append(q.ready, e)

	// Charge the message to the memory limits until it is acknowledged or dropped.
	q.count(m, 1)
	h.deliver(q)
	h.trim(q)
}

// trim drops the oldest messages while the queue is too long.
func (h *Hub) trim(q *queue) {
	if n := len(q.ready) - int(q.maxLength); q.maxLength >= 0 && n > 0 {
		h.dropHead(q, n)
	}
}

// requeue puts messages back to their old positions and delivers ready messages.
func (h *Hub) requeue(q *queue, entries []entry) {
	if q.deleted {
		for _, e := range entries {
			q.count(e.msg, -1)
		}

		return
	}

	back := make([]entry, 0, len(entries)+len(q.ready))
	for _, e := range entries {
		e.redelivered = true
		back = append(back, e)
	}

	q.ready = append(back, q.ready...)
	slices.SortFunc(q.ready, func(a, b entry) int { return cmp.Compare(a.seq, b.seq) })
	h.deliver(q)
	h.trim(q)
}

// deliver sends ready messages to the consumers in turn, as far as they can receive.
func (h *Hub) deliver(q *queue) {
	h.expire(q, time.Now())
	for len(q.ready) > 0 {
		c := q.nextConsumer()
		if c == nil {
			return
		}

		e := q.pop()
		tag := c.ch.track(e, q, c)
		c.ch.conn.out.add(func(b []byte) []byte {
			m := basicDeliver.begin().shortstr(c.tag).longlong(tag).bit(e.redelivered).
				shortstr(e.msg.exchange).shortstr(e.msg.key)
			b = appendFrame(b, frameMethod, c.ch.id, m.b)
			return appendContent(b, c.ch.id, e.msg, c.ch.conn.frameMax)
		})
	}
}

// nextConsumer returns the next consumer that can receive a message, or nil.
func (q *queue) nextConsumer() *consumer {
	for i := range q.consumers {
		n := (q.next + i) % len(q.consumers)
		c := q.consumers[n]
		if c.canReceive() {
			q.next = n + 1
			return c
		}
	}

	return nil
}

func (c *consumer) canReceive() bool {
	if c.noAck {
		return !c.ch.conn.out.isFull()
	}

	if c.prefetch > 0 && c.unacked >= c.prefetch {
		return false
	}

	hasRoom := c.ch.conn.trusted || len(c.ch.unacked) < c.ch.conn.hub.cfg.Limits.UnackedMessages
	return hasRoom && !c.ch.conn.out.isFull()
}

// removeConsumer removes a consumer from its queue.
func (h *Hub) removeConsumer(c *consumer) {
	q := c.queue
	q.consumers = slices.DeleteFunc(q.consumers, func(o *consumer) bool { return o == c })
	delete(c.ch.consumers, c.tag)
}

// deleteQueue removes a queue with its bindings and consumers, and returns the number of waiting messages that it
// drops. Consumers whose client supports it receive basic.cancel. Unacknowledged messages are released later, when they
// are settled or requeued. The caller holds Hub.mu.
func (h *Hub) deleteQueue(q *queue) int {
	if q.deleted {
		return 0
	}

	q.deleted = true
	delete(h.queues, q.name)
	if q.owner != nil {
		delete(q.owner.exclusive, q)
	}

	for b := range q.bindings {
		b.exchange.unbind(q, b.key)
	}

	for _, c := range q.consumers {
		delete(c.ch.consumers, c.tag)
		if c.ch.conn.cancelNotify {
			c.ch.send(basicCancel.begin().shortstr(c.tag).bit(true))
		}
	}

	for _, e := range q.ready {
		// Release the message's memory charge.
		q.count(e.msg, -1)
	}

	n := len(q.ready)
	q.consumers = nil
	q.ready = nil
	return n
}

// dropChannel removes a channel's consumers and requeues its unacknowledged messages.
func (h *Hub) dropChannel(ch *channel) {
	if ch.dropped {
		return
	}

	ch.dropped = true
	for _, c := range ch.consumers {
		h.removeConsumer(c)
	}

	h.requeueAll(ch.takeAll())
}

// requeueAll requeues deliveries of several queues.
func (h *Hub) requeueAll(list []delivery) {
	byQueue := make(map[*queue][]entry)
	for _, d := range list {
		byQueue[d.queue] = append(byQueue[d.queue], d.entry)
	}

	for q, entries := range byQueue {
		h.requeue(q, entries)
	}
}
