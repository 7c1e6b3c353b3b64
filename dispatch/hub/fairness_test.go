package hub_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// topology declares the exchanges and a queue for messages from agents and enrolling machines.
func topology(t *testing.T, h *running, length int) *amqp.Channel {
	t.Helper()
	o := channel(t, dial(t, h.trusted, "o"))
	must(t, o.ExchangeDeclare(bus.ExchangeAgents, "topic", true, false, false, false, nil))
	must(t, o.ExchangeDeclare(bus.ExchangeEnroll, "direct", true, false, false, false, nil))
	_, err := o.QueueDeclare(bus.QueueReplies, true, false, false, false, amqp.Table{"x-max-length": int64(length)})
	must(t, err)
	must(t, o.QueueBind(bus.QueueReplies, bus.RoutingKey("*", bus.TopicReply), bus.ExchangeAgents, false, nil))
	must(t, o.QueueBind(bus.QueueReplies, bus.KeyEnroll, bus.ExchangeEnroll, false, nil))
	return o
}

// publishAll publishes n messages of an agent, and returns once the hub has confirmed the last one.
func publishAll(t *testing.T, ch *amqp.Channel, agent string, n int, m amqp.Publishing) {
	t.Helper()
	must(t, ch.Confirm(false))
	var last *amqp.DeferredConfirmation
	for range n {
		var err error
		last, err = ch.PublishWithDeferredConfirmWithContext(t.Context(), bus.ExchangeAgents,
			bus.RoutingKey(agent, bus.TopicReply), false, false, m)
		must(t, err)
	}

	if !last.Wait() {
		t.Fatal("not confirmed")
	}
}

// patient returns bounds that allow many messages per second.
func patient() limits.Limits {
	l := limits.Default()
	l.MessagesPerSecond = 1e6
	l.BytesPerSecond = 1 << 31
	return l
}

// TestTokenHolderCannotDeclareManyQueues tries names, options and connections.
func TestTokenHolderCannotDeclareManyQueues(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	h := start(t, hub.Config{Limits: bounds}, nil)
	c := dial(t, h.agents, "enroll.1")
	if _, err := channel(t, c).QueueDeclare("enroll.1.durable", true, false, false, false, nil); err == nil ||
		!strings.Contains(err.Error(), "exclusive") {
		t.Errorf("a durable queue: %v", err)
	}

	if _, err := channel(t, c).QueueDeclare("enroll.1."+strings.Repeat("x", 200),
		false, false, true, false, nil); err == nil {
		t.Error("a long name")
	}

	declared := 0
	for i := range 20 {
		ch := channel(t, c)
		_, err := ch.QueueDeclare(fmt.Sprintf("enroll.1.m%d", i), false, false, true, false, nil)
		if err == nil {
			declared++
		} else if !strings.Contains(err.Error(), "the limit of 4 queues") {
			t.Error(err)
		}

		if !ch.IsClosed() {
			must(t, ch.Close())
		}
	}

	if declared != bounds.QueuesPerConnection {
		t.Errorf("%d queues", declared)
	}

	must(t, c.Close())
	poll.Until(t, "no queues", func() bool { return h.Stats().Queues == 0 })
	if _, err := channel(t, dial(t, h.agents, "enroll.2")).QueueDeclare("enroll.2.m",
		false, false, true, false, nil); err != nil {
		t.Errorf("a machine that enrolls afterwards: %v", err)
	}
}

// TestQueueLimitsCountHeaders sends messages that consist of headers only.
func TestQueueLimitsCountHeaders(t *testing.T) {
	t.Parallel()
	bounds := patient()
	bounds.BrokerBytes = 8 << 20
	h := start(t, hub.Config{Limits: bounds}, nil)
	o := topology(t, h, 100_000)
	headers := amqp.Table{}
	for i := range 100 {
		headers[fmt.Sprint(i)] = strings.Repeat("h", 1000)
	}

	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 400, amqp.Publishing{Headers: headers})
	if s := h.Stats(); s.Ready*100_000 > bounds.BrokerBytes/2+200_000 || s.Dropped == 0 {
		t.Errorf("%d messages with 100 KB of headers are kept, the limit is %d bytes", s.Ready, bounds.BrokerBytes)
	}

	before := h.Stats().Ready
	publishAll(t, channel(t, dial(t, h.agents, "agent.2")), "2", 1, amqp.Publishing{Headers: headers})
	if h.Stats().Ready != before+1 {
		t.Error("the message of another agent was dropped")
	}

	// Unacknowledged messages count too.
	deliveries, err := o.Consume(bus.QueueReplies, "", false, false, false, false, nil)
	must(t, err)
	last := receive(t, deliveries)
	for range before {
		last = receive(t, deliveries)
	}

	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 50, amqp.Publishing{Headers: headers})
	if s := h.Stats(); s.Ready+s.Unacked > before+1 {
		t.Errorf("unacknowledged messages do not count: %+v", s)
	}

	must(t, last.Ack(true))
	poll.Until(t, "room again", func() bool { return h.Stats().Unacked == 0 })
	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 1, amqp.Publishing{Headers: headers})
	receive(t, deliveries)
}

