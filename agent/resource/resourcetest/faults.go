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
	calls  []call // of the Apply that leads to it, as far as they have not failed yet
	result string // the stable snapshot after an Apply without a failure
}

// faults makes each system call of Check and Apply fail once. It first cycles the resource through the states Other,
// Absent and Want to list the calls of each transition. Then it repeats the cycle, failing the next call of each
// transition, until no calls are left. It begins and ends with the resource in the state Want.
func (s suite) faults(t *testing.T) {
	var cycle []stage

	// Other, Absent and Want are the JSON attributes of the test case. An empty one is skipped.
	for _, want := range []string{s.c.Other, s.c.Absent, s.c.Want} {
		if want != "" {
			cycle = append(cycle, stage{want: want})
			s.mustApply(t, want) // the first round may leave what later ones find, such as a parent directory
		}
	}

	failed := 0
	for i := range cycle {
		st := &cycle[i]
		var err error
		st.calls = s.sample(listCalls(t, func() { _, err = s.col.Apply(t.Context(), s.c.ID, json.RawMessage(st.want)) }))
		if err != nil {
			t.Fatalf("Apply(%s): %v", st.want, err)
		}

		// Remember the correct outcome, and test Check under failures in this state too.
		st.result = s.c.Stable(t)
		failed += s.checkFaults(t, s.c.Want)
		if st.want == s.c.Want && s.c.Absent != "" {
			failed += s.checkFaults(t, s.c.Absent)
		}
	}

	for slices.ContainsFunc(cycle, func(st stage) bool { return len(st.calls) > 0 }) {
		for i := range cycle {
			failed += s.applyFaults(t, &cycle[i])
		}
	}

	if failed == 0 {
		t.Error("no system call was made to fail")
	}

	t.Logf("%d system calls were made to fail", failed)
}

// sample returns the calls to fail. Normally these are all calls. For a slow case they are only the last few that have
// an effect. With MUSTER_LONG, a slow case skips only repeated calls without an effect, such as opening the root
// directory again.
func (s suite) sample(calls []call) []call {
	hasEffect := func(c call) bool {
		return slices.Contains([]string{"clone", "clone3", "connect", "renameat", "renameat2", "fsync"}, c.name)
	}
	switch {
	case !s.c.Slow:
		return calls
	case os.Getenv("MUSTER_LONG") != "":
		return slices.DeleteFunc(calls, func(c call) bool { return c.repeated && !hasEffect(c) })
	}

	calls = slices.DeleteFunc(calls, func(c call) bool { return !hasEffect(c) })
	return calls[max(0, len(calls)-slowSample):]
}

// checkFaults fails each system call of Check in turn, and tests that Check then returns either an error or the correct
// difference. It returns the number of injected failures.
func (s suite) checkFaults(t *testing.T, want string) (failed int) {
	t.Helper()
	var d resource.Diff
	var err error
	check := func() { d, err = s.col.Check(t.Context(), s.c.ID, json.RawMessage(want)) }
	calls := s.sample(listCalls(t, check))
	if err != nil {
		t.Fatalf("Check(%s): %v", want, err)
	}

	correct := slices.Sorted(maps.Keys(d.Expected))
	for _, c := range calls {
		fault := failDuring(t, c, check)
		if fault != "" {
			failed++
		}

		if got := slices.Sorted(maps.Keys(d.Expected)); err == nil && !slices.Equal(got, correct) {
			t.Errorf("Check(%s) found %q instead of %q, and hid the failure of\n%s", want, got, correct, fault)
		}
	}

	return failed
}

// applyFaults applies a stage while the next of its system calls fails. Apply must either reach the stage's state
// anyway, or return an error and reach it when repeated. A slow case goes on to the following calls for as long as the
// failures change nothing, which saves a cycle for each. It returns the number of injected failures.
//
// A stage is one desired state in the cycle of the fault test, with the system calls of Apply that have yet to fail.
func (s suite) applyFaults(t *testing.T, st *stage) (failed int) {
	t.Helper()

	// No call is left to fail, but the cycle must still pass through this state.
	if len(st.calls) == 0 {
		s.mustApply(t, st.want)
		return 0
	}

	var err error
	var fault string
	for before := s.c.Stable(t); len(st.calls) > 0; {
		fault = failDuring(t, st.calls[0], func() { _, err = s.col.Apply(t.Context(), s.c.ID, json.RawMessage(st.want)) })
		st.calls = st.calls[1:]

		// fault is empty if Apply did not make the call this time.
		if fault != "" {
			failed++
		}

		if !s.c.Slow || err == nil || s.c.Stable(t) != before {
			break
		}
	}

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

	return failed
}

func (s suite) mustApply(t *testing.T, want string) {
	t.Helper()
	if _, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(want)); err != nil {
		t.Fatalf("Apply(%s): %v", want, err)
	}
}
