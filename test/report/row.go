package report

import (
	"slices"
	"time"
)

// Target holds the bounds that a result should meet. A nil bound doesn't apply, so every value meets the zero Target.
type Target struct {
	Min *float64 `json:"min,omitempty"`
	Max *float64 `json:"max,omitempty"`
}

// AtLeast returns a lower bound.
func AtLeast(v float64) Target { return Target{Min: &v} }

// AtMost returns an upper bound.
func AtMost(v float64) Target { return Target{Max: &v} }

// NoTarget returns a target that every value meets.
func NoTarget() Target { return Target{} }

func (t Target) isMetBy(v float64) bool {
	return (t.Min == nil || v >= *t.Min) && (t.Max == nil || v <= *t.Max)
}

// String returns the target in words, such as "at most 6", or "" if there is none.
func (t Target) String() string {
	switch {
	case t.Min != nil:
		return "at least " + formatNumber(*t.Min)
	case t.Max != nil:
		return "at most " + formatNumber(*t.Max)
	default:
		return ""
	}
}

// Row is one result. Its name ends with the unit. If it has a baseline, Target applies to Ratio. Otherwise Baseline and
// Ratio are 0, and Target applies to Value.
type Row struct {
	Name     string  `json:"name"`
	Value    float64 `json:"value"`
	Baseline float64 `json:"baseline,omitempty"`
	Ratio    float64 `json:"ratio,omitempty"`
	Target   Target  `json:"target"`
	Holds    bool    `json:"holds"`
	Note     string  `json:"note,omitempty"`
	// Values replaces Value in a report with Columns.
	Values []float64 `json:"values,omitempty"`
}

// Compare returns the row whose ratio is the median of the samples divided by the median of the baseline. It does not
// hold if a side has no samples.
func Compare(name string, samples, baseline []float64, target Target) Row {
	r := Row{Name: name, Target: target, Value: Median(samples), Baseline: Median(baseline)}
	if len(samples) == 0 || len(baseline) == 0 || r.Baseline <= 0 {
		r.Note = "one side has no samples"
		return r
	}

	r.Ratio = r.Value / r.Baseline
	r.Holds = target.isMetBy(r.Ratio)
	return r
}

// Speedup is like Compare for durations, but its ratio says how many times faster than the baseline the samples are.
func Speedup(name string, samples, baseline []float64, target Target) Row {
	r := Compare(name, samples, baseline, target)
	if r.Ratio > 0 {
		r.Ratio = 1 / r.Ratio
		r.Holds = target.isMetBy(r.Ratio)
	}

	return r
}

// Against returns a row whose target applies to the value itself.
func Against(name string, value float64, target Target) Row {
	return Row{Name: name, Value: value, Target: target, Holds: target.isMetBy(value)}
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
