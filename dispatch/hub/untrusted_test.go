package hub_test

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// TestMalformedInputEndsConnection also checks that other connections are not affected.
func TestMalformedInputEndsConnection(t *testing.T) {
	t.Parallel()
	h := start(t, hub.Config{HandshakeTimeout: 2 * time.Second}, nil)
	other := channel(t, dial(t, h.agents, "enroll.1"))
	frame := func(kind byte, channel byte, payload string) string {
		n := len(payload)
		return string([]byte{kind, 0, channel, byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}) + payload + "\xce"
	}

	const header = "AMQP\x00\x00\x09\x01"
	t.Run("each", func(t *testing.T) {
		for name, c := range map[string]struct {
			send string
			want string // part of the response
		}{
			"http":            {"GET / HTTP/1.1\r\nHost: x\r\n\r\n", header},
			"old AMQP":        {"AMQP\x00\x01\x00\x00", header},
			"silence":         {"", ""},
			"half a header":   {"AMQP", ""},
			"header, silence": {header, "capabilities"},
			"frame of 4 GiB":  {header + "\x01\x00\x00\xff\xff\xff\xff", "FRAME_ERROR"},
			"frame too large": {header + "\x01\x00\x00\x00\x00\x10\x00", "FRAME_ERROR"},
			"unknown type":    {header + frame(7, 0, "x"), "FRAME_ERROR"},
			"no end":          {header + "\x01\x00\x00\x00\x00\x00\x04\x00\x0a\x00\x0b!", "FRAME_ERROR"},
			"wrong method":    {header + frame(1, 0, "\x00\x3c\x00\x28"), "COMMAND_INVALID"},
			"another channel": {header + frame(1, 5, "\x00\x0a\x00\x0b"), "COMMAND_INVALID"},
			"arguments cut":   {header + frame(1, 0, "\x00\x0a\x00\x0b\x00\x00\x00\xff"), "SYNTAX_ERROR"},
			"nested tables": {
				header + frame(1, 0, "\x00\x0a\x00\x0b"+nested(40)+"\x05PLAIN\x00\x00\x00\x00\x00"),
				"SYNTAX_ERROR",
			},
			"other mechanism": {
				header + frame(1, 0, "\x00\x0a\x00\x0b\x00\x00\x00\x00\x08EXTERNAL\x00\x00\x00\x00\x00"),
				"ACCESS_REFUSED",
			},
			"bad plain": {
				header + frame(1, 0, "\x00\x0a\x00\x0b\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x01x\x00"),
				"ACCESS_REFUSED",
			},
			"password missing": {
				header + frame(1, 0, "\x00\x0a\x00\x0b\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x09\x00agent.1\x00\x00"),
				"ACCESS_REFUSED",
			},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				nc, err := net.Dial("tcp", h.agents)
				must(t, err)
				defer func() { _ = nc.Close() }()

				_, err = io.WriteString(nc, c.send)
				must(t, err)
				must(t, nc.SetReadDeadline(time.Now().Add(time.Minute)))
				got, err := io.ReadAll(nc)
				if errors.Is(err, os.ErrDeadlineExceeded) || !strings.Contains(string(got), c.want) {
					t.Errorf("%v, got %q", err, got)
				}
			})
		}
	})

	if _, err := other.QueueDeclare("enroll.1.a", false, false, true, false, nil); err != nil {
		t.Errorf("another connection was affected: %v", err)
	}

	poll.Until(t, "only the other connection is left", func() bool { return h.Stats().Connections == 1 })
}

// nested returns n nested field tables.
func nested(n int) string {
	inner := ""
	for range n {
		body := inner
		if body != "" {
			body = "\x01kF" + body
		}

		size := len(body)
		inner = string([]byte{byte(size >> 24), byte(size >> 16), byte(size >> 8), byte(size)}) + body
	}

	return inner
}

