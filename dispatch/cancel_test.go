package dispatch_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func (r *rig) cancel(id string) {
	r.t.Helper()
	c := r.getChange(id)
	r.update(func(tx *state.Tx) error {
		_, err := delivery.CancelChange(tx, r.org, c.HostID, c.OrderNum)
		return err
	})
}

// nextCancellation waits for the cancellation of an order.
func (a *FakeAgent) nextCancellation(ds <-chan bus.Delivery, id string) wire.Order {
	a.r.t.Helper()
	for {
		if o, _ := a.nextOrder(ds); o.ID == id && o.Cancel {
			return o
		}
	}
}

// TestCancelOfSentChange checks that each leader sends the cancellation, and that the change stays open and
// delays the next one until the agent has reported what it did.
func TestCancelOfSentChange(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	s, ds := a.connect()
	id := r.queueChange(a, 3)
	second := r.queueChange(a, 1)
	o, _ := a.nextOrder(ds)
	a.send(s, wire.KindResult, bus.TopicReply,
		oneStep(o.ID, 1, wire.StepResult{Step: 0, Status: wire.StatusOK, Changed: true}))
	a.waitForReceipt(ds, 1)
	r.cancel(id)
	r.cancel(id) // has no further effect
	canceled := a.nextCancellation(ds, o.ID)
	if canceled.Sequence != o.Sequence || canceled.Term != o.Term || canceled.Steps() != 3 || canceled.Contents != nil {
		t.Errorf("the cancellation is %+v", canceled)
	}

	r.newTerm()
	a.nextCancellation(ds, o.ID)
	if c := r.getChange(id); c.Done || !c.Canceled || r.getChange(second).Order != "" {
		t.Errorf("before the agent has answered: %+v", c)
	}

	for n, step := range []int{1, 2} {
		a.send(s, wire.KindResult, bus.TopicReply, oneStep(o.ID, uint64(n+2), wire.StepResult{
			Step:   step,
			Status: wire.StatusSkipped,
			Error:  "canceled: it had not started",
		}))
	}

	a.waitForReceipt(ds, 3)
	c := r.getChange(id)
	if !c.Done || c.Tasks[0].Status() != model.TaskOK || c.Tasks[1].Status() != model.TaskError ||
		!strings.HasPrefix(c.Tasks[2].Error, "canceled") {
		t.Errorf("after the agent has answered: %+v", c)
	}

	poll.Until(r.t, "an order for the next change", func() bool { return r.getChange(second).Order != "" })
}

// TestCancelWhileAgentIsDisconnected checks that an agent whose queue was lost gets the cancellation, not the
// order.
func TestCancelWhileAgentIsDisconnected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	_, lost := a.connect()
	id := r.queueChange(a, 1)
	poll.Until(r.t, "the order is in the state", func() bool { return r.getChange(id).Order != "" })
	r.cancel(id)

	// An order is published once at a time, so after this no earlier copy can still be on its way to a hub.
	a.nextCancellation(lost, r.getChange(id).Order)
	r.hub.Load().Kill()
	r.startHub()
	var o wire.Order
	poll.Until(r.t, "the agent's queue on the new hub", func() bool {
		s := a.dial(bus.AgentUser(a.id), a.key)
		ds, err := s.Consume(r.ctx, bus.AgentQueue(a.id), 10)
		if err != nil {
			s.Close()
			return false
		}

		o, _ = a.nextOrder(ds)
		return true
	})

	if !o.Cancel || o.ID != r.getChange(id).Order {
		t.Errorf("after the cancellation the agent got %+v", o)
	}

	// A change without an order ends at once.
	second := r.queueChange(a, 2)
	r.cancel(second)
	if c := r.getChange(second); !c.Done || c.Tasks[1].Error != "canceled: it had not started" || c.Order != "" {
		t.Errorf("%+v", c)
	}
}
