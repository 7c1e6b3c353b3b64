package bus_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

func TestParseUser(t *testing.T) {
	for user, want := range map[string]bus.Identity{
		"orchestrator": {User: "orchestrator", Role: bus.RoleOrchestrator},
		"agent.a1":     {User: "agent.a1", Role: bus.RoleAgent, ID: "a1"},
		"enroll.t1":    {User: "enroll.t1", Role: bus.RoleEnrolling, ID: "t1"},
		"agent.":       {}, "agent.a.b": {}, "agent.*": {}, "agent.#": {}, "agent": {}, "": {}, "guest": {},
		"Agent.a": {}, "agent.a\x00": {}, "enroll.t 1": {},
	} {
		got, ok := bus.ParseUser(user)
		if got != want || ok != (want != bus.Identity{}) {
			t.Errorf("%q: %+v, %v", user, got, ok)
		}
	}
}

// TestAllow compares every combination of permission, resource and name with the permissions that each role
// needs.
func TestAllow(t *testing.T) {
	type grant struct {
		perm bus.Permission
		res  bus.Resource
		name string
		key  string
	}

	grants := map[string][]grant{
		"agent.1": {
			{bus.Read, bus.ResourceQueue, "agent.1", ""},
			{bus.Write, bus.ResourceExchange, "muster.agents", ""},
			{bus.Write, bus.ResourceTopic, "muster.agents", "agent.1.reply"},
			{bus.Write, bus.ResourceTopic, "muster.agents", "agent.1.alert"},
			{bus.Write, bus.ResourceTopic, "muster.agents", "agent.1.fact"},
			{bus.Write, bus.ResourceTopic, "muster.agents", "agent.1.presence"},
		},
		"enroll.1": {
			{bus.Configure, bus.ResourceQueue, "enroll.1.abc", ""},
			{bus.Read, bus.ResourceQueue, "enroll.1.abc", ""},
			{bus.Write, bus.ResourceExchange, "muster.enroll", ""},
		},
	}

	names := []string{
		"", "amq.default", "agent.1", "agent.10", "agent.2", "agent.1.x", "agent", "enroll.1", "enroll.1.", "enroll.1.abc",
		"enroll.10.abc", "enroll.1.abc.d", "muster.agents", "muster.orders", "muster.enroll", "muster.broadcast",
		"muster.replies", "muster.presence", "muster.enrollments",
	}

	keys := []string{
		"", "agent.1.reply", "agent.1.alert", "agent.1.fact", "agent.1.presence",
		"agent.1.other", "agent.1", "agent.10.reply",
		"agent.2.reply", "agent.1.reply.x", "agent.*.reply", "agent.#", "#", "enroll", "1",
	}

	for user, granted := range grants {
		id, _ := bus.ParseUser(user)
		allowed := make(map[grant]bool)
		for _, g := range granted {
			allowed[g] = true
		}

		found := 0
		for _, perm := range []bus.Permission{bus.Configure, bus.Write, bus.Read, "other"} {
			for _, res := range []bus.Resource{bus.ResourceExchange, bus.ResourceQueue, bus.ResourceTopic, "other"} {
				for _, name := range names {
					for _, key := range keys {
						g := grant{perm, res, name, key}
						if res != bus.ResourceTopic {
							g.key = ""
						}

						if got := bus.Allow(id, perm, res, name, key); got != allowed[g] {
							t.Errorf("%s %+v: %v", user, g, got)
						} else if got {
							found++
						}
					}
				}
			}
		}

		if found == 0 {
			t.Errorf("%s has no permissions", user)
		}
	}

	if bus.Allow(bus.Identity{User: "agent.1", ID: "1"}, bus.Read, bus.ResourceQueue, "agent.1", "") {
		t.Error("an identity without a role may read")
	}

	if o, _ := bus.ParseUser(bus.UserOrchestrator); !bus.Allow(o, bus.Configure, bus.ResourceQueue, "any", "") {
		t.Error("the orchestrator may not declare a queue")
	}
}

func TestAuthenticateRepeated(t *testing.T) {
	b := &broker{keys: newKeys()}
	a := b.newAgent(t, "a1")
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	p := bus.NewPolicy(b.keys, bus.PolicyOptions{Window: time.Hour, Now: func() time.Time { return now }})
	sign := func(counter uint64, at time.Time) string {
		password, err := wire.SignLogin(a.user, counter, at, a.key)
		must(t, err)
		return password
	}

	first := sign(5, now)
	if id, err := p.Authenticate(t.Context(), a.user, first); err != nil || id.Role != bus.RoleAgent || id.ID != "a1" {
		t.Errorf("%+v, %v", id, err)
	}

	for _, c := range []struct {
		name     string
		ask      func(context.Context, string, string) (bus.Identity, error)
		password string
		later    time.Duration
		passes   bool
	}{
		{"the same", p.Authenticate, first, 0, false},
		{"repeated, the same", p.AuthenticateRepeated, first, 10 * time.Second, true},
		{"repeated, too late", p.AuthenticateRepeated, first, 16 * time.Second, false},
		{"repeated, another login with the same counter", p.AuthenticateRepeated, sign(5, now.Add(1)), 0, false},
		{"repeated, lower counter", p.AuthenticateRepeated, sign(4, now), 0, false},
		{"outside the window", p.Authenticate, sign(6, now.Add(-time.Hour-1)), 0, false},
		{"the next", p.Authenticate, sign(6, now), 0, true},
	} {
		start := now
		now = now.Add(c.later)
		_, err := c.ask(t.Context(), a.user, c.password)
		now = start
		if (err == nil) != c.passes || (err != nil && !errors.Is(err, bus.ErrLogin)) {
			t.Errorf("%s: %v", c.name, err)
		}
	}

	b.keys.down = true
	if _, err := p.Authenticate(t.Context(), a.user, sign(7, now)); err == nil || errors.Is(err, bus.ErrLogin) {
		t.Errorf("without keys: %v", err)
	}
}

