//go:build load

package torture

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

const (
	probeInterval = 100 * time.Millisecond
	probeLimit    = 3 * time.Second

	// steadyProbes is how many probes in a row must succeed for writes to count as working. A single success proves
	// little, because the load balancer may still send every third request to a broken node.
	steadyProbes = 15
)

// probe is a write that only tests whether the cluster is writable.
type probe struct {
	start, end time.Time
	succeeded  bool // false while it runs
}

// probe tries one write through the load balancer, and records the result.
func (c *clients) probe() {
	ctx, cancel := context.WithTimeout(c.l.t.Context(), probeLimit)
	defer cancel()

	c.mu.Lock()
	p := &probe{start: time.Now()}
	number := len(c.probes)
	c.probes = append(c.probes, p)
	c.mu.Unlock()

	err := c.put(ctx, fmt.Sprint("probe-", number%8), fmt.Sprint(number))
	c.mu.Lock()
	defer c.mu.Unlock()
	p.end = time.Now()
	p.succeeded = err == nil
}

// hasWritten reports whether a probe that started after a moment has succeeded.
func (c *clients) hasWritten(after time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.probes, func(p *probe) bool { return p.succeeded && p.start.After(after) })
}

// steadyWrites considers the probes that started after a moment. It returns when those ended that succeeded as part of
// a series of steadyProbes, in ascending order.
func (c *clients) steadyWrites(after time.Time) []time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()

	var steady, series []time.Time
	for _, p := range append(slices.Clone(c.probes), &probe{}) { // the last one ends the series
		if p.succeeded && p.start.After(after) {
			series = append(series, p.end)
			continue
		}

		if len(series) >= steadyProbes {
			steady = append(steady, series...)
		}

		series = nil
	}

	slices.SortFunc(steady, time.Time.Compare)
	return steady
}

// longestGap waits until writes work steadily, and returns the longest time since from in which they did not.
func (c *clients) longestGap(from time.Time) (longest time.Duration) {
	recently := time.Now().Add(-(steadyProbes + 5) * probeInterval)
	err := poll.Wait(c.l.t.Context(), "steady writes", limit, func(context.Context) (bool, error) {
		return len(c.steadyWrites(recently)) > 0, nil
	})

	ends := c.steadyWrites(from)
	if err != nil {
		ends = append(ends, time.Now())
	}

	for _, end := range ends {
		longest = max(longest, end.Sub(from))
		from = end
	}

	return longest
}
