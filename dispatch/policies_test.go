package dispatch_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func TestNewLeaderRepairsPolicyThatHeartbeatShowsAsOld(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		a := r.newAgent()
		welcome, _ := a.enroll(r.newToken(1), "web1")
		session, deliveries := a.connect()
		answerTo := func(digest string) (p wire.Policy) {
			connected := time.Now()
			poll.Until(r.t, "a policy", func() bool {
				hb := wire.Presence{
					Agent:     welcome.Agent,
					Connected: connected,
					Policy:    wire.PolicyStatus{Digest: digest, Awaited: true},
				}

				a.send(session, wire.KindPresence, bus.TopicPresence, hb)
				select {
				case d := <-deliveries:
					p = wire.Policy{}
					return d.Ack() == nil && a.open(d.Body, wire.KindPolicy, &p) == nil && p.Connected.Equal(connected)
				case <-time.After(time.Second):
					return false
				}
			})

			return p
		}

		agent, _ := state.Get[model.Agent](r.db.Local(), welcome.Agent)
		r.update(func(tx *state.Tx) error { return orchestrate.PauseHost(tx, r.org, agent.HostID, "1h", "") })
		paused := answerTo("")
		if paused.Rules == nil || paused.Rules.PausedUntil.IsZero() {
			t.Fatalf("during a pause: %+v", paused)
		}

		r.stopDispatch()
		r.update(func(tx *state.Tx) error { return orchestrate.ResumeHost(tx, r.org, agent.HostID) })
		r.term++
		r.startDispatch()
		if p := answerTo(paused.Digest); p.Rules == nil || !p.Rules.PausedUntil.IsZero() || p.Index <= paused.Index {
			t.Errorf("after the pause: %+v", p)
		}
	})
}
