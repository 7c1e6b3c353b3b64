package agent

import (
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// cancelOf returns the cancellation of an order: the same order without contents.
func cancelOf(o wire.Order) wire.Order {
	o.Cancel = true
	o.Contents = nil
	return o
}

// blockActions makes the actions of a collection wait for gate. Each sends its id to entered first.
func blockActions(c *FakeType) (entered chan string, gate chan struct{}) {
	entered = make(chan string, 100)
	gate = make(chan struct{})
	c.hook = func(call, id string) error {
		if call == "act" {
			entered <- id
			<-gate
		}

		return nil
	}

	return entered, gate
}

func (s *testAgent) checkCanceled(id string, acts int) {
	s.t.Helper()
	var out map[int]wire.StepResult
	poll.Until(s.t, "all replies", func() bool {
		out = s.outcome(id)
		return len(out) == 3
	})

	for n, r := range out {
		want := wire.StatusOK
		if n >= acts {
			want = wire.StatusSkipped
		}

		if r.Status != want {
			s.t.Errorf("step %d: %s %q, want %s", n, r.Status, r.Error, want)
		}
	}

	total := 0
	for _, what := range []string{"run /0", "run /1", "run /2"} {
		total += s.files.actCount(what)
	}

	if total != acts {
		s.t.Errorf("%d actions, want %d", total, acts)
	}
}

// Repeated copies of the order and its cancellation change nothing.
func TestCancelFinishesRunningStepAndSkipsTheRest(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	entered, gate := blockActions(s.files)
	s.start()
	o := s.order(1, act("files", "/0", "run"), act("files", "/1", "run"), act("files", "/2", "run"))
	s.send(o)
	<-entered
	s.send(cancelOf(o))
	s.send(cancelOf(o))
	s.send(o) // a late copy does not undo the cancellation
	close(gate)
	s.checkCanceled(o.ID, 1)
	s.send(cancelOf(o))
	s.send(o)
	s.checkCanceled(o.ID, 1)

	// The next change is not affected.
	next := s.order(2, act("files", "/3", "run"))
	s.send(next)
	if r := s.outcome(next.ID)[0]; r.Status != wire.StatusOK {
		t.Errorf("the next change: %+v", r)
	}
}

func TestCancelArrivesBeforeOrder(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	o := s.order(1, act("files", "/0", "run"), act("files", "/1", "run"), act("files", "/2", "run"))
	s.send(cancelOf(o))
	s.checkCanceled(o.ID, 0)
	s.send(o)
	s.checkCanceled(o.ID, 0)
}

func TestCancelSurvivesRestart(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	entered, gate := blockActions(s.files)
	s.start()
	o := s.order(1, act("files", "/0", "run"), act("files", "/1", "run"), act("files", "/2", "run"))
	s.send(o)
	<-entered
	s.send(cancelOf(o))
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.stop()
	}()

	close(gate)
	<-stopped
	s.start()
	s.checkCanceled(o.ID, 1)
}

// TestCancelEndsWaitForContents cancels an order that cannot begin, since its catalog has not arrived.
func TestCancelEndsWaitForContents(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	o := s.order(1, act("files", "/0", "run"), act("files", "/1", "run"), act("files", "/2", "run"))
	o.Contents = nil
	s.send(o)
	poll.Until(t, "the request", func() bool { return s.publisher.lastFetch() != nil })
	s.send(cancelOf(o))
	s.checkCanceled(o.ID, 0)
}
