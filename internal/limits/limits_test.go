package limits_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/internal/limits"
)

// TestPartiesReceiveSlotsRoundRobin checks that one request of a party waits for one request of another party, not for
// all of them.
func TestPartiesReceiveSlotsRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := limits.NewSlots(1, 1, 100)
		first, err := slots.Acquire(t.Context(), "busy")
		if err != nil {
			t.Fatal(err)
		}

		var mu sync.Mutex
		var order []string
		var wg sync.WaitGroup
		ask := func(name string) {
			wg.Go(func() {
				release, err := slots.Acquire(t.Context(), name)
				if err != nil {
					t.Error(err)
					return
				}

				mu.Lock()
				order = append(order, name)
				mu.Unlock()
				release()
			})

			synctest.Wait()
		}

		for range 5 {
			ask("busy")
		}

		ask("quiet")
		first()
		wg.Wait()
		if at := slices.Index(order, "quiet"); at < 0 || at > 1 {
			t.Errorf("the quiet party came after %d others: %v", at, order)
		}
	})
}

func TestPartyIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := limits.NewSlots(3, 2, 1)
		one, _ := slots.Acquire(t.Context(), "a")
		two, _ := slots.Acquire(t.Context(), "a")
		got := make(chan func(), 1)
		go func() {
			release, err := slots.Acquire(t.Context(), "a")
			if err != nil {
				t.Error(err)
			}

			got <- release
		}()

		synctest.Wait()
		if len(got) != 0 {
			t.Error("a party got more slots than it may have")
		}

		if _, err := slots.Acquire(t.Context(), "a"); !errors.Is(err, limits.ErrBusy) {
			t.Errorf("one request too many: %v", err)
		}

		other, err := slots.Acquire(t.Context(), "b")
		if err != nil {
			t.Errorf("another party: %v", err)
		}

		one()
		(<-got)()
		two()
		other()
		for _, name := range []string{"a", "b", "c"} { // all slots are free again
			if _, err := slots.Acquire(t.Context(), name); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestCanceledRequestTakesNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := limits.NewSlots(1, 1, 5)
		release, _ := slots.Acquire(t.Context(), "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if _, err := slots.Acquire(ctx, "b"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("waited for a slot in use: %v", err)
		}

		release()
		if release, err := slots.Acquire(t.Context(), "c"); err != nil {
			t.Error(err)
		} else {
			release()
		}
	})
}

func TestRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := limits.NewRates(10, 20)
		if w := r.Take("a", 50); w != 0 {
			t.Errorf("the burst had to wait %s", w)
		}

		if w := r.Take("a", 5); w != 500*time.Millisecond {
			t.Errorf("5 of 10 per second: wait %s", w)
		}

		if w := r.Take("b", 1); w != 0 {
			t.Errorf("another party had to wait %s", w)
		}

		time.Sleep(500 * time.Millisecond)
		if w := r.Take("a", 5); w != 0 {
			t.Errorf("after the wait: %s", w)
		}
	})
}

func TestSharesLeaveSomethingForOthers(t *testing.T) {
	s := limits.NewShares(1000)
	takeAll := func(path ...string) (n int) {
		for s.Take(1, path...) {
			n++
		}

		return n
	}

	if n := takeAll("acme", "a1"); n < 300 || n > 350 { // a third: half of what its organization may use
		t.Errorf("one agent got %d of 1000", n)
	}

	if n := takeAll("acme", "a2"); n < 50 {
		t.Errorf("another agent of the organization got %d", n)
	}

	for i := range 50 {
		takeAll("acme", string(rune('b'+i)))
	}

	if n := takeAll("other", "b1"); n < 100 {
		t.Errorf("an agent of another organization got %d", n)
	}

	s = limits.NewShares(10)
	if !s.Take(100, "a") || s.Take(1, "b") {
		t.Error("something large does not fit, or is not counted")
	}

	s.Add(-100, "a")
	if left := s.Left("a"); left != 10 {
		t.Errorf("%d left after all was returned", left)
	}
}

func TestRoundRobin(t *testing.T) {
	party := func(s string) string { return s[:1] }
	for _, c := range []struct {
		had  map[string]int
		want string
	}{{nil, "a1 b1 c1 a2 b2 a3"}, {map[string]int{"a": 1}, "b1 c1 a1 b2 a2 a3"}} {
		if got := strings.Join(limits.RoundRobin([]string{"a1", "a2", "a3", "b1", "b2", "c1"}, party, c.had),
			" "); got != c.want {
			t.Errorf("with %v: %s, want %s", c.had, got, c.want)
		}
	}
}
