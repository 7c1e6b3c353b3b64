package resourcetest

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
)

// slowSample is how many system calls of each verb fail in a slow case.
const slowSample = 3

// stage is one state in the cycle through which the fault test takes a resource.
type stage struct {
	want   string
	calls  []call // of the Apply that leads to it
	result string // the stable snapshot after an Apply without a failure
}

// faults makes each system call of Check and Apply fail once. It begins and ends with the resource as in Want.
func (s suite) faults(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: runs strace hundreds of times")
	}
	var cycle []stage
	for _, want := range []string{s.c.Other, s.c.Absent, s.c.Want} {
		if want != "" {
			cycle = append(cycle, stage{want: want})
			s.mustApply(t, want) // the first round may leave what later ones find, such as a parent directory
		}
	}
	rounds, failed := 0, 0
	for i := range cycle {
		st := &cycle[i]
		var err error
		st.calls = s.sample(listCalls(t, func() { _, err = s.col.Apply(t.Context(), s.c.ID, json.RawMessage(st.want)) }))
		if err != nil {
			t.Fatalf("Apply(%s): %v", st.want, err)
		}
		st.result, rounds = s.c.Stable(t), max(rounds, len(st.calls))
		failed += s.checkFaults(t, s.c.Want)
		if st.want == s.c.Want && s.c.Absent != "" {
			failed += s.checkFaults(t, s.c.Absent)
		}
	}
	for n := range rounds {
		for _, st := range cycle {
			if n >= len(st.calls) {
				s.mustApply(t, st.want)
			} else if s.applyFault(t, st, st.calls[n]) {
				failed++
			}
		}
	}
	if failed == 0 {
		t.Error("no system call was made to fail")
	}
	t.Logf("%d system calls were made to fail", failed)
}

// sample returns the calls that are to fail. Those of a slow case are the last ones that start a program, connect or rename.
func (s suite) sample(calls []call) []call {
	if !s.c.Slow || os.Getenv("MUSTER_ALL_FAULTS") != "" {
		return calls
	}
	calls = slices.DeleteFunc(calls, func(c call) bool {
		return !slices.Contains([]string{"clone", "clone3", "connect", "renameat", "renameat2"}, c.name)
	})
	return calls[max(0, len(calls)-slowSample):]
}

// checkFaults tests that a Check with a failure returns an error or the right answer. It returns the number of failures.
func (s suite) checkFaults(t *testing.T, want string) (failed int) {
	t.Helper()
	var d resource.Diff
	var err error
	check := func() { d, err = s.col.Check(t.Context(), s.c.ID, json.RawMessage(want)) }
	calls := s.sample(listCalls(t, check))
	if err != nil {
		t.Fatalf("Check(%s): %v", want, err)
	}
	right := slices.Sorted(maps.Keys(d.Expected))
	for _, c := range calls {
		fault := failDuring(t, c, check)
		if fault != "" {
			failed++
		}
		if got := slices.Sorted(maps.Keys(d.Expected)); err == nil && !slices.Equal(got, right) {
			t.Errorf("Check(%s) found %q instead of %q, and hid the failure of\n%s", want, got, right, fault)
		}
	}
	return failed
}

// applyFault tests that an Apply with a failure claims no false success, and that the next one completes it. It reports whether the
// call was made.
func (s suite) applyFault(t *testing.T, st stage, c call) bool {
	t.Helper()
	var err error
	fault := failDuring(t, c, func() { _, err = s.col.Apply(t.Context(), s.c.ID, json.RawMessage(st.want)) })
	what := "succeeded"
	if err != nil {
		what = "was repeated"
		if _, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(st.want)); err != nil {
			t.Fatalf("Apply(%s) cannot be repeated after\n%s\n%v", st.want, fault, err)
		}
	}
	if d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(st.want)); err != nil || !d.Empty() {
		t.Fatalf("Apply(%s) %s after\n%s\nbut Check = %v, %v", st.want, what, fault, d, err)
	}
	if got := s.c.Stable(t); got != st.result {
		t.Fatalf("Apply(%s) %s after\n%s\nbut left:\n%s\ninstead of:\n%s", st.want, what, fault, got, st.result)
	}
	return fault != ""
}

func (s suite) mustApply(t *testing.T, want string) {
	t.Helper()
	if _, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(want)); err != nil {
		t.Fatalf("Apply(%s): %v", want, err)
	}
}
