// Package resourcetest provides the tests that every resource type must pass, and helpers for a type's own tests.
package resourcetest

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
)

// Case describes a resource that can be created, changed and removed.
type Case struct {
	// ID does not exist when the suite starts, unless Exists is set.
	ID string
	// Want creates the resource, Other changes something that Check compares, Absent removes it. "" skips a
	// part.
	Want, Other, Absent string
	// Exists says that the resource exists beforehand, in a state other than Want.
	Exists bool
	// Invalid maps wants that must be refused to a part of the error.
	Invalid map[string]string
	// BadIDs maps ids that must be refused to a part of the error.
	BadIDs map[string]string
	// Snapshot returns everything that Check must not change, in any form.
	Snapshot func(t *testing.T) string
	// Stable is like Snapshot, without what differs each time that a state is reached, such as times and process ids. If
	// it is nil, Snapshot is used.
	Stable func(t *testing.T) string
	// KeepsChanges says that a resource which existed before is not changed back when it is released, like the version of
	// a package.
	KeepsChanges bool
	// Disturb makes the resource differ from Want as a person would, for the test of Watch. If it is nil, Other or Absent
	// is applied.
	Disturb func(t *testing.T)
	// Slow says that a call takes more than about 50 ms. Only a sample of its system calls then fails, unless
	// MUSTER_LONG is set.
	Slow bool
}

// Run tests that a resource type fulfills the contracts of resource.Type, Watcher and Restorer. System calls are made
// to fail with strace, on the goroutine that calls the resource type.
func Run(t *testing.T, col resource.Type, c Case) { newSuite(col, c).run(t, true) }

// RunWithoutFaults runs the parts of Run that need no strace.
func RunWithoutFaults(t *testing.T, col resource.Type, c Case) { newSuite(col, c).run(t, false) }

// RunFaults runs the part of Run that needs strace.
func RunFaults(t *testing.T, col resource.Type, c Case) {
	s := newSuite(col, c)
	s.mustApply(t, c.Want)
	s.faults(t)
}

// Runner is Run or one of its parts.
type Runner func(*testing.T, resource.Type, Case)

func newSuite(col resource.Type, c Case) suite {
	if c.Stable == nil {
		c.Stable = c.Snapshot
	}

	return suite{col: col, c: c}
}

func (s suite) run(t *testing.T, withFaults bool) {
	c := s.c
	t.Run("unknown attribute is refused", s.unknown)
	t.Run("invalid wants are refused and change nothing", s.invalid)
	t.Run("check changes nothing", s.check)
	t.Run("apply then check is empty", func(t *testing.T) { s.apply(t, c.Want, !c.Exists) })
	if c.Other != "" {
		t.Run("drift is detected and repaired", s.drift)
	}

	t.Run("a change causes an event", s.watch)
	if withFaults {
		t.Run("each system call fails once", s.faults)
	}

	if c.Other != "" && !c.KeepsChanges {
		t.Run("what was changed is restored", func(t *testing.T) { s.restore(t, c.Other) })
	}

	if c.Absent != "" {
		t.Run("what was added is removed", func(t *testing.T) { s.restore(t, c.Absent) })
		t.Run("absent", s.absent)
	}
}

type suite struct {
	col resource.Type
	c   Case
}

func (s suite) unknown(t *testing.T) {
	for _, want := range []string{`{"nosuchthing":1}`, `{"ensure":"present","Ensure":"absent"}`} {
		before := s.c.Snapshot(t)
		_, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(want))
		if err == nil || !strings.Contains(err.Error(), "unknown attribute") {
			t.Errorf("Check(%s) = %v, want an error that names the unknown attribute", want, err)
		}

		_, err = s.col.Apply(t.Context(), s.c.ID, json.RawMessage(want))
		if err == nil || !strings.Contains(err.Error(), "unknown attribute") {
			t.Errorf("Apply(%s) = %v, want an error that names the unknown attribute", want, err)
		}

		if after := s.c.Snapshot(t); after != before {
			t.Errorf("Apply(%s) changed something:\n%s\nbefore:\n%s", want, after, before)
		}
	}
}

