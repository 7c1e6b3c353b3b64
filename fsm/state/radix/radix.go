// Package radix implements the immutable radix tree that holds the rows of fsm/state.
//
// Each server applies every write, and the garbage collector visits every entry, so the tree is kept small: an entry
// is one node and its key. hashicorp/go-immutable-radix also allocates a leaf and two channels, to support
// watches, which fsm/state doesn't need.
package radix

import (
	"bytes"
	"slices"
	"strings"
)

// Tree maps keys to values, in the order of the keys. It never changes, so it is safe for concurrent use. The zero
// value is empty.
type Tree[T any] struct{ root *node[T] }

// node is the root of the entries whose keys start with its key. Except for the root of a tree, whose key is empty, a
// node has a value or at least two children.
type node[T any] struct {
	key        []byte
	labels     string // for each child, the first byte of its key after this node's key; ascending
	children   []*node[T]
	value      T
	hasValue   bool
	generation uint64 // of the transaction that created the node
}

// Get returns the value of a key, or false.
func (t Tree[T]) Get(key []byte) (value T, ok bool) {
	if n := t.root.descend(key); n != nil && bytes.Equal(n.key, key) {
		return n.value, n.hasValue
	}

	return value, false
}

// Walk calls f with the entries whose keys start with prefix, in order, until f returns false. f must not change the
// keys.
func (t Tree[T]) Walk(prefix []byte, f func(key []byte, value T) bool) {
	if n := t.root.descend(prefix); n != nil && bytes.HasPrefix(n.key, prefix) {
		n.walk(f)
	}
}

// descend returns the only node below which keys with a prefix can be, or nil. It compares only the labels on its way,
// so the caller must check the node's key.
func (n *node[T]) descend(prefix []byte) *node[T] {
	for n != nil && len(n.key) < len(prefix) {
		i := strings.IndexByte(n.labels, prefix[len(n.key)])
		if i < 0 {
			return nil
		}

		n = n.children[i]
	}

	return n
}

// walk calls f with the entries at and below n. It returns false as soon as f does.
func (n *node[T]) walk(f func([]byte, T) bool) bool {
	if n.hasValue && !f(slices.Clip(n.key), n.value) {
		return false
	}

	for _, child := range n.children {
		if !child.walk(f) {
			return false
		}
	}

	return true
}

// Txn builds a modified copy of a tree, which shares the unchanged nodes with it. It is not safe for concurrent use.
//
// A transaction copies a node when it first changes it, and from then on changes the copy in place. It recognizes its
// own nodes by their generation. No other node that it can reach has that generation, because every change copies the
// root, so the root has the highest generation of a tree.
type Txn[T any] struct {
	root       *node[T]
	generation uint64
}

// Txn starts a transaction that has the entries of t.
func (t Tree[T]) Txn() *Txn[T] {
	root := t.root
	if root == nil {
		root = &node[T]{}
	}

	return &Txn[T]{root: root, generation: root.generation + 1}
}

// Commit returns the transaction's entries as a tree. Later changes of the transaction don't affect that tree.
func (t *Txn[T]) Commit() Tree[T] {
	t.generation++
	return Tree[T]{t.root}
}

// Get returns the value of a key, or false.
func (t *Txn[T]) Get(key []byte) (T, bool) { return Tree[T]{t.root}.Get(key) }

// Insert sets the value of a key. The caller may reuse key afterward.
func (t *Txn[T]) Insert(key []byte, value T) {
	t.root = t.writable(t.root)
	n := t.root
	for len(n.key) < len(key) {
		n = t.childToward(n, key)
	}

	n.value = value
	n.hasValue = true
}

// childToward returns a writable child of the writable node n whose key is a prefix of key. It creates one if needed.
func (t *Txn[T]) childToward(n *node[T], key []byte) *node[T] {
	i := strings.IndexByte(n.labels, key[len(n.key)])
	if i < 0 {
		leaf := &node[T]{key: bytes.Clone(key), generation: t.generation}
		n.addChild(leaf)
		return leaf
	}

	child := n.children[i]
	common := len(n.key) + 1
	for common < min(len(child.key), len(key)) && child.key[common] == key[common] {
		common++
	}

	if common == len(child.key) {
		n.children[i] = t.writable(child)
		return n.children[i]
	}

	// The key ends or branches off between n and its child.
	fork := &node[T]{key: child.key[:common], children: make([]*node[T], 0, 2), generation: t.generation}
	fork.addChild(child)
	n.children[i] = fork
	return fork
}

// addChild adds a child with a label that n doesn't have yet.
func (n *node[T]) addChild(child *node[T]) {
	label := child.key[len(n.key) : len(n.key)+1]
	i := 0
	for i < len(n.labels) && n.labels[i] < label[0] {
		i++
	}

	n.labels = n.labels[:i] + string(label) + n.labels[i:]
	n.children = slices.Insert(n.children, i, child)
}

// Delete removes a key. It does nothing if there is no such key.
func (t *Txn[T]) Delete(key []byte) {
	if _, ok := t.Get(key); ok {
		t.root = t.without(t.root, key)
	}
}

// without returns a writable version of n without a key, which must exist at or below n.
func (t *Txn[T]) without(n *node[T], key []byte) *node[T] {
	n = t.writable(n)
	if len(n.key) == len(key) {
		var zero T
		n.value = zero
		n.hasValue = false
		return n
	}

	i := strings.IndexByte(n.labels, key[len(n.key)])
	switch child := t.without(n.children[i], key); {
	case child.hasValue || len(child.children) > 1:
		n.children[i] = child
	case len(child.children) == 1:
		n.children[i] = child.children[0]
	default:
		n.labels = n.labels[:i] + n.labels[i+1:]
		n.children = slices.Delete(n.children, i, i+1)
	}

	return n
}

// writable returns n if the transaction has created it, and otherwise a copy.
func (t *Txn[T]) writable(n *node[T]) *node[T] {
	if n.generation == t.generation {
		return n
	}

	own := *n
	own.children = slices.Clone(n.children)
	own.generation = t.generation
	return &own
}
