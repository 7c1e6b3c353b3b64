package inventory_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/inventory"
)

// Reading the path for each element would take hours.
func TestLongPathInALongListIsCheap(t *testing.T) {
	path := strings.Repeat("a", 1<<24)
	list := append(slices.Repeat([]any{map[string]any{"a": 1}, []any{}}, 50_000), map[string]any{path: "found"})
	if got := inventory.Scalars(list, path); !slices.Equal(got, []string{"found"}) {
		t.Errorf("got %q", got)
	}
}
