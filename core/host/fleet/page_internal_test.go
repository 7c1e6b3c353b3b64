package fleet

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func numberedItems(count int) (all []placed[int]) {
	for i := range count {
		all = append(all, placed[int]{strconv.Itoa(i % 7), strconv.Itoa(i), i})
	}

	return all
}

func TestItemsThatKeepTheirPlaceAreReturnedOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		all := numberedItems(200)
		seen := map[int]int{}
		moved := map[int]bool{}
		req := PageRequest{Sort: []string{"", "-"}[seed%2], Limit: 1 + r.IntN(40)}
		for more := true; more; more = req.After != "" {
			items, next := page(slices.Clone(all), req)
			req.After = next
			for _, i := range items {
				seen[i]++
			}

			i := r.IntN(len(all))
			all[i].value = strconv.Itoa(r.IntN(7))
			moved[i] = true
		}

		for i := range all {
			if !moved[i] && seen[i] != 1 {
				t.Fatalf("seed %d: item %d was returned %d times", seed, i, seen[i])
			}
		}
	}
}

// A client repairs each host of a page, so that they leave the list.
func TestPagingContinuesAfterItemsLeaveTheList(t *testing.T) {
	t.Parallel()
	all := numberedItems(500)
	first, next := page(slices.Clone(all), PageRequest{Limit: 200})
	all = slices.DeleteFunc(all, func(p placed[int]) bool { return slices.Contains(first, p.item) })
	if rest, _ := page(all, PageRequest{Limit: 500, After: next}); len(rest) != 300 {
		t.Errorf("%d items follow", len(rest))
	}
}

func FuzzPagePosition(f *testing.F) {
	_, next := page(numberedItems(20), PageRequest{Limit: 3})
	f.Add(next)
	f.Fuzz(func(t *testing.T, position string) {
		if items, _ := page(numberedItems(20), PageRequest{Limit: 3, After: position}); len(items) > 3 {
			t.Errorf("%d items", len(items))
		}
	})
}
