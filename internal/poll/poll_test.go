package poll_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

func TestWaitEndsOnSuccessLimitOrPermanentError(t *testing.T) {
	broken := errors.New("broken")
	for name, c := range map[string]struct {
		cond func(try int) (bool, error)
		want string
		took time.Duration
	}{
		"third try":       {func(try int) (bool, error) { return try == 3, nil }, "<nil>", 3 * time.Millisecond},
		"never":           {func(int) (bool, error) { return false, nil }, "waited 1m0s for it", time.Minute},
		"true with error": {func(int) (bool, error) { return true, broken }, "waited 1m0s for it: broken", time.Minute},
		"permanent":       {func(int) (bool, error) { return false, poll.Permanent(broken) }, "waiting for it: broken", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			tries := 0
			err := poll.Wait(t.Context(), "it", time.Minute, func(context.Context) (bool, error) {
				tries++
				return c.cond(tries)
			})

			_, last := c.cond(tries)
			if fmt.Sprint(err) != c.want || time.Since(start) != c.took || errors.Is(err, broken) != (last != nil) {
				t.Errorf("%s: %v after %s, want %s after %s", name, err, time.Since(start), c.want, c.took)
			}
		})
	}
}

func TestWaitEndsWhenContextIsCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if poll.Wait(ctx, "it", time.Hour, func(context.Context) (bool, error) { return false, nil }) == nil {
		t.Error("no error after the context was canceled")
	}
}

// failing records the failure of a test that has a deadline.
type failing struct {
	testing.TB
	deadline time.Time
	failure  string
}

func (f *failing) Deadline() (time.Time, bool) { return f.deadline, true }
func (f *failing) Fatal(args ...any)           { f.failure = fmt.Sprint(args...) }

func TestUntilFailsAfterTimeoutOrBeforeDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for left, want := range map[time.Duration]string{
			time.Hour:        "waited 2m0s for it",
			10 * time.Second: "waited 9s for it",
		} {
			f := &failing{TB: t, deadline: time.Now().Add(left)}
			poll.Until(f, "it", func() bool { return false })
			if f.failure != want {
				t.Errorf("with %s left: %q, want %q", left, f.failure, want)
			}
		}

		start := time.Now()
		poll.Until(t, "a minute to pass in the bubble", func() bool { return time.Since(start) > time.Minute })
	})
}
