package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

// damagedFiles is the number of files that a repair has to write.
const damagedFiles = 10

// The names of the tools.
const (
	toolPuppet     = "puppet"
	toolCFEngine   = "cfengine"
	toolAlone      = "standalone"
	toolAloneLarge = "standalone-large"
	toolREST       = "rest"
	toolRESTLarge  = "rest-large"
)

// comparison is a row that compares the times of two tools.
type comparison struct {
	expectedRow
	tool, baseline string
	damaged        int
}

// comparisons returns the rows about speed. A lower bound says how many times faster the tool has to be, an upper bound
// how many times slower it may be.
func comparisons() (out []comparison) {
	for i, work := range []string{"Check", "Repair 10 of"} {
		add := func(name, tool, baseline string, target report.Target) {
			row := expectedRow{work + " " + name + ", ms", target}
			out = append(out, comparison{row, tool, baseline, i * damagedFiles})
		}
		add("1,000 files without a server, against Puppet", toolAlone, toolPuppet, report.AtLeast(60))
		add("1,000 files without a server, against CFEngine", toolAlone, toolCFEngine, report.AtLeast(3))
		add("1,000 files through the API, against CFEngine", toolREST, toolCFEngine, report.AtLeast(1))
		add("10,000 files through the API, against CFEngine with 1,000", toolRESTLarge, toolCFEngine, report.AtMost(10))
		add("10,000 files through the API, against 1,000", toolRESTLarge, toolREST, report.AtMost(10))
		add("10,000 files without a server, against 1,000", toolAloneLarge, toolAlone, report.AtMost(10))
	}

	return out
}

const (
	rowWatchMemory = "Resident memory with 1,000 watched files, MB"
	rowWatchTime   = "CPU use with 1,000 watched files, % of a core"
	rowInstall     = "First installation of 1,000 files, s"

	watchMemoryBudget = 25  // MB
	watchTimeBudget   = 0.1 // % of a core
)

// convergeSection compares the agent with Puppet and CFEngine.
func convergeSection() section {
	s := section{name: "converge", baseline: "Compared with", run: runConverge, onRequest: true}
	for _, c := range comparisons() {
		s.rows = append(s.rows, c.expectedRow)
	}

	s.rows = append(s.rows, expectedRow{rowInstall, report.NoTarget()},
		expectedRow{rowWatchMemory, report.AtMost(watchMemoryBudget)},
		expectedRow{rowWatchTime, report.AtMost(watchTimeBudget)})
	return s
}

// runConverge compares how fast Muster, Puppet and CFEngine check and repair a set of files. Muster takes part four
// times: with and without a server, and with the normal number of files and ten times as many. It then measures the
// idle agent.
func runConverge(ctx context.Context, r *run) (err error) {
	count := pick(r, 1000, 20)
	s, err := r.startSite(ctx, site.Config{Bin: r.bin, Dir: filepath.Join(r.dir, "site"), Nodes: 1})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, s.Stop()) }()

	small, err := startHost(ctx, r, s, toolREST, count, 2)
	if err != nil {
		return err
	}

	large, err := startHost(ctx, r, s, toolRESTLarge, 10*count, 20)
	if err != nil {
		return err
	}

	r.add(report.Against(rowInstall, small.installation.Seconds(), report.NoTarget()))
	puppet, err1 := commandTool(r, toolPuppet, count, describeForPuppet)
	cfengine, err2 := commandTool(r, toolCFEngine, count, describeForCFEngine)
	alone, err3 := commandTool(r, toolAlone, count, r.describeForAgent)
	aloneLarge, err4 := commandTool(r, toolAloneLarge, 10*count, r.describeForAgent)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return err
	}

	puppet.every = 3 // Puppet is by far the slowest
	if err := compareTools(ctx, r, []*tool{puppet, cfengine, alone, aloneLarge, small.tool(), large.tool()}); err != nil {
		return err
	}

	r.log("idle agent")
	memory, processor, err := small.measureIdle(ctx, pick(r, 20*time.Second, time.Second))
	if err != nil {
		return err
	}

	r.add(report.Against(rowWatchMemory, memory, report.AtMost(watchMemoryBudget)))
	r.add(report.Against(rowWatchTime, processor, report.AtMost(watchTimeBudget)))
	return nil
}

// compareTools times each tool on unchanged files and on damaged files, and adds the rows that compare them. After one
// run each to warm up, the tools take turns, so that other load on the machine affects all alike.
func compareTools(ctx context.Context, r *run, tools []*tool) error {
	named := map[string]*tool{}
	for _, t := range tools {
		named[t.name] = t
		if err := t.apply(ctx); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}

	for round := range pick(r, 5, 1) {
		r.log("round %d", round+1)
		for _, t := range tools {
			if round%t.every != 0 {
				continue
			}

			if err := t.measure(ctx); err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
		}
	}

	for _, c := range comparisons() {
		r.add(c.row(named[c.tool], named[c.baseline]))
	}

	return nil
}

// measure times one run without damaged files and one with them.
func (t *tool) measure(ctx context.Context) error {
	for _, damaged := range []int{0, damagedFiles} {
		elapsed, err := t.files.timeRepair(damaged, func() error { return t.apply(ctx) })
		if err != nil {
			return err
		}

		t.times[damaged] = append(t.times[damaged], elapsed)
	}

	return nil
}

// row compares the times of two tools.
func (c comparison) row(measured, baseline *tool) report.Row {
	// A lower bound says how many times faster the tool has to be.
	if c.target.Min != nil {
		return report.Speedup(c.name, measured.times[c.damaged], baseline.times[c.damaged], c.target)
	}

	return report.Compare(c.name, measured.times[c.damaged], baseline.times[c.damaged], c.target)
}
