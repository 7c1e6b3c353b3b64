package api

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/rules/orchestrate"
)

func numberedDigests(n int) orchestrate.Digests {
	hosts := orchestrate.Digests{}
	for i := range n {
		hosts[fmt.Sprintf("h%04d", i)] = "reviewed"
	}

	return hosts
}

func TestPlanIDLocatesTheHostsThatDiffer(t *testing.T) {
	t.Parallel()
	key := planKey("a fixed key")
	for _, c := range []struct {
		hosts, edited, added, removed, deleted int
		located                                bool
	}{
		{0, 0, 1, 0, 0, true}, {1, 1, 0, 0, 0, true}, {1, 0, 0, 1, 0, true}, {3, 2, 1, 0, 1, true},
		{16, 16, 0, 0, 0, true}, {14, 11, 2, 0, 0, true},
		{2000, 1, 0, 0, 0, true}, {2000, 8, 0, 0, 0, true}, {2000, 2, 2, 2, 2, true},
		{2000, 9, 0, 0, 0, false}, {17, 17, 0, 0, 0, false},
	} {
		old := numberedDigests(c.hosts)
		id, ok := parsePlanID(key.id(old).String())
		if !ok {
			t.Fatalf("%+v: %s does not parse", c, key.id(old))
		}

		is := maps.Clone(old)
		names := slices.Sorted(maps.Keys(old))
		want := slices.Clone(names[:c.edited+c.removed])
		for _, host := range names[:c.edited] {
			is[host] = "edited"
		}

		for _, host := range names[c.edited:][:c.removed+c.deleted] {
			delete(is, host)
		}

		for i := range c.added {
			want = append(want, fmt.Sprint("new", i))
			is[want[len(want)-1]] = "reviewed"
		}

		wantCount := len(want) + c.deleted
		if !c.located {
			want = nil
			wantCount = 0
		}

		found, count := key.differences(id, is, append([]string{"unrelated"}, names[:c.edited+c.removed]...))
		slices.Sort(found)
		if !slices.Equal(found, want) || count != wantCount {
			t.Errorf("%+v: found %q of %d, want %q of %d", c, found, count, want, wantCount)
		}

		if slices.Equal(key.id(is)[1:planHashes], id[1:planHashes]) {
			t.Errorf("%+v: the hash has not changed", c)
		}
	}
}

func FuzzPlanID(f *testing.F) {
	key := planKey("a fixed key")
	hosts := numberedDigests(5)
	for _, n := range []int{0, 5, 20} {
		f.Add(key.id(numberedDigests(n)).String())
	}

	f.Fuzz(func(t *testing.T, text string) {
		id, ok := parsePlanID(text)
		if !ok {
			return
		}

		if again, _ := parsePlanID(id.String()); !slices.Equal(again, id) {
			t.Errorf("%q is written as %s", text, id)
		}

		if found, count := key.differences(id, hosts, []string{"other"}); len(found) > count {
			t.Errorf("%q: %q are more than %d", text, found, count)
		}
	})
}
