package main

import (
	"slices"
	"testing"
)

func TestShrink(t *testing.T) {
	list := make([]uint32, 200)
	for i := range list {
		list[i] = uint32(i + 3)
	}

	// The failure needs one number above 50, and one that is even after it.
	fails := func(l []uint32) bool {
		at := slices.IndexFunc(l, func(v uint32) bool { return v > 50 })
		return at >= 0 && slices.ContainsFunc(l[at+1:], func(v uint32) bool { return v%2 == 0 })
	}

	if got := shrink(list, 2000, fails); len(got) != 2 || !fails(got) || got[1] != 0 {
		t.Errorf("got %v", got)
	}

	again := generate(replayed(generate(fresh(7)).made))
	if first := generate(fresh(7)); again.ours != first.ours || again.data != first.data {
		t.Error("a template made again from its choices is another one")
	}
}
