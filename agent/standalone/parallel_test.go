package standalone

import (
	"slices"
	"testing"
)

func TestEverythingBeforeTheFirstFailureIsTried(t *testing.T) {
	const n = 300
	for want := range n + 1 {
		tried := make([]bool, n)
		got := firstFailure(n, func(i int) bool {
			tried[i] = true
			return i < want
		})

		if got != want || slices.Contains(tried[:want], false) {
			t.Fatalf("got %d, want %d; the first that was not tried is %d", got, want, slices.Index(tried, false))
		}
	}
}
