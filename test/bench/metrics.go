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

	"github.com/muster-hq/muster/test/site"
)

const (
	rowMetricsIdle    = "processor time of an idle node with metrics, ms/s"
	rowMetricsPut     = "REST PUT/s at 64 clients with metrics"
	rowMetricsPutTime = "processor time of a PUT with metrics, us"
)

// metricsSection compares a cluster whose nodes are scraped with one that has no --admin-listen.
func metricsSection() section {
	return section{
		name:      "metrics",
		onRequest: true,
		baseline:  "no metrics",
		run:       runMetrics,
		rows: []expectedRow{
			{rowMetricsIdle, AtMost(1.05)}, {rowMetricsPut, AtLeast(0.95)}, {rowMetricsPutTime, AtMost(1.05)},
		},
	}
}

// runMetrics measures several pairs of clusters, since two equal clusters also differ by several percent for as long as
// they run.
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
	r.add(Compare(rowMetricsPut, each(loads[1], rate), each(loads[0], rate), AtLeast(0.95)))
	r.add(Compare(rowMetricsPutTime, each(loads[1], cpu), each(loads[0], cpu), AtMost(1.05)))
	return nil
}

// withPair starts a cluster without metrics and one with them, and scrapes the second at intervals while measure runs.
func (r *run) withPair(
	ctx context.Context, pair int, measure func(context.Context, [2]*Muster, time.Duration) error,
) (err error) {
	var both [2]*Muster
	for i := range both {
		cfg := site.Config{
			Bin:   r.bin,
			Dir:   filepath.Join(r.dir, fmt.Sprint(2*pair+i)),
			Admin: i == 1,
			Args:  []string{"--raft-store", r.store, "--snapshot-every", "0"},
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

// compareIdle measures both clusters at the same time, and takes the mean of the nodes of each.
func (r *run) compareIdle(ctx context.Context, both [2]*Muster, period time.Duration) error {
	var used [2]float64
	add := func(sign float64) error {
		for i, m := range both {
			for _, n := range m.Site.Nodes {
				t, err := processorTime(n.Pid())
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

	r.add(Compare(rowMetricsIdle, used[1:], used[:1], AtMost(1.05)))
	return nil
}

// measurePuts adds the results of each cluster to loads. The first round warms up. It is long enough for the heaps to
// reach their size, since the first use of a page is slow, and more so in a virtual machine.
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
