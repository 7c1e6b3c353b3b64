package freemarker

import (
	"slices"
	"testing"
)

// TestArena: what was handed out stays as it is, however much comes after it, and an append to one list leaves the next
// alone.
func TestArena(t *testing.T) {
	var values arena[int]
	var lists arena[int]
	var got []*int
	var all, want [][]int
	for n := range 300 {
		v := values.next()
		*v = n
		got = append(got, v)
		list := lists.open()
		same := []int(nil)
		for i := range n % 11 * (n % 7) {
			list = append(list, n+i)
			same = append(same, n+i)
		}

		all = append(all, lists.close(list))
		want = append(want, same)
	}

	for n := range got {
		_ = append(all[n], -1)
	}

	for n := range got {
		if *got[n] != n || !slices.Equal(all[n], want[n]) {
			t.Fatalf("%d: %d and %v", n, *got[n], all[n])
		}
	}
}
