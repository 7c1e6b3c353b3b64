package resourcetest

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
)

// restore tests a release, which returns a resource to its original state when no application declares it any more. It
// applies the JSON attributes found as that original state, records the resource, applies the test case's Want,
// releases the resource, and checks that it is back in the state found. Planning the release must change nothing. It
// ends with the resource in the state Want.
func (s suite) restore(t *testing.T, found string) {
	restorer, ok := s.col.(resource.Restorer)
	if !ok {
		t.Fatal("the collection is not a Restorer")
	}

	s.mustApply(t, found)
	release := resource.Release{
		Copies:  copies{},
		Change:  onlyRelease{s.col.Name(), s.c.ID},
		Applied: json.RawMessage(s.c.Want),
	}
	original, err := restorer.Record(t.Context(), s.c.ID, json.RawMessage(s.c.Want), release.Copies)
	if err != nil {
		t.Fatalf("Record: %v", err)
	}

	var declared map[string]any
	if err := json.Unmarshal([]byte(s.c.Want), &declared); err != nil {
		t.Fatal(err)
	}

	release.History = resource.History{
		Original: original,
		Added:    !original.Exists,
		Stated:   slices.Sorted(maps.Keys(declared)),
	}

	s.mustApply(t, s.c.Want)

	// Release twice, because the agent repeats an interrupted release. For a service, the first one is its stop phase.
	for _, release.Stop = range []bool{s.col.Name() == "services", false} {
		before := s.c.Snapshot(t)
		plan, err := restorer.Restore(t.Context(), s.c.ID, release)
		if err != nil {
			t.Fatalf("Restore: %v", err)
		}

		if after := s.c.Snapshot(t); after != before {
			t.Errorf("planning changed something:\n%s\nbefore:\n%s", after, before)
		}

		if plan.Do != nil {
			if err := plan.Do(t.Context()); err != nil {
				t.Fatalf("the plan %q: %v", plan.Detail, err)
			}
		}
	}

	if d, err := s.col.Check(t.Context(), s.c.ID, json.RawMessage(found)); err != nil || !d.Empty() {
		t.Errorf("Check(%s) after the release = %v, %v, want nothing", found, d, err)
	}

	s.mustApply(t, s.c.Want)
}

// copies implements resource.Copies in memory.
type copies map[string][]byte

func (c copies) Keep(content io.Reader) (string, error) {
	data, err := io.ReadAll(content)
	digest := fmt.Sprintf("%x", sha256.Sum256(data))
	c[digest] = data
	return digest, err
}

func (c copies) Copy(digest string) ([]byte, error) {
	if data, ok := c[digest]; ok {
		return data, nil
	}

	return nil, fs.ErrNotExist
}

// onlyRelease is a resource.Change that releases one resource and does nothing else.
type onlyRelease struct{ resourceType, id string }

func (onlyRelease) Effect(context.Context, string, string) resource.Effect  { return resource.Stays }
func (onlyRelease) Removed(context.Context, string) []string                { return nil }
func (onlyRelease) Wanted(string, string, string) string                    { return "" }
func (onlyRelease) DeclaresMemberships(string, string) bool                 { return false }
func (onlyRelease) Once(_ string, compute func() (any, error)) (any, error) { return compute() }
func (r onlyRelease) Recorded(resourceType string) []string                 { return r.Unwanted(resourceType) }

func (r onlyRelease) Unwanted(resourceType string) []string {
	if resourceType != r.resourceType {
		return nil
	}

	return []string{r.id}
}
