package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// resync sends a sync request and returns the response.
func (s *testAgent) resync(epoch, above uint64) wire.SyncState {
	s.t.Helper()
	n := len(s.publisher.syncStates())
	q := wire.SyncRequest{Agent: s.id.Agent, Epoch: epoch, Issued: time.Now(), Above: above}
	if err := s.agent.Deliver(s.sign(wire.KindSyncRequest, s.org, q)); err != nil {
		s.t.Fatalf("deliver: %v", err)
	}

	poll.Until(s.t, "the sync state", func() bool { return len(s.publisher.syncStates()) > n })
	return s.publisher.syncStates()[n]
}

// outcomes returns the outcomes of a sync state's orders by order id.
func outcomes(st wire.SyncState) map[string]string {
	out := map[string]string{}
	for _, h := range st.Orders {
		out[h.ID] = h.Steps
	}

	return out
}

// The agent has finished the first order, is running the second and has not started the third. After it
// answered, it refuses orders of earlier epochs.
func TestSyncState(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	first := s.order(1, apply("files", "/a", "1"), act("files", "/b", "run"))
	first.ChangeID = "c1"
	s.send(first)
	s.outcome(first.ID)
	hold := make(chan struct{})
	begun := make(chan struct{})
	s.files.hook = func(call, id string) error {
		if call == "act" && id == "/slow" {
			close(begun)
			<-hold
		}

		return nil
	}

	s.send(s.order(2, apply("files", "/a", "1"), act("files", "/slow", "run")))
	s.send(s.order(3, act("files", "/c", "run")))
	<-begun
	st := s.resync(9, 0)
	if got := outcomes(st); len(got) != 3 || got["order-1"] != "cc" || got["order-2"] != ".." || got["order-3"] != "." {
		t.Errorf("outcomes %v", got)
	}

	if st.Highest != 3 || st.Epoch != 9 || st.Journal == "" || st.Floor != 0 || !st.Complete() ||
		st.Orders[0].ChangeID != "c1" || !st.Orders[0].Done || st.Orders[1].Done {
		t.Errorf("%+v", st)
	}

	if got := outcomes(s.resync(9, 1)); len(got) != 2 || got["order-1"] != "" {
		t.Errorf("outcomes above the first order: %v", got)
	}

	close(hold)
	s.outcome("order-3")
	s.stop()
	s.files.mu.Lock()
	s.files.hook = nil
	s.files.mu.Unlock()
	s.start()
	again := s.resync(9, 0)
	if got := outcomes(again); got["order-1"] != "cc" || got["order-2"] != "oc" || got["order-3"] != "c" ||
		!again.Complete() || again.Journal != st.Journal {
		t.Errorf("after a restart: %+v", again)
	}

	if again.Digest == st.Digest || s.resync(9, 3).Digest != again.Digest {
		t.Error("the digest does not cover the finished orders")
	}

	late := s.order(4, act("files", "/late", "run")) // of the old epoch
	s.send(late)
	next := s.order(4, act("files", "/next", "run"))
	next.ID = "order-next"
	next.Epoch = 9
	s.send(next)
	s.outcome(next.ID)
	if s.files.actCount("run /late") != 0 || s.files.actCount("run /next") != 1 {
		t.Errorf("after the response an order of the old epoch ran %d times, and one of the new epoch %d times",
			s.files.actCount("run /late"), s.files.actCount("run /next"))
	}
}

func TestInvalidResyncGetsNoAnswer(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	s.resync(5, 0)
	q := wire.SyncRequest{Agent: s.id.Agent, Epoch: 4, Issued: time.Now()}
	other := q
	other.Agent = "another"
	other.Epoch = 6
	forged := q
	forged.Epoch = 7
	for _, envelope := range [][]byte{
		s.sign(wire.KindSyncRequest, s.org, q), s.sign(wire.KindSyncRequest, s.org, other),
		s.sign(wire.KindSyncRequest, s.key, forged), []byte("{"),
	} {
		if err := s.agent.Deliver(envelope); err != nil {
			t.Fatal(err)
		}
	}

	s.resync(8, 0)
	epochs := []uint64{}
	for _, st := range s.publisher.syncStates() {
		epochs = append(epochs, st.Epoch)
	}

	if !slices.Equal(epochs, []uint64{5, 8}) {
		t.Errorf("it answered in the epochs %v", epochs)
	}
}

// Compliant resources are not reported.
func TestDriftIsReportedAgainAfterRestore(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.send(s.order(2, watched(apply("files", "/well", "1"))))
		s.files.set("/a", "2")
		advanceTime(time.Second)
		first := s.publisher.alerts()
		if len(first) != 1 {
			t.Fatalf("%d alerts", len(first))
		}

		s.receipt(first[0].alert.Sequence)
		if st := s.resync(9, 0); st.AlertsReset != first[0].alert.Sequence {
			t.Errorf("alerts are reset up to %d, want %d", st.AlertsReset, first[0].alert.Sequence)
		}

		advanceTime(realertWithin + time.Second)
		again := s.publisher.alerts()
		if len(again) != 2 || again[1].alert.Resource != "/a" || again[1].alert.Compliant ||
			again[1].alert.Sequence <= first[0].alert.Sequence {
			t.Fatalf("alerts after the restore: %+v", again[1:])
		}

		s.receipt(again[1].alert.Sequence)
		s.resync(9, 0)
		advanceTime(2 * s.interval)
		if n := len(s.publisher.alerts()); n != 2 {
			t.Errorf("%d more alerts after a second request of the same epoch", n-2)
		}
	})
}

// expectManaged checks the resources that the agent reports after a restore.
func (s *testAgent) expectManaged(when string, steps ...wire.Step) {
	s.t.Helper()
	var want []wire.ManagedResource
	for _, step := range steps {
		want = append(want, wire.ManagedResource{Type: step.Type, Resource: step.Resource, Origin: step.Origin})
	}

	if got := s.resync(9, 0).Resources; !slices.Equal(got, want) {
		s.t.Errorf("%s, the agent reports %v, want %v", when, got, want)
	}
}

func TestSyncStateHasTheResourcesOfUnfinishedOrders(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	hold := make(chan struct{})
	defer close(hold)

	begun := make(chan struct{})
	s.files.hook = func(call, _ string) error {
		if call == "act" {
			close(begun)
			<-hold
		}

		return nil
	}

	s.start()
	done := watched(apply("files", "/a", "1"))
	next := watched(apply("files", "/b", "1"))
	queued := watched(apply("files", "/c", "1"))
	s.send(s.order(1, done, act("files", "/slow", "run"), next))
	s.send(s.order(2, queued))
	s.send(s.inMode(wire.ModeObserved, 3, watched(apply("files", "/observed", "1"))))
	<-begun
	s.expectManaged("during an order", done, next, queued)
}

func TestSyncStateHasWhatWasAppliedBeforeTheHostWasObserved(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	earlier := watched(apply("files", "/a", "1"))
	earlier.Origin.Application = "web"
	s.runOrder(s.order(1, earlier))
	s.runOrder(s.inMode(wire.ModeObserved, 2, watched(apply("files", "/observed", "1"))))
	s.stop()
	s.start()
	s.expectManaged("while observed", earlier)

	later := watched(apply("files", "/b", "1"))
	manage := s.inMode(wire.ModeManaged, 3, later)
	manage.Epoch = 9
	s.runOrder(manage)
	s.expectManaged("when managed again", earlier, later)
}
