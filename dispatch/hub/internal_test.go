package hub

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/internal/limits"
)

// classTx is the AMQP class of transactions, which the hub does not implement.
const classTx = 90

// fuzzChannel returns a channel of a connection without a writer, on a hub with the queue "agent.1".
func fuzzChannel(t testing.TB, user string) *channel {
	t.Helper()
	h := New(Config{})
	here, there := net.Pipe()
	t.Cleanup(func() {
		_ = here.Close()
		_ = there.Close()
	})

	c := newConn(h, here, nil, user == bus.UserOrchestrator)
	c.identity, _ = bus.ParseUser(user)
	h.queues["agent.1"] = &queue{
		name:      "agent.1",
		maxLength: -1,
		bindings:  make(map[binding]bool),
		payer:     payer{shares: h.toAgents, path: []string{"agent.1"}},
	}

	ch := newChannel(c, 1)
	c.channels[1] = ch
	return ch
}

// TestProtocolErrors checks the reply code for each protocol violation.
func TestProtocolErrors(t *testing.T) {
	t.Parallel()
	publish := func(ch *channel) *amqpError {
		return ch.method(basicPublish, &decoder{b: (&encoder{}).short(0).shortstr("").shortstr("agent.1").octet(0).b})
	}
	header := func(size uint64) frame {
		return frame{kind: frameHeader, payload: (&encoder{}).short(classBasic).short(0).longlong(size).short(0).b}
	}
	for _, c := range []struct {
		name string
		code uint16
		do   func(ch *channel) *amqpError
	}{
		{"content without publish", codeUnexpectedFrame, func(ch *channel) *amqpError { return ch.content(header(1)) }},
		{"body before header", codeUnexpectedFrame, func(ch *channel) *amqpError {
			publish(ch)
			return ch.content(frame{kind: frameBody, payload: []byte("x")})
		}},
		{"two headers", codeUnexpectedFrame, func(ch *channel) *amqpError {
			publish(ch)
			ch.content(header(1))
			return ch.content(header(1))
		}},
		{"body too long", codeFrameError, func(ch *channel) *amqpError {
			publish(ch)
			ch.content(header(1))
			return ch.content(frame{kind: frameBody, payload: []byte("xx")})
		}},
		{"method before the content", codeUnexpectedFrame, func(ch *channel) *amqpError {
			publish(ch)
			return publish(ch)
		}},
		{"too large", codePreconditionFailed, func(ch *channel) *amqpError {
			publish(ch)
			return ch.content(header(1 << 62))
		}},
		{"bad header", codeSyntaxError, func(ch *channel) *amqpError {
			publish(ch)
			return ch.content(frame{kind: frameHeader})
		}},
		{"transactions", codeNotImplemented, func(ch *channel) *amqpError { return ch.method(classTx<<16|10, &decoder{}) }},
		{"immediate", codeNotImplemented, func(ch *channel) *amqpError {
			return ch.method(basicPublish, &decoder{b: (&encoder{}).short(0).shortstr("").shortstr("agent.1").octet(2).b})
		}},
		{"arguments cut", codeSyntaxError, func(ch *channel) *amqpError {
			return ch.method(queueDeclare, &decoder{b: []byte{0, 0, 9}})
		}},
		{"consumer tag twice", codeNotAllowed, func(ch *channel) *amqpError {
			consume := (&encoder{}).short(0).shortstr("agent.1").shortstr("t").octet(0).table().b
			if e := ch.method(basicConsume, &decoder{b: consume}); e != nil {
				return e
			}

			return ch.method(basicConsume, &decoder{b: consume})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ch := fuzzChannel(t, bus.UserOrchestrator)
			e := c.do(ch)
			if e == nil || e.code != c.code {
				t.Fatalf("error = %v, want %s", e, codeName(c.code))
			}

			if hard := ch.fail(0, e) != nil; hard == e.isChannelError() {
				t.Errorf("%v: closes the connection: %v", e, hard)
			}

			if ch.conn.assembling != 0 && e.isChannelError() {
				t.Errorf("%d bytes are still counted", ch.conn.assembling)
			}
		})
	}
}

// TestAssemblingIsBounded checks the limit for incomplete messages on several channels.
func TestAssemblingIsBounded(t *testing.T) {
	t.Parallel()
	first := fuzzChannel(t, bus.UserOrchestrator)
	c := first.conn
	c.hub.cfg.Limits.MessageBytes = 1000
	var last *amqpError
	for i := range 4 {
		ch := newChannel(c, uint16(i+1))
		ch.incoming = &incoming{hasHeader: true, size: 1000}
		last = ch.content(frame{kind: frameBody, payload: make([]byte, 900)})
		if last != nil {
			break
		}
	}

	if last == nil || last.code != codeResourceError {
		t.Errorf("error = %v", last)
	}
}

func TestLoginRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bounds := limits.Default()
		bounds.LoginsPerSecond = 10
		l := newLoginQueue(bounds)
		start := time.Now()
		for range 25 {
			if !l.wait(t.Context(), "", "192.0.2.1", time.Minute) {
				t.Fatal("refused")
			}
		}

		// Ten at once, then one every 100 ms.
		if d := time.Since(start); d < 1300*time.Millisecond || d > 1600*time.Millisecond {
			t.Errorf("25 events at 10 per second took %s", d)
		}

		if l.wait(t.Context(), "", "192.0.2.1", 50*time.Millisecond) {
			t.Error("an event was allowed too early")
		}

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if l.wait(ctx, "", "192.0.2.1", time.Minute) {
			t.Error("wait ignored the end of the context")
		}
	})
}

// TestSilentConnectionsOfOneNetworkGiveWay fills the hub from one network, then from many.
func TestSilentConnectionsOfOneNetworkGiveWay(t *testing.T) {
	t.Parallel()
	s := silentConns{by: map[string][]*conn{}}
	open := func(ip string) (c, gaveWay *conn) {
		c = &conn{address: addressOf(&net.TCPAddr{IP: net.ParseIP(ip), Port: 1})}
		return c, s.add(c, 100)
	}

	for i := range 1000 {
		open(fmt.Sprintf("2001:db8::%x", i+1))
	}

	if s.n != 50 {
		t.Errorf("one network has %d connections", s.n)
	}

	if _, gaveWay := open("192.0.2.1"); gaveWay != nil {
		t.Errorf("another address cost %s its connection", gaveWay.address)
	}

	for i := range 200 {
		c, gaveWay := open(fmt.Sprintf("2001:db8:0:%x::1", i+1))
		if gaveWay == c || (gaveWay != nil && i < 40 && gaveWay.address != "2001:db8::/64") {
			t.Fatalf("connection %d: %s gave way", i, gaveWay.address)
		}
	}

	if s.n > 100 {
		t.Errorf("%d connections", s.n)
	}

	for _, conns := range s.by {
		for _, c := range conns {
			s.remove(c)
			s.remove(c)
		}
	}

	if s.n != 0 || len(s.by) != 0 {
		t.Errorf("%d connections are left", s.n)
	}
}

func BenchmarkRoute(b *testing.B) {
	x := newExchange("x", kindDirect, true)
	for i := range 5000 {
		q := &queue{bindings: make(map[binding]bool)}
		x.bind(q, strconv.Itoa(i))
	}

	for b.Loop() {
		if len(x.route("1234")) != 1 {
			b.Fatal("not routed")
		}
	}
}

func TestMethodsThatMusterNeverSendsAreNotImplemented(t *testing.T) {
	t.Parallel()
	ch := fuzzChannel(t, bus.UserOrchestrator)
	for name, id := range map[string]methodID{
		"channel.flow":        classChannel<<16 | 20,
		"exchange.delete":     classExchange<<16 | 20,
		"queue.purge":         classQueue<<16 | 30,
		"queue.unbind":        classQueue<<16 | 50,
		"basic.get":           classBasic<<16 | 70,
		"basic.reject":        classBasic<<16 | 90,
		"basic.recover-async": classBasic<<16 | 100,
		"basic.recover":       classBasic<<16 | 110,
	} {
		if e := ch.method(id, &decoder{}); e == nil || e.code != codeNotImplemented {
			t.Errorf("%s: %v", name, e)
		}
	}
}

func TestOptionsThatMusterNeverSendsAreNotImplemented(t *testing.T) {
	t.Parallel()
	named := func(name string) *encoder { return (&encoder{}).short(0).shortstr(name) }
	for name, c := range map[string]struct {
		id   methodID
		args *encoder
	}{
		"passive exchange":     {exchangeDeclare, named("new").shortstr(kindDirect).octet(1).table()},
		"auto-delete exchange": {exchangeDeclare, named("new").shortstr(kindDirect).octet(4).table()},
		"auto-delete queue":    {queueDeclare, named("new").octet(8).table()},
		"wildcard #":           {queueBind, named("agent.1").shortstr("amq.topic").shortstr("a.#").octet(0).table()},
		"delete if unused":     {queueDelete, named("agent.1").octet(1)},
		"delete if empty":      {queueDelete, named("agent.1").octet(2)},
		"exclusive consumer":   {basicConsume, named("agent.1").shortstr("").octet(4).table()},
		"global prefetch":      {basicQos, (&encoder{}).long(0).short(1).bit(true)},
	} {
		ch := fuzzChannel(t, bus.UserOrchestrator)
		if e := ch.method(c.id, &decoder{b: c.args.b}); e == nil || e.code != codeNotImplemented {
			t.Errorf("%s: %v", name, e)
		}
	}
}

// TestQueueBytes checks the size limit of a queue.
func TestQueueBytes(t *testing.T) {
	t.Parallel()
	h := fuzzChannel(t, bus.UserOrchestrator).conn.hub
	h.cfg.Limits.QueueBytes = 4 * messageOverhead
	q := h.queues["agent.1"]
	h.mu.Lock()
	defer h.mu.Unlock()
	for range 25 {
		h.enqueue(q, &message{body: make([]byte, 300)})
	}

	if len(q.ready) != 3 || q.bytes != 3*(messageOverhead+300) || h.stats.Dropped != 22 {
		t.Errorf("%d ready, %d bytes, %d dropped", len(q.ready), q.bytes, h.stats.Dropped)
	}
}
