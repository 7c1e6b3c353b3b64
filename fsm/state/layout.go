package state

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
)

// layout says which rows go to disk. It maps the name of each table on disk to the prefixes of the ranges whose rows
// stay in memory anyway; see TableOptions.Open. It belongs to one node and has no effect on what readers see.
type layout map[string][]string

// layout returns the layout of a store with a directory.
func (t *Tables) layout() layout {
	l := layout{tableChunks: nil, tableContents: nil, tableUnreferenced: nil, tableLog: {openRange, plainRange}}
	for name, d := range t.defs {
		if d.onDisk {
			l[name] = d.open
		}
	}

	return l
}

// tables returns the sorted names of the tables on disk.
func (l layout) tables() []string { return slices.Sorted(maps.Keys(l)) }

// hasTable reports whether rows of a table may be on disk.
func (l layout) hasTable(table string) bool {
	_, ok := l[table]
	return ok
}

// hasRange reports whether members of a range may be on disk.
func (l layout) hasRange(table, rng string) bool {
	open, ok := l[table]
	return ok && !slices.ContainsFunc(open, func(prefix string) bool { return strings.HasPrefix(rng, prefix) })
}

// hasRow reports whether a row belongs on disk.
func (l layout) hasRow(rec *record) bool {
	return l.hasTable(rec.table) && !slices.ContainsFunc(rec.ranges, func(rng string) bool {
		return !l.hasRange(rec.table, rng)
	})
}

// encode appends the layout, and the tables that do not count as stored bytes. The rows on disk and the counts in a
// checkpoint are valid only for the same result.
func (l layout) encode(b []byte, t *Tables) []byte {
	b = binary.AppendUvarint(b, uint64(len(l)))
	for _, table := range l.tables() {
		b = appendTexts(appendText(b, table), l[table])
	}

	return appendTexts(b, slices.DeleteFunc(t.Names(), func(name string) bool { return !t.defs[name].unmetered }))
}

func decodeLayout(payload []byte) (layout, error) {
	d := decoder{s: string(payload)}
	l := layout{}
	for n := d.count(2); n > 0 && d.err == nil; n-- {
		table := d.text()
		l[table] = d.texts()
	}

	d.texts()
	return l, d.end()
}

// entryCost is the approximate memory of an entry in a tree, in bytes.
const entryCost = 400

// cost returns the approximate memory of a row in the trees, in bytes. It counts the value of a row twice, as readers
// decode it.
func (r *record) cost() int64 {
	n := len(r.value) + (1+len(r.ranges))*entryCost
	if r.table[0] != '_' {
		n += len(r.value)
	}

	return int64(n)
}
