package plugin

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// A plugin whose "read" writes to a watched path would cause endless checks. So each resource is limited to a burst of
// eventBurst events, and then to one per eventRefill.
const (
	eventBurst  = 10
	eventRefill = 10 * time.Second
	eventTick   = 250 * time.Millisecond
)

// Watch implements resource.Watcher. It calls changed for a resource when the plugin's file or one of the paths that
// the plugin asked to watch changes, with a rate limit. If the plugin has declared an interval, it also reports all ids
// at that interval.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	// Look the interval up each time, because the plugin may not have been described yet, or may be replaced.
	wg.Go(func() {
		for last := time.Now(); sleep.For(ctx, minInterval*time.Second); {
			if d, _ := c.program.lastDescription(); d != nil && d.Interval > 0 &&
				time.Since(last).Seconds() >= float64(d.Interval) {
				last = time.Now()
				for _, id := range ids {
					changed(id)
				}
			}
		}
	})

	events := make(chan string)
	wg.Go(func() { throttle(ctx, events, changed) })
	return c.paths.Watch(ctx, c.program.Machine, ids, func(id string) {
		select {
		case events <- id:
		case <-ctx.Done():
		}
	})
}

// throttle forwards events to changed until ctx ends, with a token bucket for each resource. Events beyond the rate are
// delayed and merged, but never lost.
func throttle(ctx context.Context, events <-chan string, changed func(id string)) {
	pending := map[string]bool{}
	refilled := map[string]time.Time{} // when a resource's bucket is full again
	var tick <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-events:
			pending[id] = true
		case now := <-tick:
			tick = nil
			for id := range pending {
				// Each forwarded event adds eventRefill to the time until the bucket is full again.
				if used := max(0, refilled[id].Sub(now)); used <= (eventBurst-1)*eventRefill {
					refilled[id] = now.Add(used + eventRefill)
					delete(pending, id)
					changed(id)
				}
			}
		}

		if tick == nil && len(pending) > 0 {
			tick = time.After(eventTick)
		}
	}
}
