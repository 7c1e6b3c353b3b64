//go:build load

package dispatch_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/bus/rabbitauth"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// diskStore makes one commit after the other, and counts them. Each takes as long as on a disk.
type diskStore struct {
	dispatch.Store
	mu      sync.Mutex
	commits atomic.Int64
}

func (s *diskStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	disk := time.NewTimer(2 * time.Millisecond)
	defer disk.Stop()

	<-disk.C
	s.commits.Add(1)
	return s.Store.Update(ctx, fn)
}

// flood publishes messages of an agent on several connections, as fast as the broker takes them, until the test ends.
func (a *FakeAgent) flood(topic bus.Topic, next func() []byte) (sent *atomic.Int64) {
	return a.floodAs(bus.AgentUser(a.id), a.key, bus.ExchangeAgents, bus.RoutingKey(a.id, topic), next)
}

func (a *FakeAgent) floodAs(
	user string, key ed25519.PrivateKey, exchange, routingKey string, next func() []byte,
) (sent *atomic.Int64) {
	sent = &atomic.Int64{}
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(a.r.ctx)
	a.r.t.Cleanup(func() {
		cancel()
		wg.Wait()
	})

	for range 4 {
		s := a.dial(user, key)
		for range 16 {
			wg.Go(func() {
				for s.Publish(ctx, exchange, routingKey, false, next()) == nil {
					sent.Add(1)
				}
			})
		}
	}

	return sent
}

// TestFloodingAgentDelaysNoOther uses a broker that slows the agents down, and one that does not, like RabbitMQ.
func TestFloodingAgentDelaysNoOther(t *testing.T) {
	ofHub := limits.Default()
	t.Run("hub", func(t *testing.T) { testFlood(t, newRigWithLimits(t, ofHub)) })
	ofHub.MessagesPerSecond = 1e6
	ofHub.BytesPerSecond = 1 << 30
	t.Run("hub without limits", func(t *testing.T) { testFlood(t, newRigWithLimits(t, ofHub)) })
}

func TestFloodingAgentDelaysNoOtherOnRabbitMQ(t *testing.T) {
	r := newRig(t)
	b := rabbittest.Start(t, rabbitauth.Handler(bus.NewPolicy(keys{r.db}, bus.PolicyOptions{}), nil))
	r.addr = strings.TrimPrefix(b.AgentURL, "amqp://")
	r.stopDispatch()
	r.brokers = func() []dispatch.Hub {
		return []dispatch.Hub{{Name: "broker", Config: bus.Config{URLs: []string{b.URL}}}}
	}
	checkDivertedAgentIsHeard(r)
	testFlood(t, r)
}

// checkDivertedAgentIsHeard lets an agent exceed its limit once. Its later heartbeats must still arrive.
func checkDivertedAgentIsHeard(r *rig) {
	r.newTerm()
	a := r.newAgent()
	started := time.Now()
	a.enroll(r.newToken(1), "loud")
	session, _ := a.connect()
	for i := range 3 {
		for range 20 {
			a.send(session, wire.KindPresence, bus.TopicPresence, wire.Presence{
				Agent:   a.id,
				Version: "excess",
				Started: started,
			})
		}

		version := fmt.Sprint(i)
		poll.Until(r.t, "version "+version, func() bool {
			a.send(session, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Version: version, Started: started})
			p, _ := state.Get[model.Presence](r.db.Local(), a.id)
			return p.Version == version
		})
	}
}