// TestFloodDisplacesNoMessageOfOthers fills a queue by the number of messages.
func TestFloodDisplacesNoMessageOfOthers(t *testing.T) {
	t.Parallel()
	h := start(t, hub.Config{Limits: patient()}, nil)
	o := topology(t, h, 100)
	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 1, amqp.Publishing{Body: []byte("first")})
	for _, user := range []string{"2", "3", "4"} {
		publishAll(t, channel(t, dial(t, h.agents, "agent."+user)), user, 300, amqp.Publishing{Body: []byte("flood")})
	}

	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 1, amqp.Publishing{Body: []byte("last")})
	ready := h.Stats().Ready
	deliveries, err := o.Consume(bus.QueueReplies, "", true, false, false, false, nil)
	must(t, err)
	got := map[string]int{}
	for range ready {
		got[string(receive(t, deliveries).Body)]++
	}

	if got["first"] != 1 || got["last"] != 1 || got["flood"] < 60 {
		t.Errorf("%v", got)
	}
}

// TestIncompleteMessagesAreBounded begins messages on many channels and never ends them.
func TestIncompleteMessagesAreBounded(t *testing.T) {
	t.Parallel()
	bounds := patient()
	bounds.BrokerBytes = 1 << 20
	h := start(t, hub.Config{Limits: bounds}, nil)
	topology(t, h, 100)
	closed := make(chan *amqp.Error, 1)
	c := dial(t, h.agents, "agent.1")
	c.NotifyClose(closed)
	go func() {
		for range bounds.Channels {
			ch, err := c.Channel()
			if err != nil {
				return
			}

			// The library sends a frame for each 128 KiB. The connection is closed before the last one.
			_ = ch.PublishWithContext(t.Context(), bus.ExchangeAgents, bus.RoutingKey("1", bus.TopicReply),
				false, false, amqp.Publishing{Body: make([]byte, 10<<20)})
		}
	}()

	if e := receive(t, closed); e.Code != 506 || !strings.Contains(e.Reason, "memory") {
		t.Errorf("closed with %v", e)
	}

	poll.Until(t, "the connection has ended", func() bool { return !h.Connected("agent.1") })
	publishAll(t, channel(t, dial(t, h.agents, "agent.1")), "1", 1, amqp.Publishing{Body: make([]byte, 1000)})
	if h.Stats().Ready != 1 {
		t.Errorf("the memory of the connection still counts: %+v", h.Stats())
	}
}

// TestFastSenderIsSlowedDown checks that the limit applies per agent, not per connection, and that others are not
// slowed down.
func TestFastSenderIsSlowedDown(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.MessagesPerSecond = 10 // and 100 at once
	h := start(t, hub.Config{Limits: bounds}, nil)
	topology(t, h, 100_000)
	started := time.Now()
	done := make(chan struct{}, 4)
	for range 4 {
		ch := channel(t, dial(t, h.agents, "agent.1"))
		go func() {
			publishAll(t, ch, "1", 30, amqp.Publishing{})
			done <- struct{}{}
		}()
	}

	poll.Until(t, "the first 100 methods", func() bool { return h.Stats().Published >= 80 })
	publishAll(t, channel(t, dial(t, h.agents, "agent.2")), "2", 30, amqp.Publishing{})
	for range 4 {
		receive(t, done)
	}

	if d := time.Since(started); d < 2*time.Second { // 128 methods
		t.Errorf("120 messages took %s", d)
	}
}

