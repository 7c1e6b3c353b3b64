package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/report"
)

// TestMain lets the test program also run as a child process.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		os.Exit(childMain(os.Args[2:]))
	}

	os.Exit(m.Run())
}

func TestChooseSections(t *testing.T) {
	o := options{store: storeWAL}
	usual := slices.DeleteFunc(sections(), func(s section) bool { return s.onRequest })
	if err := o.choose(""); err != nil || len(o.sections) != len(usual) || len(usual) == len(sections()) {
		t.Errorf("all: %d sections, %v", len(o.sections), err)
	}

	if err := o.choose("agent,commits"); err != nil || len(o.sections) != 2 || o.sections[0].name != "agent" {
		t.Errorf("two: %d sections, %v", len(o.sections), err)
	}

	if err := o.choose("nothing"); err == nil || !strings.Contains(err.Error(), "commits") {
		t.Errorf("unknown section: %v", err)
	}

	o.store = "paper"
	if err := o.choose(""); err == nil || !strings.Contains(err.Error(), storeWAL) {
		t.Errorf("unknown store: %v", err)
	}
}

func TestOptionsThatWouldMisleadAreRefused(t *testing.T) {
	for _, test := range []struct{ only, aged, variable, want string }{
		{only: "restart", aged: "dir"},
		{only: "large", aged: "dir", want: "ONLY=restart"},
		{only: "rest", variable: "GOGC", want: "GOGC"},
		{only: "rest", variable: "GOMEMLIMIT", want: "GOMEMLIMIT"},
	} {
		o := options{store: storeWAL, aged: test.aged}
		if err := o.choose(test.only); err != nil {
			t.Fatal(err)
		}

		environment := map[string]string{test.variable: "300"}
		err := o.check(func(name string) string { return environment[name] })
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%+v: the error is %v", test, err)
		}
	}
}

func TestMissingRowDoesNotHold(t *testing.T) {
	broken := errors.New("broken")
	s := section{
		name:     "s",
		baseline: "peer",
		rows:     []expectedRow{{"a", report.AtLeast(1)}, {"b", report.AtLeast(1)}},
		run: func(_ context.Context, r *run) error {
			r.add(report.Compare("b", []float64{2}, []float64{1}, report.AtLeast(1)))
			return broken
		},
	}

	dir := t.TempDir()
	if err := benchmark(t.Context(), options{sections: []section{s}, out: dir}); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}

	saved, err := report.Load(dir, "s")
	if err != nil || len(saved.Rows) != 2 || saved.Rows[0].Holds || !saved.Rows[1].Holds {
		t.Errorf("got %+v, %v", saved, err)
	}
}
