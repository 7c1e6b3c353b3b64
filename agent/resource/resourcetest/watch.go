package resourcetest

import (
	"cmp"
	"context"
	"encoding/json"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
)

// watch tests that a change causes an event, and that a check causes none, which would make the agent check forever. It
// begins and ends with the resource in the state Want.
func (s suite) watch(t *testing.T) {
	watcher, ok := s.col.(resource.Watcher)
	if !ok {
		t.Fatal("the collection is not a Watcher")
	}

	eventWithin, stop := s.startWatch(t, watcher)
	defer stop()

	// Watch does not say when it is ready, so the change is repeated until it is seen.
	seen := false
	for limit := time.Second; !seen; limit *= 2 {
		if limit > time.Minute {
			t.Fatal("Watch reported no change")
		}

		s.checkUntilQuiet(t, eventWithin)
		if s.c.Disturb != nil {
			s.c.Disturb(t)
		} else {
			s.mustApply(t, cmp.Or(s.c.Other, s.c.Absent))
		}

		seen = eventWithin(limit)
		if d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(s.c.Want)); err != nil || d.Empty() {
			t.Fatalf("Check after the change = %v, %v, want a difference", d, err)
		}

		s.mustApply(t, s.c.Want)
	}

	s.checkUntilQuiet(t, eventWithin)
}

// startWatch watches the resource in the background. eventWithin reports whether an event arrives within a time limit,
// and stop ends the watch and waits for it.
func (s suite) startWatch(t *testing.T, watcher resource.Watcher) (eventWithin func(time.Duration) bool, stop func()) {
	events := make(chan string, 1)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		err := watcher.Watch(ctx, []string{s.c.ID}, func(id string) {
			// One pending event is enough, so further ones are dropped.
			select {
			case events <- id:
			default:
			}
		})

		if ctx.Err() == nil {
			t.Errorf("Watch ended early: %v", err)
		}
	})

	eventWithin = func(limit time.Duration) bool {
		select {
		case id := <-events:
			if id != s.c.ID {
				t.Fatalf("Watch reported %q instead of %q", id, s.c.ID)
			}

			return true
		case <-time.After(limit):
			return false
		}
	}

	return eventWithin, func() {
		cancel()
		wg.Wait()
	}
}

// checkUntilQuiet checks after each event, as the agent does, until no event follows.
func (s suite) checkUntilQuiet(t *testing.T, eventWithin func(time.Duration) bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if _, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(s.c.Want)); err != nil {
			t.Fatalf("Check: %v", err)
		}

		if !eventWithin(100 * time.Millisecond) {
			return
		}
	}

	t.Fatal("each Check causes an event")
}
