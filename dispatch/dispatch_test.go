package dispatch_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func TestOrdersAndReplies(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	if w, no := a.enroll(r.newToken(0), "web1"); no != "" || w.Host != "web1" ||
		w.Organization != "acme" || w.Environment != "prod" {
		t.Fatalf("welcome %+v, refusal %q", w, no)
	}

	s, ds := a.connect()
	first := r.queueChange(a, 2)
	second := r.queueChange(a, 1)

	o, _ := a.nextOrder(ds)
	if row, ok := state.Get[model.Order](r.db.Local(), o.ID); !ok || row.ChangeID != first {
		t.Fatalf("the state has no such order for the first change: %+v", row)
	}

	if o.Agent != a.id || o.Steps() != 2 || o.Sequence != 1 || o.Term != 1 || o.Concurrency != 0 {
		t.Fatalf("order %+v", o)
	}

	a.send(s, wire.KindResult, bus.TopicReply,
		oneStep(o.ID, 1, wire.StepResult{Step: 0, Status: wire.StatusOK, Changed: true}))
	a.waitForReceipt(ds, 1)
	if c := r.getChange(first); c.Done || c.Tasks[0].Status() != model.TaskOK || c.Tasks[1].Status() != model.TaskPending {
		t.Fatalf("after the first reply: %+v", c)
	}

	if c := r.getChange(second); c.Order != "" {
		t.Fatal("the second change has an order while the first one runs")
	}

	fail := oneStep(o.ID, 2, wire.StepResult{Step: 1, Status: wire.StatusError, Error: "no such owner"})
	a.send(s, wire.KindResult, bus.TopicReply, fail)
	a.waitForReceipt(ds, 2)
	if c := r.getChange(first); !c.Done || c.Tasks[1].Status() != model.TaskError || c.Tasks[1].Error != "no such owner" {
		t.Fatalf("after the last reply: %+v", c)
	}

	o2, _ := a.nextOrder(ds)
	for o2.ID == o.ID { // a repeat
		o2, _ = a.nextOrder(ds)
	}

	if row, _ := state.Get[model.Order](r.db.Local(), o2.ID); row.ChangeID != second || o2.Sequence != 2 {
		t.Fatalf("second order %+v of change %s", o2, row.ChangeID)
	}

	// A repeated reply, as after a lost receipt, is confirmed and has no further effect.
	fail.Details[0].Error = "another text"
	a.send(s, wire.KindResult, bus.TopicReply, fail)
	a.waitForReceipt(ds, 2)
	if c := r.getChange(first); c.Tasks[1].Error != "no such owner" {
		t.Fatalf("a repeated reply changed the task: %+v", c.Tasks[1])
	}
}

func TestNewLeaderSendsSameBytes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	_, ds := a.connect()
	r.queueChange(a, 1)
	_, before := a.nextOrder(ds)
	r.newTerm()
	for {
		o, after := a.nextOrder(ds)
		if bytes.Equal(before, after) {
			return
		}

		t.Fatalf("the next leader sent another order: %+v", o)
	}
}

func TestOrderSurvivesLossOfHub(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	r.hub.Load().Kill()
	id := r.queueChange(a, 1)
	poll.Until(r.t, "the order is in the state", func() bool { return r.getChange(id).Order != "" })
	r.startHub()
	var o wire.Order
	poll.Until(r.t, "the agent's queue on the new hub", func() bool {
		s := a.dial(bus.AgentUser(a.id), a.key)
		ds, err := s.Consume(r.ctx, bus.AgentQueue(a.id), 10)
		if err != nil {
			t.Logf("consume: %v", err)
			s.Close()
			return false
		}

		o, _ = a.nextOrder(ds)
		return true
	})

	if o.ID != r.getChange(id).Order {
		t.Fatalf("order %s, the state has %s", o.ID, r.getChange(id).Order)
	}
}

func TestForgedReplyIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	b := r.newAgent()
	tok := r.newToken(0)
	a.enroll(tok, "web1")
	b.enroll(tok, "web2")
	_, ads := a.connect()
	bs, bds := b.connect()
	id := r.queueChange(a, 1)
	o, _ := a.nextOrder(ads)

	// b replies to a's order, with its own id and with a's.
	b.send(bs, wire.KindResult, bus.TopicReply, oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK}))
	b.waitForReceipt(bds, 1)
	body := b.sign(wire.KindResult, oneStep(o.ID, 2, wire.StepResult{Status: wire.StatusOK}))
	if err := bs.Publish(r.ctx, bus.ExchangeAgents, bus.RoutingKey(b.id, bus.TopicReply), true, body); err != nil {
		t.Fatal(err)
	}

	b.waitForReceipt(bds, 2)
	if c := r.getChange(id); c.Done || c.Tasks[0].Status() != model.TaskPending {
		t.Fatalf("another agent's reply was recorded: %+v", c)
	}
}

func TestEnrollmentRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	once := r.newToken(1)
	a := r.newAgent()
	if _, no := a.enroll(once, "web1"); no != "" {
		t.Fatal(no)
	}

	if w, no := a.enroll(once, "web1"); no != "" || w.Host != "web1" {
		t.Fatalf("the same agent enrolled again: %+v %q", w, no)
	}

	if _, no := r.newAgent().enroll(once, "web2"); !strings.Contains(no, "used up") {
		t.Errorf("a used-up token: %q", no)
	}

	if _, no := r.newAgent().enroll(r.newToken(0), "web1"); !strings.Contains(no, "has a machine already") {
		t.Errorf("a taken name: %q", no)
	}

	if _, no := r.newAgent().enroll(r.newToken(0), "no such/name"); !strings.Contains(no, "is invalid") {
		t.Errorf("a bad name: %q", no)
	}

	if n := len(state.Keys[model.Agent](r.db.Local(), model.AllAgents)); n != 1 {
		t.Errorf("%d agents after refusals, want 1", n)
	}
}