func TestRoutingKeys(t *testing.T) {
	for _, talk := range []bus.Topic{bus.TopicReply, bus.TopicAlert, bus.TopicFact, bus.TopicPresence} {
		if id, got, ok := bus.ParseRoutingKey(bus.RoutingKey("a1", talk)); id != "a1" || got != talk || !ok {
			t.Errorf("%s: %q %q %v", talk, id, got, ok)
		}
	}

	for _, key := range []string{
		"", "agent.", "agent.a", "agent.a.", "agent..reply", "agent.*.reply", "agent.a.b.reply", "x.a.reply",
	} {
		if id, talk, ok := bus.ParseRoutingKey(key); ok {
			t.Errorf("%q: %q %q", key, id, talk)
		}
	}
}

func TestConfigRefused(t *testing.T) {
	for url, hint := range map[string]string{
		"":                          "scheme",
		"http://h:1":                "scheme",
		"amqp://":                   "has no host",
		"amqp://u:s3cret@h:port/":   "invalid URL",
		"https://u:s3cret@host/":    "scheme",
		"amqps://u:s3cret@:5671/%2": "invalid URL",
	} {
		_, err := bus.New(bus.Config{URLs: []string{url}})
		if err == nil || !contains(err.Error(), hint) || contains(err.Error(), "s3cret") {
			t.Errorf("%q: %v", url, err)
		}
	}

	if _, err := bus.New(bus.Config{}); err == nil {
		t.Error("a configuration without a URL was accepted")
	}
}

func TestRunStops(t *testing.T) {
	b, _ := newHubBroker(t, nil)
	a := b.newAgent(t, "stop1")
	c, err := bus.New(bus.Config{
		URLs:       []string{b.agentURL},
		Login:      a.login,
		MinBackoff: time.Millisecond,
		MaxBackoff: time.Millisecond,
	})

	must(t, err)
	must(t, c.Run(t.Context(), func(context.Context, *bus.Session) error { return nil }))
	want := errors.New("stop")
	calls := 0
	err = c.Run(t.Context(), func(context.Context, *bus.Session) error {
		calls++
		if calls < 3 {
			return errors.New("try again")
		}

		return fmt.Errorf("wrapped: %w", bus.Stop(want))
	})
	if !errors.Is(err, want) || calls != 3 {
		t.Errorf("Run = %v after %d sessions", err, calls)
	}
}

// TestRunRetriesRefusedLogin covers an agent that connects before the broker knows it.
func TestRunRetriesRefusedLogin(t *testing.T) {
	b, h := newHubBroker(t, nil)
	a := b.newAgent(t, "early1")
	b.keys.mu.Lock()
	pub := b.keys.agents[a.id]
	delete(b.keys.agents, a.id)
	b.keys.mu.Unlock()
	c, err := bus.New(bus.Config{
		URLs:       []string{b.agentURL},
		Login:      a.login,
		MinBackoff: time.Millisecond,
		MaxBackoff: 10 * time.Millisecond,
	})

	must(t, err)
	ended := make(chan error, 1)
	go func() {
		ended <- c.Run(t.Context(), func(context.Context, *bus.Session) error { return nil })
	}()
	poll.Until(t, "some refused logins", func() bool { return h.Stats().LoginsRefused > 2 })
	b.keys.mu.Lock()
	b.keys.agents[a.id] = pub
	b.keys.mu.Unlock()
	must(t, receive(t, ended))
}

func TestRefusedLoginSuggestsReenrolling(t *testing.T) {
	b, _ := newHubBroker(t, nil)
	a := b.newAgent(t, "restored")
	b.newAgent(t, a.id) // the cluster has a later key of this agent

	var log strings.Builder
	refusals := 0
	errEnough := errors.New("enough")
	c, err := bus.New(bus.Config{
		URLs:       []string{b.agentURL},
		Login:      a.login,
		Log:        slog.New(slog.NewTextHandler(&log, nil)),
		MinBackoff: time.Millisecond,
		Refused: func(context.Context) error {
			refusals++
			if refusals > 1 {
				return errEnough
			}

			return nil
		},
	})
	must(t, err)

	err = c.Run(t.Context(), func(context.Context, *bus.Session) error { return nil })
	if !errors.Is(err, errEnough) || !contains(log.String(), "run muster agent reenroll") {
		t.Errorf("got %v and the log:\n%s", err, &log)
	}
}

func contains(s, part string) bool { return strings.Contains(s, part) }
