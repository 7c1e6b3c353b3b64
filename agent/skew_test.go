package agent

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// lateKeys looks up keys in an orchestrator that is created after its hub's policy.
type lateKeys struct{ o **agenttest.Orchestrator }

func (k lateKeys) AgentKey(ctx context.Context, id string) (ed25519.PublicKey, error) {
	return (*k.o).AgentKey(ctx, id)
}

func (k lateKeys) TokenKey(ctx context.Context, id string) (ed25519.PublicKey, error) {
	return (*k.o).TokenKey(ctx, id)
}

// startSkewed starts an orchestrator whose clock is ahead of the agent's.
func startSkewed(t *testing.T, ahead time.Duration) *agenttest.Orchestrator {
	t.Helper()
	var o *agenttest.Orchestrator
	o = agenttest.Start(t, func(c *hub.Config) {
		c.Auth = bus.NewPolicy(lateKeys{&o}, bus.PolicyOptions{Now: func() time.Time { return time.Now().Add(ahead) }})
	})
	return o
}

// Orders expire by the organization's time, not the machine's.
func TestAgentWorksWhenClockIsHoursOff(t *testing.T) {
	t.Parallel()
	for name, ahead := range map[string]time.Duration{"behind": 5 * time.Hour, "ahead": -5 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := startSkewed(t, ahead)
			files := newFake("files")
			a := startAgent(t, o, files)
			order := func(n int, issued, expires time.Duration) wire.Order {
				w := o.Order(a.identity.Agent, n, apply("files", "/a", "1"), act("files", "/x", "run"))
				now := time.Now().Add(ahead)
				w.Issued = now.Add(issued)
				w.Expires = now.Add(expires)
				return w
			}

			first := order(1, 0, time.Hour)
			sendUntil(t, o, first, "the first order's end", func() bool { return o.Completed(first) })

			// Expired by an hour, but not by the clock of a machine that is behind.
			expired := order(2, -2*time.Hour, -time.Hour)
			o.Send(expired)
			if o.Disconnect(a.identity.Agent) == 0 {
				t.Error("there was no connection to cut")
			}

			last := order(3, 0, time.Hour) // already expired by the clock of a machine that is ahead
			sendUntil(t, o, last, "the last order's end, over another login", func() bool { return o.Completed(last) })
			for range 3 {
				o.Send(expired) // now also below the fence
			}

			end := order(4, 0, time.Hour)
			sendUntil(t, o, end, "the end", func() bool { return o.Completed(end) })
			if n := len(o.Results(expired.ID)); n != 0 {
				t.Errorf("an order that had expired got %d replies", n)
			}

			if n := files.actCount("run /x"); n != 3 {
				t.Errorf("%d runs of 3 orders", n)
			}
		})
	}
}

// logText is a log that the test reads.
type logText struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestLoginIsRefusedWhenClockIsADayOff(t *testing.T) {
	t.Parallel()
	o := startSkewed(t, 24*time.Hour)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	log := &logText{}
	s := openState(t, t.TempDir())
	done := make(chan error, 1)
	go func() {
		done <- Enroll(ctx, s, EnrollOptions{
			Log:   slog.New(slog.NewTextHandler(log, nil)),
			URLs:  []string{o.URL},
			Token: o.Token,
			Name:  "web1",
		})
	}()

	poll.Until(t, "a log line about the clock", func() bool { return strings.Contains(log.String(), "clock") })
	cancel()
	if err := <-done; err == nil {
		t.Error("it enrolled by a clock that is a day wrong")
	}
}
