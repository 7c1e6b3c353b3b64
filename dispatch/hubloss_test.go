package dispatch_test

import (
	"encoding/json"
	"testing"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// TestRepliesLostWithHubAreSentAgain kills a hub that has confirmed replies which no dispatcher has read. The
// agent sends them again to the empty hub, twice: they are recorded once and confirmed each time.
func TestRepliesLostWithHubAreSentAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	if _, no := a.enroll(r.newToken(0), "web1"); no != "" {
		t.Fatal(no)
	}

	s, ds := a.connect()
	id := r.queueChange(a, 2)
	o, _ := a.nextOrder(ds)
	replies := []wire.Result{
		oneStep(o.ID, 1, wire.StepResult{
			Step:    0,
			Status:  wire.StatusOK,
			Changed: true,
			Output:  json.RawMessage(`{"first":1}`),
		}),
		oneStep(o.ID, 2, wire.StepResult{Step: 1, Status: wire.StatusOK, Changed: true}),
	}

	r.stopDispatch()
	for _, reply := range replies {
		a.send(s, wire.KindResult, bus.TopicReply, reply) // confirmed by the broker
	}

	r.hub.Load().Kill()
	r.startHub()
	r.newTerm()
	if c := r.getChange(id); c.Done || c.Tasks[0].Status() != model.TaskPending {
		t.Fatalf("a reply was recorded before the hub was killed: %+v", c)
	}

	var again *bus.Session
	poll.Until(r.t, "the agent's queue on the empty hub", func() bool {
		again = a.dial(bus.AgentUser(a.id), a.key)
		next, err := again.Consume(r.ctx, bus.AgentQueue(a.id), 10)
		if err != nil {
			again.Close()
			return false
		}

		ds = next
		return true
	})

	for _, reply := range replies {
		a.send(again, wire.KindResult, bus.TopicReply, reply)
		a.waitForReceipt(ds, reply.Sequence)
	}

	c := r.getChange(id)
	if !c.Done || c.Tasks[0].Status() != model.TaskOK || c.Tasks[1].Status() != model.TaskOK {
		t.Fatalf("after both replies were sent again: %+v", c)
	}

	before, _ := state.VersionOf[model.Change](r.db.Local(), id)
	for _, reply := range replies {
		a.send(again, wire.KindResult, bus.TopicReply, reply)
		a.waitForReceipt(ds, reply.Sequence)
	}

	if after, _ := state.VersionOf[model.Change](r.db.Local(), id); after != before {
		t.Errorf("a repeated reply was recorded again: version %v, was %v", after, before)
	}
}
