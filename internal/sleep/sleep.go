// Package sleep pauses goroutines without outlasting their contexts, and wakes the ones that wait for work.
package sleep

import (
	"context"
	"time"
)

// For waits for a duration, or until ctx ends. It returns false if ctx has ended.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}

	return ctx.Err() == nil
}

// Every returns an iterator that yields immediately, and then at an interval until ctx ends. Unlike with For, the time
// that the body of the loop takes counts toward the interval.
func Every(ctx context.Context, interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()

		for ctx.Err() == nil && yield() {
			select {
			case <-ctx.Done():
			case <-ticker.C:
			}
		}
	}
}

// Wake signals the goroutine that receives from a buffered channel. It never blocks: if the buffer is full, that
// goroutine is going to wake up anyway.
func Wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
