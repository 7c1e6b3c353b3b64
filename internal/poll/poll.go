// Package poll waits for conditions in tests, benchmarks and demonstrations.
package poll

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
)

// Timeout is how long a test waits for a condition. It is generous because the machine may be busy.
const Timeout = 2 * time.Minute

// Until calls cond until it returns true. It fails the test after Timeout, or shortly before the test's deadline.
func Until(t testing.TB, what string, cond func() bool) {
	t.Helper()
	err := Wait(context.Background(), what, timeLeft(t), func(context.Context) (bool, error) { return cond(), nil })
	if err != nil {
		t.Fatal(err)
	}
}

// timeLeft returns Timeout, or less if the test binary would panic before that without saying what the test waited for.
func timeLeft(t testing.TB) (limit time.Duration) {
	limit = Timeout
	defer func() { _ = recover() }() // Deadline panics in a synctest bubble, whose clock has no deadline
	if t, ok := t.(interface{ Deadline() (time.Time, bool) }); ok {
		if deadline, ok := t.Deadline(); ok {
			limit = min(limit, (time.Until(deadline) * 9 / 10).Round(time.Millisecond))
		}
	}

	return limit
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent wraps an error of a condition, so that Wait returns immediately instead of trying again.
func Permanent(err error) error { return permanentError{err} }

// Wait calls cond until it returns true without an error. It gives up when limit has passed or cond returns an error
// from Permanent. The error then says what was awaited, and wraps the last error of cond.
//
// The pause between calls grows from 1 ms to 20 ms. If cond is slow, the pause is up to 250 ms, so that a condition
// that starts a program leaves the processor to the work that it waits for.
func Wait(ctx context.Context, what string, limit time.Duration, cond func(ctx context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var last error
	for pause := time.Millisecond; ; pause = min(2*pause, 20*time.Millisecond) {
		start := time.Now()
		ok, err := cond(ctx)
		if ok && err == nil {
			return nil
		}

		if errors.As(err, new(permanentError)) {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}

		// An error caused by the expired context would hide the more useful one before it.
		if err != nil && ctx.Err() == nil {
			last = err
		}

		select {
		case <-ctx.Done():
			if last != nil {
				return fmt.Errorf("waited %s for %s: %w", limit, what, last)
			}

			return fmt.Errorf("waited %s for %s", limit, what)
		case <-time.After(max(pause, min(3*time.Since(start), 250*time.Millisecond))):
		}
	}
}