// TestRepeatedDeliveriesAreSlowedDown receives a large message and returns it to the queue, again and again.
func TestRepeatedDeliveriesAreSlowedDown(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.BytesPerSecond = 2 << 20 // and 20 MiB at once
	h := start(t, hub.Config{Limits: bounds}, nil)
	o := channel(t, dial(t, h.trusted, "o"))
	agentQueue(t, o, "1")
	must(t, o.PublishWithContext(t.Context(), bus.ExchangeOrders, "1", true, false,
		amqp.Publishing{Body: make([]byte, 1<<20)}))
	ch := channel(t, dial(t, h.agents, "agent.1"))
	poll.Until(t, "the message is queued", func() bool { return h.Stats().Ready == 1 })
	started := time.Now()
	deliveries, err := ch.Consume(bus.AgentQueue("1"), "", false, false, false, false, nil)
	must(t, err)
	for range 25 {
		must(t, receive(t, deliveries).Nack(false, true))
		must(t, ch.Qos(1, 0, false)) // waits for the nack
	}

	if d := time.Since(started); d < time.Second {
		t.Errorf("25 MiB took %s", d)
	}
}

// TestSilentConnectionsKeepNobodyOut opens more connections than the hub keeps, from the address that an agent uses
// too.
func TestSilentConnectionsKeepNobodyOut(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.SilentConnections = 40
	h := start(t, hub.Config{Limits: bounds, HandshakeTimeout: time.Minute}, nil)
	logged := dial(t, h.agents, "agent.1")
	for range 200 {
		nc, err := net.Dial("tcp", h.agents)
		must(t, err)
		t.Cleanup(func() { _ = nc.Close() })
	}

	must(t, dial(t, h.agents, "agent.2").Close())
	if logged.IsClosed() {
		t.Error("a connection that had logged in gave way")
	}

	poll.Until(t, "the oldest silent connections are closed", func() bool {
		return h.Stats().Connections <= 1+bounds.SilentConnections
	})
}

// TestLoginsOfOneAddressDelayNoOther sends logins from two addresses of the loopback network.
func TestLoginsOfOneAddressDelayNoOther(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.LoginsPerSecond = 5
	h := start(t, hub.Config{Limits: bounds, HandshakeTimeout: time.Minute}, nil)
	login := func(from, user string) error {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		c, err := dialErr(h.agents, user, amqp.Config{
			Dial: d.Dial,
		})
		if err == nil {
			err = c.Close()
		}

		return err
	}

	var done atomic.Int64
	var wg sync.WaitGroup
	for i := range 40 {
		wg.Go(func() {
			if err := login("127.0.0.1", fmt.Sprintf("agent.%d", i)); err != nil {
				t.Error(err)
			}

			done.Add(1)
		})
	}

	poll.Until(t, "the first logins", func() bool { return done.Load() >= 5 })
	before := done.Load()
	must(t, login("127.0.0.2", "agent.other"))
	if n := done.Load() - before; n > 20 {
		t.Errorf("a login from another address waited for %d", n)
	}

	wg.Wait()
}

// TestUnreadAnswersAreBounded asks for responses and never reads them.
func TestUnreadAnswersAreBounded(t *testing.T) {
	t.Parallel()
	bounds := patient()
	bounds.BrokerBytes = 1 << 20
	h := start(t, hub.Config{Limits: bounds, WriteTimeout: time.Second}, nil)
	nc, err := net.Dial("tcp", h.agents)
	must(t, err)
	stuck := &stuckReader{Conn: nc, release: make(chan struct{})}
	defer close(stuck.release)

	c, err := dialErr(h.agents, "agent.1", amqp.Config{
		Heartbeat: time.Minute,
		Dial:      func(string, string) (net.Conn, error) { return stuck, nil },
	})

	must(t, err)
	defer func() { _ = nc.Close() }()

	_ = c
	stuck.stick()

	// The hub responds to each basic.qos, provided that the channel is open.
	open := "\x01\x00\x01\x00\x00\x00\x05\x00\x14\x00\x0a\x00\xce"
	qos := "\x01\x00\x01\x00\x00\x00\x0b\x00\x3c\x00\x0a\x00\x00\x00\x00\x00\x01\x00\xce"
	_, err = io.WriteString(nc, open)
	for err == nil {
		must(t, nc.SetWriteDeadline(time.Now().Add(time.Minute)))
		_, err = io.WriteString(nc, strings.Repeat(qos, 10_000))
	}

	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		t.Error("the connection was kept")
	}

	poll.Until(t, "disconnected", func() bool { return !h.Connected("agent.1") })
}
