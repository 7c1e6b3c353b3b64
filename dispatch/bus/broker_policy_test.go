package bus_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// testPermissions also checks that a refusal closes the channel but not the connection.
func testPermissions(t *testing.T, b *broker) {
	o := b.orchestrator(t)
	me := b.newAgent(t, "perm1")
	other := b.newAgent(t, "perm10")
	must(t, bus.DeclareAgentQueue(t.Context(), o, me.id))
	must(t, bus.DeclareAgentQueue(t.Context(), o, other.id))
	mine := bus.AgentQueue(me.id)
	others := bus.AgentQueue(other.id)
	conn := b.raw(t, me)
	for _, c := range []struct {
		name    string
		do      func(ch *amqp.Channel) error
		allowed bool
	}{
		{"consume own queue", func(ch *amqp.Channel) error { return consumeRaw(ch, mine) }, true},
		{"passive declare of own queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclarePassive(mine, true, false, false, false, nil)
			return err
		}, true},
		{"consume another agent's queue", func(ch *amqp.Channel) error { return consumeRaw(ch, others) }, false},
		{"delete another agent's queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDelete(others, false, false, false)
			return err
		}, false},
		{"delete own queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDelete(mine, false, false, false)
			return err
		}, false},
		{"declare a queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclare("perm1.other", false, false, false, false, nil)
			return err
		}, false},
		{"declare own queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclare(mine, true, false, false, false, nil)
			return err
		}, false},
		{"declare a nameless queue", func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclare("", false, true, true, false, nil)
			return err
		}, false},
		{"bind own queue to another agent's orders", func(ch *amqp.Channel) error {
			return ch.QueueBind(mine, other.id, bus.ExchangeOrders, false, nil)
		}, false},
		{"declare an exchange", func(ch *amqp.Channel) error {
			return ch.ExchangeDeclare("perm1.x", "direct", false, false, false, false, nil)
		}, false},
		{"consume the replies", func(ch *amqp.Channel) error { return consumeRaw(ch, bus.QueueReplies) }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := c.do(rawChannel(t, conn))
			if c.allowed {
				must(t, err)
			} else {
				wantCode(t, err, 403)
			}
		})
	}

	if conn.IsClosed() {
		t.Error("the refusals closed the connection")
	}

	if !b.rabbit { // RabbitMQ does not check permissions here, so names must be unguessable
		_, err := rawChannel(t, conn).QueueDeclarePassive(others, true, false, false, false, nil)
		wantCode(t, err, 403)
	}

	// Muster never sends these methods. RabbitMQ must refuse them, and the hub doesn't implement them.
	code := amqp.NotImplemented
	if b.rabbit {
		code = amqp.AccessRefused
	}

	connect := func() *amqp.Channel { return rawChannel(t, b.raw(t, me)) }
	_, _, err := connect().Get(others, true)
	wantCode(t, err, code)
	_, err = connect().QueuePurge(others, false)
	wantCode(t, err, code)
	wantCode(t, connect().QueueUnbind(mine, me.id, bus.ExchangeOrders, nil), code)
	wantCode(t, connect().ExchangeDelete(bus.ExchangeOrders, false, false), code)

	// The refused operations had no effect.
	must(t, o.Publish(t.Context(), bus.ExchangeOrders, other.id, true, []byte("x")))
	if err := o.Publish(t.Context(), "", "perm1.other", true, nil); !errors.Is(err, bus.ErrReturned) {
		t.Errorf("the refused queue: %v", err)
	}
}

func consumeRaw(ch *amqp.Channel, queue string) error {
	_, err := ch.Consume(queue, "", false, false, false, false, nil)
	return err
}

func testTopicPermissions(t *testing.T, b *broker) {
	o := b.orchestrator(t)
	a := b.newAgent(t, "1")
	must(t, bus.DeclareAgentQueue(t.Context(), o, a.id))
	s := b.dial(t, a)
	for _, c := range []struct {
		exchange, key string
		allowed       bool
	}{
		{bus.ExchangeAgents, "agent.1.reply", true},
		{bus.ExchangeAgents, "agent.1.presence", true},
		{bus.ExchangeAgents, "agent.2.reply", false},
		{bus.ExchangeAgents, "agent.10.reply", false},
		{bus.ExchangeAgents, "agent.1", false},
		{bus.ExchangeAgents, "agent.1.other", false},
		{bus.ExchangeAgents, "agent.1.reply.more", false},
		{bus.ExchangeAgents, "agent.*.reply", false},
		{bus.ExchangeAgents, "", false},
		{bus.ExchangeOrders, a.id, false},
		{bus.ExchangeEnroll, bus.KeyEnroll, false},
		{bus.ExchangeBroadcast, "agent.1.reply", false},
		{"", bus.AgentQueue(a.id), false},
		{"amq.topic", "agent.1.reply", false},
	} {
		t.Run(c.exchange+" "+c.key, func(t *testing.T) {
			err := s.Publish(t.Context(), c.exchange, c.key, false, []byte("x"))
			if c.allowed {
				must(t, err)
			} else if !bus.IsRefused(err) {
				t.Errorf("error = %v, want 403", err)
			}
		})
	}

	must(t, s.Err())
}