// testFlood floods the leader in each way that an agent has, while another agent carries out changes.
func testFlood(t *testing.T, r *rig) {
	disk := &diskStore{Store: nodeStore{r.db}}
	r.store = disk
	r.heartbeat = 2 * time.Second
	r.newTerm()
	bad := r.newAgent()
	good := r.newAgent()
	tok := r.newToken(2)
	bad.enroll(tok, "bad")
	good.enroll(tok, "good")

	session, orders := bad.connect()
	change := r.queueChange(bad, 1)
	o, _ := bad.nextOrder(orders)
	reply := oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK})
	bad.send(session, wire.KindResult, bus.TopicReply, reply)
	poll.Until(r.t, "the reply is recorded", func() bool { return r.getChange(change).Done })

	signed := bad.sign(wire.KindResult, reply)
	replies := bad.flood(bus.TopicReply, func() []byte { return signed })
	other := r.newAgent() // another one with thousands of alerts
	other.enroll(r.newToken(1), "other")
	var sequence atomic.Uint64
	alerts := other.flood(bus.TopicAlert, func() []byte {
		n := sequence.Add(1)
		return other.sign(wire.KindAlert, wire.Alert{
			Origin:   wire.Origin{Application: "web", Type: "files", Name: "conf"},
			Sequence: n,
			Type:     "files",
			Resource: fmt.Sprint("/", n),
			At:       time.Now(),
		})
	})

	beat := r.newAgent()
	beat.enroll(r.newToken(1), "beat")
	presence := beat.sign(wire.KindPresence, wire.Presence{Agent: beat.id, Version: "1", Started: time.Now()})
	beats := beat.flood(bus.TopicPresence, func() []byte { return presence })
	poll.Until(r.t, "the floods have begun", func() bool {
		return replies.Load() > 900 && alerts.Load() > 900 && beats.Load() > 900
	})

	session, orders = good.connect()
	started := time.Now()
	for i := range 5 {
		good.send(session, wire.KindPresence, bus.TopicPresence, wire.Presence{
			Agent:   good.id,
			Version: "1",
			Started: started,
		})

		change := r.queueChange(good, 1)
		o, _ := good.nextOrder(orders)

		// A repetition of the last order.
		for held, _ := state.Get[model.Order](r.db.Local(), o.ID); held.ChangeID != change; {
			o, _ = good.nextOrder(orders)
			held, _ = state.Get[model.Order](r.db.Local(), o.ID)
		}

		before := disk.commits.Load()
		good.send(session, wire.KindResult, bus.TopicReply,
			oneStep(o.ID, uint64(i+1), wire.StepResult{Status: wire.StatusOK}))
		poll.Until(r.t, "a change of another agent", func() bool { return r.getChange(change).Done })
		if n := disk.commits.Load() - before; n > 200 {
			t.Errorf("the reply waited for %d commits", n)
		}
	}

	if p, _ := state.Get[model.Presence](r.db.Local(), good.id); !p.Up {
		t.Error("the other agent counts as down")
	}

	agent, _ := state.Get[model.Agent](r.db.Local(), beat.id)
	poll.Until(r.t, "the host's log says so", func() bool {
		said := false
		state.ReadLog(r.db.Local(), model.AgentLogOf(r.org), state.LogRange{}, func(l state.LogRecord) bool {
			said = said ||
				(strings.Contains(string(l.Data), "more messages than it may") && strings.Contains(string(l.Data), agent.HostID))
			return true
		})

		return said
	})
}

// TestFloodOfEnrollmentsDelaysNoOther uses a token that was used up, with a broker that does not slow its holder down.
func TestFloodOfEnrollmentsDelaysNoOther(t *testing.T) {
	ofHub := limits.Default()
	ofHub.MessagesPerSecond = 1e6
	ofHub.BytesPerSecond = 1 << 30
	r := newRigWithLimits(t, ofHub)
	r.store = &diskStore{Store: nodeStore{r.db}}
	r.newTerm()
	used := r.newToken(1)
	r.newAgent().enroll(used, "first")
	var requests [][]byte
	for i := range 100 {
		a := r.newAgent()
		b, err := wire.SignEnroll(used, a.key, wire.Enroll{
			Name:       fmt.Sprint("n", i),
			SealingKey: a.sealingKey(),
			ReplyTo:    bus.EnrollReplyQueue(used.ID, a.id),
			At:         time.Now(),
		})
		if err != nil {
			t.Fatal(err)
		}

		requests = append(requests, b)
	}

	var n atomic.Int64
	sent := r.newAgent().floodAs(bus.EnrollUser(used.ID), used.PrivateKey(),
		bus.ExchangeEnroll, bus.KeyEnroll, func() []byte {
			return requests[int(n.Add(1))%len(requests)]
		})

	poll.Until(r.t, "the flood has begun", func() bool { return sent.Load() > 2000 })
	for i := range 3 {
		if _, refusal := r.newAgent().enroll(r.newToken(1), fmt.Sprint("other", i)); refusal != "" {
			t.Error(refusal)
		}
	}
}
