package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/muster-hq/muster/test/report"
)

// loadArgs configures a load.
type loadArgs struct {
	Clients int
	For     time.Duration
}

// loadResult is the result of a load. Times are in milliseconds.
type loadResult struct {
	Rate, P50 float64 // commits per second, median time of a commit
}

// drive runs a.Clients concurrent clients for the duration a.For, and returns their throughput and median latency. Each
// client calls commit in a loop. commit returns false for a refused commit, which is not counted. An error stops that
// client, and is returned at the end.
func drive(
	ctx context.Context, a loadArgs, commit func(ctx context.Context, client int) (bool, error),
) (loadResult, error) {
	var wg sync.WaitGroup
	latencies := make([][]time.Duration, a.Clients)
	errs := make([]error, a.Clients)
	start := time.Now()
	for c := range a.Clients {
		wg.Go(func() {
			for errs[c] == nil && time.Since(start) < a.For {
				t := time.Now()
				ok, err := commit(ctx, c)
				errs[c] = err
				if ok {
					latencies[c] = append(latencies[c], time.Since(t))
				}
			}
		})
	}

	wg.Wait()
	elapsed := time.Since(start)
	var all []time.Duration
	for _, t := range latencies {
		all = append(all, t...)
	}

	return loadResult{Rate: float64(len(all)) / elapsed.Seconds(), P50: report.Quantile(all, 0.5)}, errors.Join(errs...)
}
