package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowMetricsIdle    = "CPU time of an idle node, ms per second"
	rowMetricsPut     = "Writes per second with 64 clients"
	rowMetricsPutTime = "CPU time of a write, µs"
)

// metricsSection compares a cluster whose nodes are scraped with one that has no --admin-listen.
func metricsSection() section {
	return section{
		name:      "metrics",
		onRequest: true,
		baseline:  "Without metrics",
		run:       runMetrics,
		rows: []expectedRow{
			{rowMetricsIdle, report.AtMost(1.05)},
			{rowMetricsPut, report.AtLeast(0.95)},
			{rowMetricsPutTime, report.AtMost(1.05)},
		},
	}
}

// runMetrics measures what metrics cost, by comparing a cluster that is scraped with one that has metrics disabled. It
// uses several pairs of clusters, because even two identical clusters differ by a few percent for as long as they run.
func runMetrics(ctx context.Context, r *run) error {
	load, err := BuildLoad(ctx, r.dir)
	if err != nil {
		return err
	}

	var loads [2][]LoadReport
	for pair := range pick(r, 4, 1) {
		err := r.withPair(ctx, pair, func(ctx context.Context, both [2]*Muster, interval time.Duration) error {
			if pair == 0 {
				if err := r.compareIdle(ctx, both, 3*interval); err != nil {
					return err
				}
			}

			return r.measurePuts(ctx, load, both, pair, &loads)
		})
		if err != nil {
			return err
		}
	}

	rate := func(l LoadReport) float64 { return l.Rate }
	cpu := func(l LoadReport) float64 { return l.CPU }
	r.add(report.Compare(rowMetricsPut, each(loads[1], rate), each(loads[0], rate), report.AtLeast(0.95)))
	r.add(report.Compare(rowMetricsPutTime, each(loads[1], cpu), each(loads[0], cpu), report.AtMost(1.05)))
	return nil
}

// withPair starts two clusters, the first without metrics and the second with them, and calls measure. Meanwhile it
// scrapes the second cluster at the interval that it passes to measure. pair numbers the call, so that each pair gets
// its own directories.
func (r *run) withPair(
	ctx context.Context, pair int, measure func(context.Context, [2]*Muster, time.Duration) error,
) (err error) {
	var both [2]*Muster
	for i := range both {
		cfg := site.Config{
			Bin:   r.bin,
			Dir:   filepath.Join(r.dir, fmt.Sprint(2*pair+i)),
			Admin: i == 1,
			Args:  []string{"--raft-store", r.store, "--local-backup-every", "0"},
		}

		if both[i], err = startMusterWith(ctx, cfg); err != nil {
			return err
		}

		defer func() { err = errors.Join(err, both[i].Stop()) }()
	}

	interval := pick(r, 15*time.Second, time.Second)
	if err := scrape(ctx, both[1].Site); err != nil { // opens the connections
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		// So that each interval of the measurement has one scrape.
		for wait := interval / 2; pause(ctx, wait); wait = interval {
			if err := scrape(ctx, both[1].Site); err != nil && ctx.Err() == nil {
				return err
			}
		}

		return nil
	})

	g.Go(func() error {
		defer stop()
		return measure(ctx, both, interval)
	})

	return g.Wait()
}

// pause waits for a time, and reports whether ctx has lasted.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// scrape reads the metrics of each node.
func scrape(ctx context.Context, s *site.Site) error {
	for _, n := range s.Nodes {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Admin+"/metrics", http.NoBody)
		if err != nil {
			return err
		}

		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}

		_, err = io.Copy(io.Discard, resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil {
			return fmt.Errorf("scrape %s: %w", n.Name, err)
		}

		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("scrape %s: %s", n.Name, resp.Status)
		}
	}

	return nil
}

// compareIdle compares the mean processor time per node of two idle clusters, over the same period.
func (r *run) compareIdle(ctx context.Context, both [2]*Muster, period time.Duration) error {
	var used [2]float64

	// The time used is the reading at the end minus the reading at the start.
	add := func(sign float64) error {
		for i, m := range both {
			for _, n := range m.Site.Nodes {
				t, err := site.CPUTime(n.Pid())
				if err != nil {
					return err
				}

				used[i] += sign * 1000 * t.Seconds() / period.Seconds() / float64(len(m.Site.Nodes))
			}
		}

		return nil
	}

	if err := add(-1); err != nil {
		return err
	}

	if !pause(ctx, period) {
		return ctx.Err()
	}

	if err := add(1); err != nil {
		return err
	}

	r.add(report.Compare(rowMetricsIdle, used[1:], used[:1], report.AtMost(1.05)))
	return nil
}

// measurePuts runs the load generator against both clusters in turn, and appends the results of cluster i to loads[i].
// The first round is discarded. It is longer, so that the heaps reach their final size: the first use of a memory page
// is slow, especially in a virtual machine.
func (r *run) measurePuts(ctx context.Context, load string, both [2]*Muster, first int, loads *[2][]LoadReport) error {
	for round := range pick(r, 9, 2) {
		period := pick(r, 2*time.Second, time.Second)
		if round == 0 {
			period = pick(r, 10*time.Second, time.Second)
		}

		for turn := range both {
			i := (first + round + turn) % 2 // each goes first in every other round
			l, err := Load(ctx, load, both[i], "-op", "put", "-clients", "64", "-keys", "16", "-time", period.String())
			if err != nil {
				return err
			}

			if l.Missing > 0 {
				return fmt.Errorf("%d of %d keys did not have the value that was acknowledged last", l.Missing, l.Read)
			}

			r.log("round %d, metrics %t: %.0f PUT/s, %.0f us each", round, i == 1, l.Rate, l.CPU)
			if round > 0 {
				loads[i] = append(loads[i], l)
			}
		}
	}

	return nil
}
