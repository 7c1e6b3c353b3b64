package bus

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var (
	// ErrReturned means that a mandatory message was routed to no queue.
	ErrReturned = errors.New("message returned: no queue for it")
	// ErrNacked means that the broker did not accept a message.
	ErrNacked = errors.New("message not accepted by the broker")
	// ErrClosed means that the connection or channel was closed before the broker answered.
	ErrClosed = errors.New("bus connection closed")
)

// IsRefused reports whether the broker answered ACCESS_REFUSED (403), at login or later.
func IsRefused(err error) bool { return hasCode(err, amqp.AccessRefused) }

// IsNotFound reports whether the broker answered NOT_FOUND (404).
func IsNotFound(err error) bool { return hasCode(err, amqp.NotFound) }

func hasCode(err error, code int) bool {
	var e *amqp.Error
	return errors.As(err, &e) && e.Code == code
}

// Session is an open connection. Its methods are safe for concurrent use.
type Session struct {
	conn     *amqp.Connection
	endpoint endpoint
	user     string
	timeout  time.Duration
	done     chan struct{}
	err      error // set before done is closed
	blocked  atomic.Pointer[string]

	mu  sync.Mutex
	pub *publisher // nil before the first Publish
}

// newSession wraps an open AMQP connection. It starts two goroutines that end with the connection: one tracks whether
// the broker has blocked publishing, and the other records why the connection closed.
func newSession(conn *amqp.Connection, e endpoint, user string, timeout time.Duration) *Session {
	s := &Session{conn: conn, endpoint: e, user: user, timeout: timeout, done: make(chan struct{})}
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 1))
	go func() {
		for b := range blocked {
			if b.Active {
				s.blocked.Store(&b.Reason)
			} else {
				s.blocked.Store(nil)
			}
		}
	}()

	go func() {
		// The AMQP library reports an orderly close by closing the channel without an error.
		if e := <-closed; e != nil {
			s.err = fmt.Errorf("%w: %w", ErrClosed, e)
		} else {
			s.err = ErrClosed
		}

		close(s.done)
	}()

	return s
}

// User returns the AMQP user name.
func (s *Session) User() string { return s.user }

// Endpoint returns the address of the broker.
func (s *Session) Endpoint() string { return s.endpoint.addr }

// IsHub reports whether the broker is an embedded hub.
func (s *Session) IsHub() bool { return s.conn.Properties["product"] == HubProduct }

// Done returns a channel that is closed when the connection ends.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err returns why the connection ended, or nil while it is open.
func (s *Session) Err() error {
	select {
	case <-s.done:
		return s.err
	default:
		return nil
	}
}

// Blocked returns the reason for which the broker accepts no messages on this connection, such as low memory, or false.
// RabbitMQ reports it after the first message that it does not accept.
func (s *Session) Blocked() (reason string, blocked bool) {
	if why := s.blocked.Load(); why != nil {
		return *why, true
	}

	return "", false
}

// Close closes the connection. The broker requeues unacknowledged messages.
func (s *Session) Close() error { return s.CloseWithin(min(s.timeout, 5*time.Second)) }

// CloseWithin is Close with a limit on the wait for the broker's response.
func (s *Session) CloseWithin(limit time.Duration) error {
	err := s.conn.CloseDeadline(time.Now().Add(limit))
	if errors.Is(err, amqp.ErrClosed) {
		return nil
	}

	return err
}

// openChannel opens an AMQP channel and runs setup on it. If ctx ends first, as happens when RabbitMQ has no quorum, it
// closes the whole session. The AMQP library has no other way to cancel a request.
func (s *Session) openChannel(ctx context.Context, setup func(ch *amqp.Channel) error) error {
	// These calls take no context, so make them in a goroutine that we can abandon.
	result := make(chan error, 1)
	go func() {
		ch, err := s.conn.Channel()
		if err != nil {
			result <- err
			return
		}

		result <- setup(ch)
	}()

	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		go s.Close() // it also waits for the broker
		return fmt.Errorf("no response from the broker: %w", ctx.Err())
	}
}

// call runs f on a new AMQP channel, because an AMQP error closes the channel and must not affect other users of the
// session. If the broker does not respond in time, call closes the whole session.
func (s *Session) call(ctx context.Context, f func(ch *amqp.Channel) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	return s.openChannel(ctx, func(ch *amqp.Channel) error {
		if err := f(ch); err != nil {
			if !ch.IsClosed() {
				_ = ch.Close() // f's error is returned
			}

			return err
		}

		return ch.Close()
	})
}

