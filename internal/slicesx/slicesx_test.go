package slicesx

import (
	"slices"
	"strconv"
	"testing"
)

func isEven(n int) bool { return n%2 == 0 }

func TestResultsKeepTheOrderOfTheElements(t *testing.T) {
	numbers := []int{3, 4, 1, 2}
	if got := Map(numbers, strconv.Itoa); !slices.Equal(got, []string{"3", "4", "1", "2"}) {
		t.Errorf("Map returned %q", got)
	}

	if got := Filter(numbers, isEven); !slices.Equal(got, []int{4, 2}) {
		t.Errorf("Filter returned %v", got)
	}

	if got, ok := Find(numbers, isEven); got != 4 || !ok {
		t.Errorf("Find returned %d, %t", got, ok)
	}

	if !slices.Equal(numbers, []int{3, 4, 1, 2}) {
		t.Errorf("the argument has changed to %v", numbers)
	}
}

// JSON shows the difference between a nil and an empty slice, so callers depend on it.
func TestEmptyResultsAreNil(t *testing.T) {
	if got := Map([]int{}, strconv.Itoa); got != nil {
		t.Errorf("Map returned %#v", got)
	}

	if got := Filter([]int{1}, isEven); got != nil {
		t.Errorf("Filter returned %#v", got)
	}

	if got, ok := Find([]int{1}, isEven); got != 0 || ok {
		t.Errorf("Find returned %d, %t", got, ok)
	}
}
