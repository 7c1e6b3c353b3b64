package fleet

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func numberedItems(count int) (all []placed[int]) {
	for i := range count {
		all = append(all, placed[int]{strconv.Itoa(i % 7), strconv.Itoa(i), strconv.Itoa(i), i})
	}

	return all
}

func TestItemsThatMoveBetweenPagesAreReturnedOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		all := numberedItems(200)
		seen := map[int]int{}
		req := PageRequest{Sort: []string{"", "-"}[seed%2], Limit: 1 + r.IntN(40)}
		for more := true; more; more = req.After != "" {
			items, next, exact := page(slices.Clone(all), req)
			req.After = next
			if !exact {
				break
			}

			for _, i := range items {
				seen[i]++
			}

			p := &all[r.IntN(len(all))]
			p.value = strconv.Itoa(r.IntN(7))
			p.name += " renamed"
		}

		for i := range all {
			if seen[i] != 1 {
				t.Fatalf("seed %d: item %d was returned %d times", seed, i, seen[i])
			}
		}
	}
}

// A client repairs each host of a page, so that they leave the list.
func TestPagingContinuesAfterTooManyChanges(t *testing.T) {
	t.Parallel()
	all := numberedItems(500)
	first, next, _ := page(slices.Clone(all), PageRequest{Limit: 200})
	all = slices.DeleteFunc(all, func(p placed[int]) bool { return slices.Contains(first, p.item) })
	if rest, _, exact := page(all, PageRequest{Limit: 500, After: next}); len(rest) != 300 || exact {
		t.Errorf("%d items follow, exact: %v", len(rest), exact)
	}
}

func FuzzPagePosition(f *testing.F) {
	_, next, _ := page(numberedItems(20), PageRequest{Limit: 3})
	f.Add(next)
	f.Fuzz(func(t *testing.T, position string) {
		if items, _, _ := page(numberedItems(20), PageRequest{Limit: 3, After: position}); len(items) > 3 {
			t.Errorf("%d items", len(items))
		}
	})
}