// publisher is a channel in confirm mode. Its loop collects returned messages. The broker returns a message
// before it confirms it, so the loop knows about the return when it is asked after the confirm.
type publisher struct {
	ch       *amqp.Channel
	returns  chan amqp.Return
	queries  chan returnQuery
	closed   chan struct{}
	closeErr error // set before closed is closed
	nextID   atomic.Uint64
}

type returnQuery struct {
	id     string
	answer chan bool
}

// publisher returns the session's channel for publishing. It opens a new channel in confirm mode on first use, and
// whenever the broker has closed the previous one after an error. If ctx ends first, it closes the whole session,
// because the AMQP library cannot cancel the request.
func (s *Session) publisher(ctx context.Context) (*publisher, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.pub != nil && !s.pub.ch.IsClosed() {
		return s.pub, nil
	}

	var opened *amqp.Channel
	err := s.openChannel(ctx, func(ch *amqp.Channel) error {
		opened = ch
		return ch.Confirm(false)
	})
	if err != nil {
		return nil, err
	}

	s.pub = newPublisher(opened)
	return s.pub, nil
}

func newPublisher(ch *amqp.Channel) *publisher {
	p := &publisher{ch: ch, queries: make(chan returnQuery), closed: make(chan struct{})}
	p.returns = ch.NotifyReturn(make(chan amqp.Return))
	ended := ch.NotifyClose(make(chan *amqp.Error, 1))
	go p.loop(ended)
	return p
}

// loop remembers the ids of the messages that the broker returns, and answers wasReturned, until the channel closes.
func (p *publisher) loop(ended <-chan *amqp.Error) {
	returned := make(map[string]bool)
	for {
		select {
		case r, ok := <-p.returns:
			if !ok {
				p.returns = nil
				continue
			}

			returned[r.MessageId] = true
		case a := <-p.queries:
			a.answer <- returned[a.id]
			delete(returned, a.id)
		case e := <-ended:
			p.closeErr = ErrClosed
			if e != nil {
				p.closeErr = fmt.Errorf("%w: %w", ErrClosed, e)
			}

			close(p.closed)
			return
		}
	}
}

// wasReturned reports whether a confirmed message was returned.
func (p *publisher) wasReturned(id string) (bool, error) {
	a := returnQuery{id: id, answer: make(chan bool, 1)}
	select {
	case p.queries <- a:
		return <-a.answer, nil
	case <-p.closed:
		return false, p.closeErr
	}
}

// Publish sends a message and waits for the broker's confirm. If no queue matches the key, Publish returns ErrReturned
// when mandatory is set, and the message is silently dropped otherwise. It returns ErrNacked if the broker rejects the
// message.
//
// It can also fail with ctx's error, or with ErrClosed and the broker's reason (see IsRefused and IsNotFound). In these
// two cases the message may still have arrived.
func (s *Session) Publish(ctx context.Context, exchange, key string, mandatory bool, body []byte) error {
	p, err := s.publisher(ctx)
	if err != nil {
		return fmt.Errorf("publish to %q: %w", exchange, err)
	}

	// The id matches a returned message with this call.
	id := strconv.FormatUint(p.nextID.Add(1), 36)
	confirm, err := p.ch.PublishWithDeferredConfirmWithContext(ctx, exchange, key, mandatory, false, amqp.Publishing{
		ContentType: "application/octet-stream",
		MessageId:   id,
		UserId:      s.user,
		Body:        body,
	})
	if err != nil {
		return fmt.Errorf("publish to %q: %w", exchange, p.reason(err))
	}

	select {
	case <-confirm.Done():
	case <-p.closed:
		return fmt.Errorf("publish to %q: %w", exchange, p.closeErr)
	case <-ctx.Done():
		return fmt.Errorf("publish to %q: %w", exchange, ctx.Err())
	}

	if !confirm.Acked() {
		return fmt.Errorf("publish to %q: %w", exchange, p.reason(ErrNacked))
	}

	if !mandatory {
		return nil
	}

	// Brokers also confirm messages that they return. The return comes first, so it is known by now.
	returned, err := p.wasReturned(id)
	if err != nil {
		return fmt.Errorf("publish to %q: %w", exchange, err)
	}

	if returned {
		return fmt.Errorf("publish to %q by %q: %w", exchange, key, ErrReturned)
	}

	return nil
}

