package resourcetest

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Host calls resource types of package resourcetype as the agent does. Its methods fail the test on any error.
type Host []resource.Type

// Get returns the resource type with a name.
func (h Host) Get(name string) resource.Type {
	return h[slices.IndexFunc(h, func(c resource.Type) bool { return c.Name() == name })]
}

// Installed is an applied resource.
type Installed struct {
	col     resource.Type
	id      string
	want    json.RawMessage
	release resource.Release
}

func (h Host) describe(t *testing.T, kind, name, want string) Installed {
	t.Helper()
	definition, _ := resourcetype.Get(kind)
	attributes := definition.New()
	if err := resourcetype.Unmarshal([]byte(want), attributes); err != nil {
		t.Fatal(err)
	}

	id := attributes.ID(name)
	return Installed{h.Get(kind), id, []byte(want), resource.Release{Copies: copies{}, Change: onlyRelease{kind, id}}}
}

// Install records and applies a resource.
func (h Host) Install(t *testing.T, kind, name, want string) Installed {
	t.Helper()
	r := h.describe(t, kind, name, want)
	var err error
	r.release.Original, err = r.col.(resource.Restorer).Record(t.Context(), r.id, r.want, r.release.Copies)
	if err != nil {
		t.Fatalf("Record(%s): %v", want, err)
	}

	attributes, _ := resourcetype.ParseObject(r.want)        // describe has decoded them
	r.release.Stated = slices.Collect(maps.Keys(attributes)) // (words:allow)
	r.apply(t)
	return r
}

// Try applies a resource named x, and returns the error.
func (h Host) Try(t *testing.T, kind, want string) error {
	t.Helper()
	r := h.describe(t, kind, "x", want)
	_, err := r.col.Apply(t.Context(), r.id, r.want)
	return err
}

// Check returns the difference of the resource.
func (r Installed) Check(t *testing.T) resource.Diff {
	t.Helper()
	d, err := r.col.Check(t.Context(), r.id, r.want)
	if err != nil {
		t.Fatalf("Check(%s): %v", r.want, err)
	}

	return d
}

// Refuse tests that applying a resource named x fails with a message.
func (h Host) Refuse(t *testing.T, kind, want, text string) {
	t.Helper()
	if err := h.Try(t, kind, want); err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("Apply(%s) = %v, want an error with %q", want, err, text)
	}
}

func (r Installed) apply(t *testing.T) resource.Diff {
	t.Helper()
	changed, err := r.col.Apply(t.Context(), r.id, r.want)
	if err != nil {
		t.Fatalf("Apply(%s): %v", r.want, err)
	}

	if d, err := r.col.Check(t.Context(), r.id, r.want); err != nil || !d.Empty() {
		t.Fatalf("Check(%s) after Apply = %v, %v, want nothing", r.want, d, err)
	}

	return changed
}

// Repair applies the resource again, and tests that exactly these attributes differed. They must be sorted.
func (r Installed) Repair(t *testing.T, attributes ...string) {
	t.Helper()
	if d := r.apply(t); !slices.Equal(slices.Sorted(maps.Keys(d.Observed)), attributes) {
		t.Errorf("the drift of %s is %v, want one of %q", r.id, d, attributes)
	}
}

// Release restores what Install found, and tests that nothing remains to be done.
func (r Installed) Release(t *testing.T) {
	t.Helper()
	restorer := r.col.(resource.Restorer)
	plan, err := restorer.Restore(t.Context(), r.id, r.release)
	if err != nil {
		t.Fatalf("release %s: %v", r.id, err)
	}

	if plan.Do != nil {
		if err := plan.Do(t.Context()); err != nil {
			t.Fatalf("release %s: %v", r.id, err)
		}
	}

	if plan, err := restorer.Restore(t.Context(), r.id, r.release); err != nil || plan.Do != nil {
		t.Errorf("the second release of %s = %v, %v, want nothing to do", r.id, plan.Effect, err)
	}
}

// Undo is like Release, for a risky change.
func (r Installed) Undo(t *testing.T) {
	t.Helper()
	r.release.Undo = true
	r.Release(t)
}

// Purge is like Release, and also removes what Install found.
func (r Installed) Purge(t *testing.T) {
	t.Helper()
	r.release.Purge = true
	r.Release(t)
}

// Drop is like Release, for a resource that an edit has dropped.
func (r Installed) Drop(t *testing.T) {
	t.Helper()
	r.release.Dropped = true
	r.Release(t)
}

// CheckCorrection returns why a correction of the resource would wait.
func (r Installed) CheckCorrection(t *testing.T) error {
	return r.col.(resource.Corrector).CheckCorrection(t.Context(), r.id, nil, r.release.Original, r.release.Copies)
}
