package dispatch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

// unreadableMessages returns what a later version might send in place of a valid message.
func unreadableMessages(agent string) map[string]string {
	return map[string]string{
		"envelope":   `{"v":2}`,
		"kind":       `{"v":1,"kind":"later","key":"` + agent + `"}`,
		"encryption": `{"v":1,"kind":"alert","key":"` + agent + `"}` + "\nsealed",
	}
}

// failureOf returns the reason why a host has failed, or "" if it has another state.
func (r *rig) failureOf(hostID string) string {
	var host model.Host
	document.SetOwnState(r.db.Local(), &host, hostID)
	if host.State != model.HostError {
		return ""
	}

	return host.Reason
}

func TestHostFailsWhileItsAgentDropsMessages(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m := r.newMachine()
		conn, err := bus.New(r.makeHub("test", r.dialTrusted).Config)
		if err != nil {
			t.Fatal(err)
		}

		session, err := conn.Dial(r.ctx)
		if err != nil {
			t.Fatal(err)
		}

		defer session.Close()
		for name, message := range unreadableMessages(m.id) {
			message = strings.Replace(message, "alert", "order", 1)
			if err := session.Publish(r.ctx, bus.ExchangeOrders, m.id, true, []byte(message)); err != nil {
				t.Fatal(err)
			}

			time.Sleep(30 * time.Second)
			const want = "can't read the cluster's messages; the agent has version test, and the cluster has version 0.2.0"
			if reason := r.failureOf(m.host); !strings.Contains(reason, want) {
				t.Errorf("after another %s, the host's failure is %q", name, reason)
			}

			time.Sleep(time.Minute)
			if problem := agents.Problem(r.db.Local(), m.host); problem != "" {
				t.Errorf("a single message with another %s leaves the problem %q", name, problem)
			}
		}
	})
}

func TestHostFailsWhileTheClusterDropsItsMessages(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		a := r.newAgent()
		a.enroll(r.newToken(1), "web1")
		session, _ := a.connect()
		beat := wire.Presence{Agent: a.id, Version: "0.1.0", Started: time.Now()}
		problem := func() string {
			time.Sleep(10 * time.Second) // heartbeats are rate limited
			a.send(session, wire.KindPresence, bus.TopicPresence, beat)
			time.Sleep(r.heartbeat)
			return r.failureOf(r.hostOf(a))
		}

		for name, message := range unreadableMessages(a.id) {
			err := session.Publish(r.ctx, bus.ExchangeAgents, bus.RoutingKey(a.id, bus.TopicAlert), true, []byte(message))
			if err != nil {
				t.Fatal(err)
			}

			const want = "can't read its messages; the agent has version 0.1.0, and the cluster has version 0.2.0"
			if got := problem(); !strings.Contains(got, want) {
				t.Errorf("after another %s, the problem is %q", name, got)
			}

			a.send(session, wire.KindFetch, bus.TopicReply, wire.Fetch{Agent: a.id, Order: "none"})
			if got := problem(); got != "" {
				t.Errorf("after a valid message, the problem is %q", got)
			}
		}
	})
}