// reason returns the broker's reason for closing the channel, or err if the channel is open.
func (p *publisher) reason(err error) error {
	if !p.ch.IsClosed() {
		return err
	}

	<-p.closed
	return p.closeErr
}

// Delivery is a message from a queue. Call Ack or Nack exactly once. Both fail after the consumer has ended; the
// broker has requeued the message then.
type Delivery struct {
	Body        []byte
	Exchange    string
	Key         string     // routing key, as checked by the broker
	User        string     // publisher, as checked by the broker; may be empty
	Source      netip.Addr // of an enrolling machine, as the embedded hub saw it; zero with other brokers
	Redelivered bool       // it may have been delivered before
	consumer    *consumer
	tag         uint64
}

// Ack removes the message from its queue.
func (d Delivery) Ack() error {
	return d.consumer.send(func(ch *amqp.Channel) error { return ch.Ack(d.tag, false) })
}

// Nack rejects the message. It is requeued or dropped.
func (d Delivery) Nack(requeue bool) error {
	return d.consumer.send(func(ch *amqp.Channel) error { return ch.Nack(d.tag, false, requeue) })
}

// consumer is the AMQP channel of a subscription. It stops acknowledgements once the channel is closing. The AMQP
// library would still send them, and the broker would respond by closing the whole connection.
type consumer struct {
	ch    *amqp.Channel
	onHub bool // other brokers pass on the application id that the publisher chose

	mu      sync.Mutex
	closing bool
}

// send calls f unless the channel is closing.
func (c *consumer) send(f func(*amqp.Channel) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing {
		return amqp.ErrClosed
	}

	return f(c.ch)
}

func (c *consumer) close() {
	c.mu.Lock()
	c.closing = true
	c.mu.Unlock()
	_ = c.ch.Close() // it may be closed already
}

// Consume subscribes to a queue, and the broker then sends at most prefetch unacknowledged messages. The returned
// channel is closed when ctx ends, the queue is deleted, or the connection is lost. Use IsRefused and IsNotFound to
// inspect errors.
//
// If ctx ends or the broker does not respond before the subscription is set up, Consume closes the whole session,
// because the AMQP library cannot cancel a request.
func (s *Session) Consume(ctx context.Context, queue string, prefetch int) (<-chan Delivery, error) {
	setupCtx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()

	subscriber := &consumer{onHub: s.IsHub()}
	var from <-chan amqp.Delivery
	err := s.openChannel(setupCtx, func(ch *amqp.Channel) (err error) {
		subscriber.ch = ch
		if err := ch.Qos(prefetch, 0, false); err != nil {
			return err
		}

		// The broker generates the consumer tag, and messages must be acknowledged explicitly.
		from, err = ch.Consume(queue, "", false, false, false, false, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("consume %s: %w", queue, err)
	}

	deliveries := make(chan Delivery)
	go forward(ctx, subscriber, from, deliveries)
	return deliveries, nil
}

// forward converts the AMQP library's deliveries and passes them on, until ctx or the subscription ends. It then closes
// the AMQP channel, which makes the broker requeue unacknowledged messages, and closes to.
func forward(ctx context.Context, c *consumer, from <-chan amqp.Delivery, to chan<- Delivery) {
	defer close(to)
	defer func() {
		// Unread deliveries would block the library's reader, and with it the whole connection.
		go func() {
			for range from { //nolint:revive // drain it
			}
		}()

		c.close()
	}()
	for {
		select {
		case d, ok := <-from:
			if !ok {
				return
			}

			out := Delivery{
				Body:        d.Body,
				Exchange:    d.Exchange,
				Key:         d.RoutingKey,
				User:        d.UserId,
				Redelivered: d.Redelivered,
				consumer:    c,
				tag:         d.DeliveryTag,
			}

			// RabbitMQ checks keys only on topic exchanges, and the header BCC routes a message whatever its key is.
			if d.Exchange == ExchangeEnroll {
				out.Key = KeyEnroll
			}

			// Only an embedded hub overwrites this property with the sender's address. Elsewhere it could be forged.
			if c.onHub {
				out.Source, _ = netip.ParseAddr(d.AppId) // zero if there is none
			}

			select {
			case to <- out:
			case <-ctx.Done():
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
