package state

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
)

// published is the state that readers see. It never changes: the goroutine that applies the log replaces it as a whole.
type published struct {
	index    uint64
	term     uint64
	epoch    uint64
	time     int64  // the leader's time, in Unix nanoseconds
	restores uint64 // how often this node has restored a snapshot since it started
	// schema is the cluster's schema, ring holds the latest events.
	schema  uint32
	ring    ring
	rows    tree[*record] // by table and key; nil is a tombstone
	members tree[string]  // keys of rows, by table, range and key; "" is a tombstone
	next    chan struct{} // closed when a newer state is published
	// Entries that are not in the trees are read from disk if the layout puts them there.
	layout   layout
	disk     *diskView
	buffered int64 // size of the write buffer: see flush.go
}

// treeKey appends names, separated by sep, to b as a key of a tree.
func treeKey(b []byte, names ...string) []byte {
	for i, name := range names {
		if i > 0 {
			b = append(b, sep...)
		}

		b = append(b, name...)
	}

	return b
}

// row returns a row, or nil. Like all reads of a published state that return no error, it panics with corrupt if the
// disk fails: a row that cannot be read must never be taken for absent.
func (p *published) row(table, key string) *record {
	rec, ok := p.rows.get(table, key)
	if ok || p.disk == nil || !p.layout.hasTable(table) {
		return rec
	}

	rec, err := p.disk.row(table, key)
	if err != nil {
		panic(corrupt{err})
	}

	return rec
}

// keys returns the sorted keys of the rows in a range, at most max of them.
func (p *published) keys(table, rng string, max int) []string {
	if p.layout.hasRange(table, rng) {
		return p.mergedKeys(table, rng, max)
	}

	return p.members.values(table, rng, max)
}

// mergedKeys is like keys, for a range that may have tombstones and members on disk.
func (p *published) mergedKeys(table, rng string, max int) (out []string) {
	prefix := treeKey(nil, table, rng, "")
	disk := newCursor(p.disk, diskMember, prefix, func(key, _ []byte) (string, error) {
		return string(key[len(prefix):]), nil
	})
	err := merged(p.members.entries(prefix), disk, func(key string) bool {
		if len(out) < max {
			out = append(out, key)
		}

		return len(out) < max
	})
	if err != nil {
		panic(corrupt{fmt.Errorf("range %s %q: %w", table, rng, err)})
	}

	return out
}

// list returns the rows in a range, sorted by key.
func (p *published) list(table, rng string) []*record {
	keys := p.keys(table, rng, math.MaxInt)
	out := make([]*record, len(keys))
	for i, key := range keys {
		out[i] = p.row(table, key)
	}

	return out
}

// each calls f with every row whose key in the tree begins with prefix, sorted by table and key, until f or the disk
// returns an error.
func (p *published) each(prefix string, f func(*record) error) (err error) {
	disk := p.disk
	if table, _, one := strings.Cut(prefix, sep); one && !p.layout.hasTable(table) {
		disk = nil
	}

	failed := merged(p.rows.entries([]byte(prefix)),
		newCursor(disk, diskRow, []byte(prefix), decodeDiskRow), func(rec *record) bool {
			err = f(rec)
			return err == nil
		})

	return cmp.Or(failed, err)
}

// merged calls f with the values in memory and on disk in their order, until f returns false.
func merged[T comparable](memory iter.Seq[entry[T]], disk *cursor[T], f func(T) bool) error {
	for e := range memory {
		if more, err := disk.merge(e, f); !more {
			return err
		}
	}

	_, err := disk.merge(entry[T]{}, f)
	return err
}

// trees is a mutable copy of a published state's two trees, which hold the rows and the members of each range.
type trees struct {
	rows    treeChange[*record]
	members treeChange[string]
	layout  layout
}

func (p *published) change() trees { return trees{p.rows.change(), p.members.change(), p.layout} }

// replace replaces the row old with rec in both trees: the one of rows, and the one that lists the members of each
// range. A nil old creates the row, and a nil rec deletes it. An entry that may be on disk, or on its way there, is
// replaced with a tombstone instead of being removed, because the copy on disk would otherwise reappear.
//
// replace returns the number of bytes by which the write buffer (what is waiting to be flushed to disk) grows. A
// deletion counts as much as the deleted row, so that deleting large rows soon triggers a flush that frees the disk.
func (t trees) replace(old, rec *record) (buffered int64) {
	if old != nil {
		for _, rng := range old.ranges {
			switch {
			case rec.in(rng):
			// The range is kept on disk, so leave a tombstone, which is the empty string.
			case t.layout.hasRange(old.table, rng):
				t.members.insert(treeKey(nil, old.table, rng, old.key), "")
				buffered += entryCost
			default:
				t.members.delete(treeKey(nil, old.table, rng, old.key))
			}
		}
	}

	if rec == nil {
		if t.layout.hasTable(old.table) {
			t.rows.insert(treeKey(nil, old.table, old.key), nil)
			return buffered + entryCost + old.size()
		}

		t.rows.delete(treeKey(nil, old.table, old.key))
		return 0
	}

	for _, rng := range rec.ranges {
		if !old.in(rng) {
			t.members.insert(treeKey(nil, rec.table, rng, rec.key), rec.key)
		}
	}

	t.rows.insert(treeKey(nil, rec.table, rec.key), rec)
	if t.layout.hasRow(rec) {
		buffered += rec.cost()
	}

	return buffered
}

// in reports whether a row is in a range. A nil row is in none.
func (r *record) in(rng string) bool {
	if r == nil {
		return false
	}

	_, ok := slices.BinarySearch(r.ranges, rng)
	return ok
}