// invalid tests that Check and Apply reject invalid attributes, malformed JSON and invalid ids without changing
// anything.
func (s suite) invalid(t *testing.T) {
	refused := func(id, want, text string) {
		t.Helper()
		before := s.c.Snapshot(t)
		if _, err := s.col.Check(t.Context(), id, json.RawMessage(want)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Check(%q, %s) = %v, want an error with %q", id, want, err, text)
		}

		if _, err := s.col.Apply(t.Context(), id, json.RawMessage(want)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Apply(%q, %s) = %v, want an error with %q", id, want, err, text)
		}

		if after := s.c.Snapshot(t); after != before {
			t.Errorf("Apply(%q, %s) changed something:\n%s\nbefore:\n%s", id, want, after, before)
		}
	}

	for want, text := range s.c.Invalid {
		refused(s.c.ID, want, text)
	}

	// These are invalid for every resource type, with any error text.
	for _, want := range []string{`[]`, `null`, `"x"`, `{`, `{"ensure":"perhaps"}`, `{"ensure":1}`} {
		refused(s.c.ID, want, "")
	}

	for id, text := range s.c.BadIDs {
		refused(id, s.c.Want, text)
	}
}

func (s suite) check(t *testing.T) {
	before := s.c.Snapshot(t)
	d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(s.c.Want))
	if err != nil || d.Empty() {
		t.Fatalf("Check before Apply = %v, %v, want a difference", d, err)
	}

	sameKeys(t, d)
	if _, err := s.col.Read(t.Context(), s.c.ID); err != nil {
		t.Errorf("Read: %v", err)
	}

	if after := s.c.Snapshot(t); after != before {
		t.Errorf("Check or Read changed something:\n%s\nbefore:\n%s", after, before)
	}
}

func sameKeys(t *testing.T, d resource.Diff) {
	t.Helper()
	if len(d.Expected) != len(d.Observed) {
		t.Errorf("Expected %v and Observed %v have different keys", d.Expected, d.Observed)
	}

	for key := range d.Expected {
		if _, ok := d.Observed[key]; !ok {
			t.Errorf("Observed lacks %q", key)
		}
	}

	if _, err := json.Marshal(d); err != nil {
		t.Errorf("the Diff is not JSON: %v", err)
	}
}

// apply tests that Apply changes exactly what Check predicted, that nothing differs afterwards, and that a second Apply
// does nothing. With create, it also tests that Read finds the resource.
func (s suite) apply(t *testing.T, want string, create bool) {
	planned, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(want))
	if err != nil {
		t.Fatalf("Check: %v", err)
	}

	done, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(want))
	if err != nil {
		t.Fatalf("Apply: %v", err)
	}

	// Compare the JSON forms, which are what the agent reports.
	plannedJSON, _ := json.Marshal(planned)
	doneJSON, _ := json.Marshal(done)
	if string(plannedJSON) != string(doneJSON) {
		t.Errorf("Apply changed %s, but Check returned %s", doneJSON, plannedJSON)
	}

	if d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(want)); err != nil || !d.Empty() {
		t.Errorf("Check after Apply = %v, %v, want nothing", d, err)
	}

	before := s.c.Snapshot(t)
	if d, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(want)); err != nil || !d.Empty() {
		t.Errorf("second Apply = %v, %v, want nothing", d, err)
	}

	if after := s.c.Snapshot(t); after != before {
		t.Errorf("second Apply changed something:\n%s\nbefore:\n%s", after, before)
	}

	if state, err := s.col.Read(t.Context(), s.c.ID); create && (err != nil || state["present"] == false) {
		t.Errorf("Read after Apply = %v, %v", state, err)
	}
}

func (s suite) drift(t *testing.T) {
	d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(s.c.Other))
	if err != nil || d.Empty() {
		t.Fatalf("Check of another want = %v, %v, want a difference", d, err)
	}

	sameKeys(t, d)
	s.apply(t, s.c.Other, false)
	s.apply(t, s.c.Want, false)
}

func (s suite) absent(t *testing.T) {
	for range 2 {
		if _, err := s.col.Apply(t.Context(), s.c.ID, json.RawMessage(s.c.Absent)); err != nil {
			t.Fatalf("Apply(%s): %v", s.c.Absent, err)
		}

		if d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(s.c.Absent)); err != nil || !d.Empty() {
			t.Errorf("Check(%s) = %v, %v, want nothing", s.c.Absent, d, err)
		}
	}

	if state, err := s.col.Read(t.Context(), s.c.ID); err != nil ||
		(state["present"] != false && state["installed"] != false) {
		t.Errorf("Read of an absent resource = %v, %v", state, err)
	}
}
