package radix

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// version is a tree and the entries that it must have.
type version struct {
	tree Tree[int]
	want map[string]int
}

// randomKey returns a short key of few different bytes, so that keys often repeat and are prefixes of each other.
func randomKey(r *rand.Rand) []byte {
	const alphabet = "\x00a\x80\xff"
	key := make([]byte, r.IntN(7))
	for i := range key {
		key[i] = alphabet[r.IntN(len(alphabet))]
	}

	return key
}

// change makes the same random changes to a transaction and to a map.
func change(r *rand.Rand, txn *Txn[int], want map[string]int) {
	for range r.IntN(30) {
		key := randomKey(r)
		if r.IntN(3) == 0 {
			txn.Delete(key)
			delete(want, string(key))
			continue
		}

		value := r.Int()
		txn.Insert(key, value)
		want[string(key)] = value
		clear(key) // the tree must have its own copy
	}
}

func (v version) check(t *testing.T, prefix []byte) {
	t.Helper()
	value, ok := v.tree.Get(prefix)
	if want, exists := v.want[string(prefix)]; ok != exists || value != want {
		t.Fatalf("key %q: %d, %t, want %d, %t", prefix, value, ok, want, exists)
	}

	var keys []string
	v.tree.Walk(prefix, func(key []byte, value int) bool {
		keys = append(keys, string(key))
		if value != v.want[string(key)] {
			t.Fatalf("key %q is listed with %d, want %d", key, value, v.want[string(key)])
		}

		return true
	})

	want := slices.DeleteFunc(slices.Sorted(maps.Keys(v.want)), func(key string) bool {
		return !strings.HasPrefix(key, string(prefix))
	})
	if !slices.Equal(keys, want) {
		t.Fatalf("prefix %q: %q, want %q", prefix, keys, want)
	}
}

func TestEveryVersionOfATreeKeepsItsEntries(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	versions := []version{{want: map[string]int{}}}
	for range 500 {
		// Several transactions start from the same tree, and each continues after a commit.
		base := versions[len(versions)-1-r.IntN(min(len(versions), 6))]
		txn := base.tree.Txn()
		want := maps.Clone(base.want)
		for range 2 {
			change(r, txn, want)
			versions = append(versions, version{txn.Commit(), maps.Clone(want)})
		}
	}

	for _, v := range versions {
		v.check(t, nil)
		for range 5 {
			v.check(t, randomKey(r))
		}
	}
}

func TestDeletingAllKeysLeavesNoNodes(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	txn := Tree[int]{}.Txn()
	want := map[string]int{}
	for range 100 {
		change(r, txn, want)
	}

	txn = txn.Commit().Txn()
	for key := range want {
		txn.Delete([]byte(key))
	}

	if root := txn.Commit().root; root.hasValue || len(root.children) > 0 || root.labels != "" {
		t.Errorf("the root is %+v", root)
	}
}

func TestWalkStopsWhenAsked(t *testing.T) {
	txn := Tree[int]{}.Txn()
	for i, key := range []string{"a", "aa", "ab", "b"} {
		txn.Insert([]byte(key), i)
	}

	var got []int
	txn.Commit().Walk(nil, func(_ []byte, value int) bool {
		got = append(got, value)
		return value != 1
	})

	if !slices.Equal(got, []int{0, 1}) {
		t.Errorf("got %v", got)
	}
}
