package fleet_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/muster-hq/muster/core/host/fleet"
)

func numberedItems(count int) (all []fleet.Placed[int]) {
	for i := range count {
		all = append(all, fleet.Placed[int]{Value: strconv.Itoa(i % 7), Name: strconv.Itoa(i), Item: i})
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
		req := fleet.PageRequest{Sort: []string{"", "-"}[seed%2], Limit: 1 + r.IntN(40)}
		for more := true; more; more = req.After != "" {
			items, next := fleet.Paginate(slices.Clone(all), req)
			req.After = next
			for _, i := range items {
				seen[i]++
			}

			i := r.IntN(len(all))
			all[i].Value = strconv.Itoa(r.IntN(7))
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
	first, next := fleet.Paginate(slices.Clone(all), fleet.PageRequest{Limit: 200})
	all = slices.DeleteFunc(all, func(p fleet.Placed[int]) bool { return slices.Contains(first, p.Item) })
	if rest, _ := fleet.Paginate(all, fleet.PageRequest{Limit: 500, After: next}); len(rest) != 300 {
		t.Errorf("%d items follow", len(rest))
	}
}

func FuzzPagePosition(f *testing.F) {
	_, next := fleet.Paginate(numberedItems(20), fleet.PageRequest{Limit: 3})
	f.Add(next)
	f.Fuzz(func(t *testing.T, position string) {
		if items, _ := fleet.Paginate(numberedItems(20), fleet.PageRequest{Limit: 3, After: position}); len(items) > 3 {
			t.Errorf("%d items", len(items))
		}
	})
}
