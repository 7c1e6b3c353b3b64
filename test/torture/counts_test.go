//go:build load

package torture

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// counts are the results of a run, as docs/explanation/faults.md publishes them.
type counts struct {
	start  time.Time
	faults map[string]int // by kind

	acknowledged, lost int // writes

	statuses      int // that were read
	nodesStopped  int // because a status said that a node may be lost
	falseStatuses int

	writeGap, slowestAgent worstTime
}

// worstTime is the longest of several times, and the fault that caused it.
type worstTime struct {
	elapsed time.Duration
	fault   string
}

func (w *worstTime) add(elapsed time.Duration, fault string) {
	if elapsed > w.elapsed {
		*w = worstTime{elapsed, fault}
	}
}

func (w *worstTime) String() string { return fmt.Sprintf("%.1f s (%s)", w.elapsed.Seconds(), w.fault) }

// String returns the counts as a Markdown table.
func (c *counts) String() string {
	var kinds []string
	total := 0
	for _, kind := range slices.Sorted(maps.Keys(c.faults)) {
		kinds = append(kinds, fmt.Sprintf("%s %d", kind, c.faults[kind]))
		total += c.faults[kind]
	}

	var b strings.Builder
	row := func(name string, value any) { fmt.Fprintf(&b, "| %s | %v |\n", name, value) }
	b.WriteString("\n| count | result |\n|---|---|\n")
	row("duration", time.Since(c.start).Round(time.Second))
	row("faults", fmt.Sprintf("%d: %s", total, strings.Join(kinds, ", ")))
	row("acknowledged writes", c.acknowledged)
	row("lost writes", c.lost)
	row("statuses read", c.statuses)
	row("statuses checked by stopping a node", c.nodesStopped)
	row("false statuses", c.falseStatuses)
	row("longest write gap while a majority worked", &c.writeGap)
	row("slowest agent", &c.slowestAgent)
	return b.String()
}
