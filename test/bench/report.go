package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Bar is a bound that a result has to meet.
type Bar struct {
	value float64
	kind  barKind
}

type barKind int

const (
	barNone barKind = iota
	barAtLeast
	barAtMost
)

// AtLeast returns a lower bound.
func AtLeast(v float64) Bar { return Bar{v, barAtLeast} }

// AtMost returns an upper bound.
func AtMost(v float64) Bar { return Bar{v, barAtMost} }

// None returns a bar that every value meets.
func None() Bar { return Bar{} }

func (b Bar) holds(v float64) bool {
	switch b.kind {
	case barAtLeast:
		return v >= b.value
	case barAtMost:
		return v <= b.value
	default:
		return true
	}
}

func (b Bar) String() string {
	switch b.kind {
	case barAtLeast:
		return fmt.Sprintf(">= %.4g", b.value)
	case barAtMost:
		return fmt.Sprintf("<= %.4g", b.value)
	default:
		return "none"
	}
}

// MarshalJSON encodes the bound as a number, or as null if there is none.
func (b Bar) MarshalJSON() ([]byte, error) {
	if b.kind == barNone {
		return []byte("null"), nil
	}

	return json.Marshal(b.value)
}

// Row is one result. If it has a baseline, Bar applies to Ratio, which is Value divided by Baseline, or the inverse if
// the name says "times faster". Otherwise Baseline and Ratio are 0, and Bar applies to Value.
type Row struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Baseline float64 `json:"baseline"`
	Ratio    float64 `json:"ratio"`
	Bar      Bar     `json:"bar"`
	Holds    bool    `json:"holds"`
	Note     string  `json:"note,omitempty"`
}

// Compare returns the row that compares the medians of both sides. It does not hold if a side has no samples.
func Compare(name string, samples, baseline []float64, bar Bar) Row {
	r := Row{Name: name, Bar: bar, Value: Median(samples), Baseline: Median(baseline)}
	if len(samples) == 0 || len(baseline) == 0 || r.Baseline <= 0 {
		r.Note = "one side has no samples"
		return r
	}

	r.Ratio = r.Value / r.Baseline
	r.Holds = bar.holds(r.Ratio)
	return r
}

// Against returns a row whose bar applies to the value itself.
func Against(name string, value float64, bar Bar) Row {
	return Row{Name: name, Value: value, Bar: bar, Holds: bar.holds(value)}
}

// Median returns the median, 0 of no samples.
func Median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}

	v = slices.Sorted(slices.Values(v))
	m := len(v) / 2
	if len(v)%2 == 0 {
		return (v[m-1] + v[m]) / 2
	}

	return v[m]
}

// Quantile returns the q-quantile (0 to 1) in milliseconds, 0 of no samples.
func Quantile(samples []time.Duration, q float64) float64 {
	if len(samples) == 0 {
		return 0
	}

	s := slices.Sorted(slices.Values(samples))
	i := int(q*float64(len(s))+0.999999) - 1
	return float64(s[min(max(i, 0), len(s)-1)].Nanoseconds()) / 1e6
}

// Print writes the rows as a table whose baseline column has the given heading. Below the table, it repeats the rows
// that miss their bar.
func Print(w io.Writer, baseline string, rows []Row) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintf(tw, "what\tmuster\t%s\tratio\tbar\tholds\n", baseline)
	for _, r := range rows {
		holds := "yes"
		if !r.Holds {
			holds = "NO"
		}

		if r.Note != "" {
			holds += ": " + r.Note
		}

		base := "-"
		ratio := "-"
		if r.Baseline != 0 {
			base = fmt.Sprintf("%.2f", r.Baseline)
			ratio = fmt.Sprintf("%.2f", r.Ratio)
		}

		_, _ = fmt.Fprintf(tw, "%s\t%.2f\t%s\t%s\t%s\t%s\n", r.Name, r.Value, base, ratio, r.Bar, holds)
	}

	if err := tw.Flush(); err != nil {
		return fmt.Errorf("print the results: %w", err)
	}

	for _, r := range rows {
		if !r.Holds {
			_, _ = fmt.Fprintf(w, "DOES NOT HOLD: %s (bar %s)\n", r.Name, r.Bar)
		}
	}

	return nil
}

// Write writes the rows to a file, one JSON object a line.
func Write(path string, rows []Row) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("write the results: %w", err)
	}

	var text []byte
	for _, r := range rows {
		b, err := json.Marshal(r)
		if err != nil {
			return fmt.Errorf("write the results: %w", err)
		}

		text = append(append(text, b...), '\n')
	}

	if err := os.WriteFile(path, text, 0o644); err != nil {
		return fmt.Errorf("write the results: %w", err)
	}

	return nil
}

// Machine describes the machine and its load.
func Machine() string {
	load := "load unknown"
	if b, err := os.ReadFile("/proc/loadavg"); err == nil {
		load = "load " + strings.Join(strings.Fields(string(b))[:3], " ")
	}

	return fmt.Sprintf("%s/%s, %d cores, %s, %s", runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version(), load)
}
