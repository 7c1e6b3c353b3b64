package report

import (
	"testing"
	"time"
)

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		in   []float64
		want float64
	}{{nil, 0}, {[]float64{7}, 7}, {[]float64{9, 1, 5}, 5}, {[]float64{4, 1, 100, 2}, 3}} {
		if got := Median(c.in); got != c.want {
			t.Errorf("median of %v is %v, want %v", c.in, got, c.want)
		}
	}

	in := []float64{3, 1, 2}
	Median(in)
	if in[0] != 3 {
		t.Error("the caller's samples were sorted")
	}
}

func TestQuantile(t *testing.T) {
	var s []time.Duration
	for i := 20; i >= 1; i-- {
		s = append(s, time.Duration(i)*time.Millisecond)
	}

	for q, want := range map[float64]float64{0: 1, 0.5: 10, 0.95: 19, 1: 20} {
		if got := Quantile(s, q); got != want {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}

	if got := Quantile(nil, 0.5); got != 0 {
		t.Errorf("of nothing: %v", got)
	}
}

func TestTargets(t *testing.T) {
	ours := []float64{5, 8, 100}
	base := []float64{10, 10, 1}
	for _, c := range []struct {
		target Target
		want   bool
	}{{AtLeast(0.7), true}, {AtLeast(0.8), true}, {AtLeast(0.9), false},
		{AtMost(0.7), false}, {AtMost(0.8), true}, {NoTarget(), true}} {
		r := Compare("x", ours, base, c.target)
		if r.Value != 8 || r.Baseline != 10 || r.Ratio != 0.8 || r.Holds != c.want {
			t.Errorf("target %s: %+v", c.target, r)
		}
	}

	if r := Against("size", 16, AtMost(15)); r.Holds || r.Value != 16 || r.Ratio != 0 {
		t.Errorf("%+v", r)
	}
}

func TestMissingSideDoesNotHold(t *testing.T) {
	for _, r := range []Row{
		Compare("x", nil, []float64{1}, NoTarget()),
		Compare("x", []float64{1}, nil, NoTarget()),
	} {
		if r.Holds || r.Note == "" {
			t.Errorf("%+v", r)
		}
	}
}

func TestSpeedupInvertsTheRatio(t *testing.T) {
	if r := Speedup("x", []float64{2}, []float64{10}, AtLeast(4)); r.Ratio != 5 || !r.Holds {
		t.Errorf("%+v", r)
	}
}
