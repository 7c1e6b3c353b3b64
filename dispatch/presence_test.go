package dispatch_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// TestInvalidHeartbeatDelaysNoOther sends a heartbeat that cannot be committed together with other heartbeats, nor
// alone.
func TestInvalidHeartbeatDelaysNoOther(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		tok := r.newToken(2)
		bad := r.newAgent()
		good := r.newAgent()
		bad.enroll(tok, "bad")
		good.enroll(tok, "good")
		session, _ := bad.connect()
		for _, version := range []string{strings.Repeat("1", 300<<10), "1\n2"} {
			bad.send(session, wire.KindPresence, bus.TopicPresence, wire.Presence{
				Agent:   bad.id,
				Version: version,
				Started: time.Now(),
			})
		}

		session, _ = good.connect()
		good.send(session, wire.KindPresence, bus.TopicPresence, wire.Presence{
			Agent:   good.id,
			Version: "7",
			Started: time.Now(),
		})

		poll.Until(r.t, "the other agent's version is recorded", func() bool {
			p, _ := state.Get[model.Presence](r.db.Local(), good.id)
			return p.Version == "7"
		})

		if p, _ := state.Get[model.Presence](r.db.Local(), bad.id); p.Version != "" {
			t.Errorf("recorded %.20q", p.Version)
		}
	})
}

// TestManyAgentsAreLostAtOnce needs more than one commit.
func TestManyAgentsAreLostAtOnce(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.stopDispatch()
		const n = 1500
		tok := r.newToken(n)
		for batch := range n / 50 {
			r.update(func(tx *state.Tx) error {
				for i := range 50 {
					name := fmt.Sprintf("h%d-%d", batch, i)
					if _, err := enrollment.Enroll(tx, enrollment.Enrollment{
						TokenID:    tok.ID,
						AgentID:    name,
						PublicKey:  r.keys.Signing,
						SealingKey: make([]byte, 32),
						Name:       name,
					}); err != nil {
						return err
					}
				}

				return nil
			})
		}

		r.newTerm()
		poll.Until(r.t, "all agents count as down", func() bool {
			return !slices.ContainsFunc(state.Keys[model.Agent](r.db.Local(), model.AllAgents), func(id string) bool {
				p, _ := state.Get[model.Presence](r.db.Local(), id)
				return p.Up
			})
		})
	})
}

func TestPresence(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.stopDispatch()
		r.heartbeat = 20 * time.Second // the real agent's interval
		r.startDispatch()
		a := r.newAgent()
		a.enroll(r.newToken(0), "web1")
		s, _ := a.connect()
		started := time.Now()
		is := func(up bool, version string) func() bool {
			return func() bool {
				p, ok := state.Get[model.Presence](r.db.Local(), a.id)
				return ok && p.Up == up && (version == "" || p.Version == version)
			}
		}

		beat := func() {
			a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Version: "v1", Started: started})
		}
		beat()
		poll.Until(r.t, "the agent is up", is(true, "v1"))
		index := r.db.Local().Index()
		for range 5 {
			beat()
		}

		poll.Until(r.t, "the silent agent is down", is(false, ""))
		if got := r.db.Local().Index(); got != index+1 {
			t.Errorf("%d commits for five heartbeats and one transition, want 1", got-index)
		}

		beat()
		poll.Until(r.t, "the agent is up again", is(true, ""))
		a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Started: started, Stopping: true})
		poll.Until(r.t, "the stopped agent is down", is(false, ""))
	})
}

// TestNextLeaderRecordsStopMessage checks that a stop message is not lost if a leader's term ends before it
// is recorded.
func TestNextLeaderRecordsStopMessage(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{state.ErrFenced, model.Errorf(model.Unavailable, "no leader")} {
		t.Run(failure.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *rig) {
				r.stopDispatch()
				f := &failingStore{DB: r.db}

				// agents do not go down by silence
				r.store = f
				r.heartbeat = time.Hour
				r.startDispatch()
				a := r.newAgent()
				a.enroll(r.newToken(0), "web1")
				s, _ := a.connect()
				started := time.Now()
				a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Version: "v1", Started: started})
				presence := func() *model.Presence {
					p, _ := state.Get[model.Presence](r.db.Local(), a.id)
					return p
				}

				poll.Until(r.t, "the agent is up", func() bool {
					p := presence()
					return p != nil && p.Up && p.Version == "v1"
				})

				f.fail.Store(&failure)
				f.tries.Store(0)
				a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Started: started, Stopping: true})
				poll.Until(r.t, "an attempt", func() bool { return f.tries.Load() > 0 })
				r.newTerm() // this one cannot record it either
				poll.Until(r.t, "an attempt of the next leader", func() bool { return f.tries.Load() > 1 })
				f.fail.Store(nil)
				r.newTerm()
				poll.Until(r.t, "the agent is down", func() bool { return !presence().Up })
			})
		})
	}
}
