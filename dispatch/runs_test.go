package dispatch_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func (a *FakeAgent) sendDocument(s *bus.Session, d wire.Document) {
	a.send(s, wire.KindDocument, bus.TopicFact, d)
}

// nextCollect waits for the request of a run, and skips other messages.
func (a *FakeAgent) nextCollect(ds <-chan bus.Delivery, run string) wire.Collect {
	a.r.t.Helper()
	for {
		var c wire.Collect
		if a.open(a.nextMessage(ds).Body, wire.KindCollect, &c) == nil && c.Run == run {
			return c
		}
	}
}

func TestInventoryIsRequestedUntilRecorded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.heartbeat = time.Hour // the agent stays online
	r.newTerm()
	a := r.newAgent()
	a.enroll(r.newToken(1), "web1")
	s, ds := a.connect()
	agent, _ := state.Get[model.Agent](r.db.Local(), a.id)
	value := []byte(`{"os":"debian"}`)
	digest := state.Digest(value)

	a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{
		Agent:     a.id,
		Inventory: wire.NativeDigests{Facts: digest[:16]},
	})

	a.sendDocument(s, wire.Document{Command: a.nextCollect(ds, "").Command, Value: value})
	poll.Until(r.t, "the facts", func() bool {
		_, ok := inventory.Get(r.db.Local(), agent.HostID, "facts")
		return ok
	})

	var run inventory.Run
	r.update(func(tx *state.Tx) (err error) {
		run, err = inventory.CreateRun(tx, r.org, "facts", "", []string{agent.HostID, "a deleted host"})
		return err
	})

	a.nextCollect(ds, run.ID)
	r.newTerm()
	a.nextCollect(ds, run.ID)
	if c := a.nextCollect(ds, run.ID); c.Known != digest {
		t.Errorf("request %+v, want the digest %s", c, digest)
	}

	a.sendDocument(s, wire.Document{Run: run.ID, Command: "facts", Digest: digest})
	poll.Until(r.t, "the end of the run", func() bool {
		row, _ := state.Get[model.RunRow](r.db.Local(), run.ID)
		return row.State == model.RunDone
	})
}