func testEnrollPermissions(t *testing.T, b *broker) {
	o := b.orchestrator(t)
	token := b.newToken(t, "tok2")
	must(t, bus.DeclareAgentQueue(t.Context(), o, "enrolling1"))
	conn := b.raw(t, token)
	declare := func(name string) func(ch *amqp.Channel) error {
		return func(ch *amqp.Channel) error {
			_, err := ch.QueueDeclare(name, false, false, true, false, nil)
			return err
		}
	}

	for _, c := range []struct {
		name    string
		do      func(ch *amqp.Channel) error
		allowed bool
	}{
		{"own reply queue", declare("enroll.tok2.abc"), true},
		{"a queue without an agent", declare("enroll.tok2"), false},
		{"a queue of another token", declare("enroll.tok20.abc"), false},
		{"a queue with more words", declare("enroll.tok2.abc.d"), false},
		{"an agent's queue", declare("agent.tok2"), false},
		{"consume an agent's queue", func(ch *amqp.Channel) error { return consumeRaw(ch, "agent.enrolling1") }, false},
		{"bind own queue", func(ch *amqp.Channel) error {
			return ch.QueueBind("enroll.tok2.abc", "enrolling1", bus.ExchangeOrders, false, nil)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := c.do(rawChannel(t, conn))
			if c.allowed {
				must(t, err)
			} else {
				wantCode(t, err, 403)
			}
		})
	}

	s := b.dial(t, token)
	for _, exchange := range []string{"", bus.ExchangeOrders, bus.ExchangeAgents} {
		if err := s.Publish(t.Context(), exchange, "agent.enrolling1", false, nil); !bus.IsRefused(err) {
			t.Errorf("publish to %q: %v", exchange, err)
		}
	}
}

// testForgedKey sends an enrollment under an agent's routing key, for which the leader would throttle that agent.
// RabbitMQ also routes by the header BCC, and checks no keys on a direct exchange.
func testForgedKey(t *testing.T, b *broker) {
	enrollments, err := b.orchestrator(t).Consume(t.Context(), bus.QueueEnrollments, 10)
	must(t, err)

	ch := rawChannel(t, b.raw(t, b.newToken(t, "forger")))
	for _, key := range []string{bus.RoutingKey("victim", bus.TopicReply), bus.KeyEnroll} {
		message := amqp.Publishing{Headers: amqp.Table{"BCC": []any{bus.KeyEnroll}}, Body: []byte(key)}
		must(t, ch.PublishWithContext(t.Context(), bus.ExchangeEnroll, key, false, false, message))
	}

	for {
		m := receive(t, enrollments)
		must(t, m.Ack())
		if m.Key != bus.KeyEnroll {
			t.Errorf("an enrollment has the key %s", m.Key)
		}

		if string(m.Body) == bus.KeyEnroll {
			return
		}
	}
}

func testLogin(t *testing.T, b *broker) {
	a := b.newAgent(t, "login1")
	token := b.newToken(t, "logintok")
	sign := func(user string, counter uint64, at time.Time, by *agent) string {
		password, err := wire.SignLogin(user, counter, at, by.key)
		must(t, err)
		return password
	}

	try := func(user, password string) error {
		c, err := bus.New(bus.Config{URLs: []string{b.agentURL}, Login: fixed(user, password)})
		if err != nil {
			return err
		}

		s, err := c.Dial(t.Context())
		if err == nil {
			_ = s.Close()
		}

		return err
	}

	now := time.Now()
	must(t, try(a.user, sign(a.user, 10, now, a)))
	must(t, try(a.user, sign(a.user, 11, now.Add(-5*time.Hour), a))) // clocks differ
	must(t, try(token.user, sign(token.user, 1, now, token)))
	must(t, try(token.user, sign(token.user, 1, now, token))) // another machine may use the same token
	var wg sync.WaitGroup                                     // RabbitMQ takes three seconds to refuse
	for _, c := range []struct{ name, user, password string }{
		{"a counter that does not grow", a.user, sign(a.user, 11, now, a)},
		{"an old login", a.user, sign(a.user, 20, now.Add(-7*time.Hour), a)},
		{"a login from the future", a.user, sign(a.user, 20, now.Add(7*time.Hour), a)},
		{"another agent's login", a.user, sign("agent.login2", 20, now, a)},
		{"another key", a.user, sign(a.user, 20, now, token)},
		{"an unknown agent", "agent.nobody", sign("agent.nobody", 20, now, a)},
		{"an agent's id as token", "enroll.login1", sign("enroll.login1", 20, now, a)},
		{"a plain password", a.user, "secret"},
		{"no password", a.user, ""},
		{"the orchestrator", bus.UserOrchestrator, sign(bus.UserOrchestrator, 20, now, a)},
		{"no user", "", ""},
		{"guest", "guest", "guest2"},
	} {
		wg.Go(func() {
			if err := try(c.user, c.password); !bus.IsRefused(err) {
				t.Errorf("%s: error = %v, want 403", c.name, err)
			}
		})
	}

	wg.Wait()
	b.keys.mu.Lock()
	b.keys.down = true
	b.keys.mu.Unlock()
	err := try(a.user, sign(a.user, 30, now, a))
	b.keys.mu.Lock()
	b.keys.down = false
	b.keys.mu.Unlock()
	if !bus.IsRefused(err) {
		t.Errorf("without keys: %v", err)
	}

	must(t, try(a.user, sign(a.user, 31, now, a)))
}

// testForgedUser checks that the broker verifies the property user-id.
func testForgedUser(t *testing.T, b *broker) {
	b.orchestrator(t)
	a := b.newAgent(t, "forge1")
	ch := rawChannel(t, b.raw(t, a))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	must(t, ch.PublishWithContext(t.Context(), bus.ExchangeAgents, bus.RoutingKey(a.id, bus.TopicFact), false, false,
		amqp.Publishing{UserId: "agent.forge2"}))
	if e := receive(t, closed); e.Code != 406 {
		t.Errorf("closed with %v, want 406", e)
	}
}