func TestLimits(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.Connections = 3
	bounds.ConnectionsPerToken = 2
	bounds.Channels = 2
	bounds.QueuesPerConnection = 1
	bounds.MessageBytes = 1000
	h := start(t, hub.Config{Limits: bounds}, nil)
	first := dial(t, h.agents, "enroll.1")
	second := dial(t, h.agents, "enroll.1")
	if _, err := dialErr(h.agents, "enroll.1", amqp.Config{}); err == nil {
		t.Error("a third connection of one user")
	}

	poll.Until(t, "the third connection is closed", func() bool { return h.Stats().Connections == 2 })
	third := dial(t, h.agents, "enroll.2")
	if _, err := dialErr(h.agents, "enroll.3", amqp.Config{}); err == nil {
		t.Error("a fourth connection")
	}

	if _, err := amqp.Dial("amqp://x:y@" + h.trusted); err != nil {
		t.Errorf("the orchestrator cannot connect: %v", err)
	}

	channel(t, first)
	channel(t, first)
	if _, err := first.Channel(); err == nil {
		t.Error("a third channel")
	}

	ch := channel(t, second)
	_, err := ch.QueueDeclare("enroll.1.a", false, false, true, false, nil)
	must(t, err)
	if _, err := ch.QueueDeclare("enroll.1.b", false, false, true, false, nil); err == nil {
		t.Error("a second queue")
	}

	ch = channel(t, third)
	orchestrator := channel(t, dial(t, h.trusted, "o"))
	must(t, orchestrator.ExchangeDeclare(bus.ExchangeEnroll, "direct", true, false, false, false, nil))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	must(t, ch.PublishWithContext(t.Context(), bus.ExchangeEnroll, bus.KeyEnroll, false, false,
		amqp.Publishing{Body: make([]byte, 1001)}))
	if e := receive(t, closed); e.Code != 406 {
		t.Errorf("closed with %v", e)
	}

	if third.IsClosed() {
		t.Error("the error closed the connection")
	}
}

func TestLoginsAreLimited(t *testing.T) {
	t.Parallel()
	bounds := limits.Default()
	bounds.LoginsPerSecond = 0.002
	h := start(t, hub.Config{Limits: bounds}, nil)

	// The first login is allowed at once, the next one only after minutes.
	must(t, dial(t, h.agents, "agent.1").Close())
	if _, err := dialErr(h.agents, "agent.2", amqp.Config{}); err == nil {
		t.Error("a second login")
	}

	if h.Stats().LoginsShed != 1 {
		t.Errorf("%+v", h.Stats())
	}

	dial(t, h.trusted, "o") // not limited
}

func TestSilentPeerIsDropped(t *testing.T) {
	t.Parallel()
	h := start(t, hub.Config{Heartbeat: time.Second}, nil)
	var mute muted
	c, err := dialErr(h.agents, "agent.1", amqp.Config{Heartbeat: time.Second, Dial: mute.dial})
	must(t, err)
	defer func() { _ = c.Close() }()
	mute.mute()
	poll.Until(t, "disconnected", func() bool { return !h.Connected("agent.1") })
}

// muted is a connection whose writes can be discarded, like one that is half open.
type muted struct {
	net.Conn
	mu  sync.Mutex
	off bool
}

func (m *muted) dial(network, addr string) (net.Conn, error) {
	c, err := net.Dial(network, addr)
	m.Conn = c
	return m, err
}

func (m *muted) mute() {
	m.mu.Lock()
	m.off = true
	m.mu.Unlock()
}

func (m *muted) Write(b []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.off {
		return len(b), nil
	}

	return m.Conn.Write(b)
}

// TestIdlePeersAreKept checks that heartbeats keep a connection open in both directions.
func TestIdlePeersAreKept(t *testing.T) {
	t.Parallel()
	h := start(t, hub.Config{Heartbeat: 2 * time.Second}, nil)
	c, err := dialErr(h.agents, "agent.1", amqp.Config{Heartbeat: 2 * time.Second})
	must(t, err)
	defer func() { _ = c.Close() }()
	closed := c.NotifyClose(make(chan *amqp.Error, 1))
	select {
	case e := <-closed:
		t.Errorf("closed with %v", e)
	case <-time.After(7 * time.Second): // without heartbeats it would end after 4 to 6 s
	}
}
