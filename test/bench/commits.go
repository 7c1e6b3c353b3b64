package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/test/report"
)

const (
	rowCommits64  = "Commits per second with 64 clients"
	rowCommits256 = "Commits per second with 256 clients"
	rowCommitsP50 = "Median commit time with one client, ms"
)

// commitsSection compares Muster's commits with plain hashicorp/raft, which uses the same log store and settings.
func commitsSection() section {
	return section{
		name:     "commits",
		baseline: "hashicorp/raft",
		run:      runCommits,
		rows: []expectedRow{
			{rowCommits64, report.AtLeast(0.75)},
			{rowCommits256, report.AtLeast(0.75)},
			{rowCommitsP50, report.AtMost(1.25)},
		},
	}
}

// runCommits starts Muster and plain Raft, and lets 1, 64 and 256 clients commit on each in alternating rounds. It
// compares the median latency for one client, and the throughput for many.
func runCommits(ctx context.Context, r *run) (err error) {
	bare, err := startBare(ctx, r)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, bare.stop()) }()

	own, err := startCluster(ctx, r)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, own.stop()) }()

	type sides struct{ muster, baseline []loadResult }
	results := map[int]*sides{1: {}, 64: {}, 256: {}}
	for round := range pick(r, 6, 2) {
		var line strings.Builder
		for _, clients := range []int{1, 64, 256} {
			a := loadArgs{Clients: clients, For: pick(r, 1500*time.Millisecond, 100*time.Millisecond)}
			b, err := bare.load(ctx, a)
			if err != nil {
				return err
			}

			o, err := own.load(ctx, a)
			if err != nil {
				return err
			}

			fmt.Fprintf(&line, "  %d clients: %.0f/s, bare %.0f/s", clients, o.Rate, b.Rate)
			if round > 0 { // the first round warms up
				results[clients].muster = append(results[clients].muster, o)
				results[clients].baseline = append(results[clients].baseline, b)
			}
		}

		r.log("round %d:%s", round, line.String())
	}

	rate := func(l loadResult) float64 { return l.Rate }
	p50 := func(l loadResult) float64 { return l.P50 }
	for _, row := range []struct {
		name    string
		clients int
		value   func(loadResult) float64
		target  report.Target
	}{
		{rowCommits64, 64, rate, report.AtLeast(0.75)},
		{rowCommits256, 256, rate, report.AtLeast(0.75)},
		{rowCommitsP50, 1, p50, report.AtMost(1.25)},
	} {
		s := results[row.clients]
		r.add(report.Compare(row.name, each(s.muster, row.value), each(s.baseline, row.value), row.target))
	}

	return nil
}

// each returns f of each element.
func each[T any](list []T, f func(T) float64) (out []float64) {
	for _, x := range list {
		out = append(out, f(x))
	}

	return out
}
