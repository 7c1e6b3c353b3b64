package plugin

import (
	"context"
	"sync"
	"time"
)

// A plugin whose read writes to a watched path would cause checks without end. So a resource gets eventBurst events at
// once, and then one for each eventRefill.
const (
	eventBurst  = 10
	eventRefill = 10 * time.Second
	eventTick   = 250 * time.Millisecond
)

// Watch watches the plugin's file and the paths of its description, and reports all ids after each of its intervals.
func (c *Collection) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	wg.Go(func() {
		for last := time.Now(); sleep(ctx, minInterval*time.Second); {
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

// throttle passes events on until ctx ends. It delays those beyond the rate, and loses none.
func throttle(ctx context.Context, events <-chan string, changed func(id string)) {
	// refilled: when a resource has its whole burst again
	pending := map[string]bool{}
	refilled := map[string]time.Time{}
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
