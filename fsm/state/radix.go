package state

import (
	"iter"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// tree is an immutable map whose entries are sorted by key. Its keys come from treeKey.
//
// It is an interface only to shorten builds. The compiler compiles the methods of a generic type again in each package
// that can reach the type, even through unexported fields and methods, and most of Muster can reach a Store. The other
// generic types behind a Store are hidden for the same reason.
type tree[T comparable] interface {
	// get returns the entry of a row, which may be a tombstone.
	get(table, key string) (T, bool)
	// values returns at most limit values of a range.
	values(table, rng string, limit int) []T
	// entries yields the entries whose keys begin with prefix, including tombstones.
	entries(prefix []byte) iter.Seq[entry[T]]
	// without returns a copy without the given entries. It keeps an entry whose value has changed.
	without(some []entry[T]) tree[T]
	change() treeChange[T]
}

// treeChange is a mutable copy of a tree.
type treeChange[T comparable] interface {
	get(table, key string) (T, bool)
	insert(key []byte, value T)
	delete(key []byte)
	commit() tree[T]
}

func newTree[T comparable]() tree[T] { return radixTree[T]{iradix.New[T]()} }

type radixTree[T comparable] struct{ tree *iradix.Tree[T] }

func (t radixTree[T]) get(table, key string) (T, bool) {
	var buf [128]byte
	return t.tree.Get(treeKey(buf[:0], table, key))
}

func (t radixTree[T]) values(table, rng string, limit int) (out []T) {
	var buf [128]byte
	it := t.tree.Root().Iterator()
	it.SeekPrefix(treeKey(buf[:0], table, rng, ""))
	for _, value, ok := it.Next(); ok && len(out) < limit; _, value, ok = it.Next() {
		out = append(out, value)
	}

	return out
}

func (t radixTree[T]) entries(prefix []byte) iter.Seq[entry[T]] {
	return func(yield func(entry[T]) bool) {
		it := t.tree.Root().Iterator()
		it.SeekPrefix(prefix)
		for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
			if !yield(entry[T]{key, value}) {
				return
			}
		}
	}
}

func (t radixTree[T]) without(some []entry[T]) tree[T] {
	txn := t.tree.Txn()
	for _, e := range some {
		if value, ok := txn.Get(e.key); ok && value == e.value {
			txn.Delete(e.key)
		}
	}

	return radixTree[T]{txn.CommitOnly()}
}

func (t radixTree[T]) change() treeChange[T] { return radixChange[T]{t.tree.Txn()} }

type radixChange[T comparable] struct{ txn *iradix.Txn[T] }

func (c radixChange[T]) get(table, key string) (T, bool) {
	var buf [128]byte
	return c.txn.Get(treeKey(buf[:0], table, key))
}

func (c radixChange[T]) insert(key []byte, value T) { c.txn.Insert(key, value) }
func (c radixChange[T]) delete(key []byte)          { c.txn.Delete(key) }
func (c radixChange[T]) commit() tree[T]            { return radixTree[T]{c.txn.CommitOnly()} }
