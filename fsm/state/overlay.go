package state

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// NameOf returns the name of a row.
func NameOf(row Row) RowName { return RowName{row.Table(), row.Key()} }

func compareNames(a, b RowName) int {
	return cmp.Or(strings.Compare(a.Table, b.Table), strings.Compare(a.Key, b.Key))
}

// RowSet holds rows as they were at some time, including the fact that a row did not exist. The zero value is empty. A
// set is safe for concurrent use once nothing is added to it.
type RowSet struct {
	records map[RowName]*record  // nil for a row that did not exist
	members map[RowName][]string // by table and range: keys that were added with that range
	tables  map[string]bool
}

func (s *RowSet) add(name RowName, rec *record) {
	if s.records == nil {
		s.records = map[RowName]*record{}
		s.members = map[RowName][]string{}
		s.tables = map[string]bool{}
	}

	s.records[name] = rec
	s.tables[name.Table] = true
	if rec == nil {
		return
	}

	for _, rng := range rec.ranges {
		in := RowName{name.Table, rng}
		s.members[in] = append(s.members[in], name.Key)
	}
}

// Capture adds the named rows as r shows them, replacing any that the set already has.
func (s *RowSet) Capture(r Reader, names ...RowName) {
	for _, name := range names {
		stored := r.row(name.Table, name.Key)
		if stored == nil {
			s.add(name, nil)
			continue
		}

		// Decrypt now, because the key may have been rotated by the time the set is read.
		rec := &record{
			table:     name.Table,
			key:       name.Key,
			ranges:    stored.ranges,
			plaintext: true,
			value:     mustOpenValue(r, stored),
		}
		rec.cache.Store(stored.cache.Load())
		s.add(name, rec)
	}
}

// Put adds a row, which must not be modified afterward. Its table must not use TableOptions.Store.
func (s *RowSet) Put(row Row) { s.add(NameOf(row), recordOf(row)) }

// PutAbsent records that a row did not exist.
func (s *RowSet) PutAbsent(name RowName) { s.add(name, nil) }

// Merge adds the rows of other that s does not have yet.
func (s *RowSet) Merge(other *RowSet) {
	for name, rec := range other.records {
		if !s.Has(name) {
			s.add(name, rec)
		}
	}
}

// Has reports whether the set says anything about a row.
func (s *RowSet) Has(name RowName) bool {
	_, ok := s.records[name]
	return ok
}

// Names returns the sorted names of the set's rows.
func (s *RowSet) Names() []RowName { return slices.SortedFunc(maps.Keys(s.records), compareNames) }

// Row returns a row of the set, or nil if it did not exist or is not in the set. r supplies the table's definition and
// the contents that the row refers to. Do not change the result.
func (s *RowSet) Row(r Reader, name RowName) Row {
	rec := s.records[name]
	if rec == nil {
		return nil
	}

	return r.store().tables.defs[name.Table].read(r, rec)
}

// recordOf returns a record for a row that is not stored.
func recordOf(row Row) *record {
	value, err := json.Marshal(row)
	if err != nil {
		panic(corrupt{fmt.Errorf("write row %s %q as JSON: %w", row.Table(), row.Key(), err)})
	}

	rec := &record{table: row.Table(), key: row.Key(), ranges: cleanRanges(row.Ranges()), value: value, plaintext: true}
	rec.cache.Store(new(any(row)))
	return rec
}

// rowSetFormat is the first byte of an encoded RowSet.
const rowSetFormat byte = 1

// Encode returns the set as bytes, which are equal for equal sets. They are not encrypted, and they contain the digests
// of the contents that the rows refer to, so store them with PutList. DecodedContent[RowSet] reads them back.
func (s *RowSet) Encode() []byte {
	b := binary.AppendUvarint([]byte{rowSetFormat}, uint64(len(s.records)))
	for _, name := range s.Names() {
		b = appendText(appendText(b, name.Table), name.Key)
		rec := s.records[name]
		if rec == nil {
			b = append(b, 0)
			continue
		}

		b = appendTexts(append(b, 1), rec.ranges)
		b = appendText(b, string(rec.value))
	}

	return b
}

// UnmarshalBinary adds the rows that Encode has written. The error wraps ErrDecode.
func (s *RowSet) UnmarshalBinary(data []byte) error {
	d := decoder{s: string(data)}
	if d.byte() != rowSetFormat {
		d.fail("unknown format of a row set")
	}

	for n := d.uvarint(); n > 0 && d.err == nil; n-- {
		name := RowName{Table: d.text(), Key: d.text()}
		var rec *record
		if d.byte() == 1 {
			rec = &record{table: name.Table, key: name.Key, ranges: d.texts(), value: d.data(), plaintext: true}
		}

		s.add(name, rec)
	}

	return d.end()
}

// MustRowSet is MustDecode for a row set that views read from. The transaction keeps the set until it ends, together
// with every row that is read from it.
func MustRowSet(r Reader, domain, digest string) *RowSet {
	type key struct{ domain, digest string }
	return Cached(r, key{domain, digest}, func() *RowSet { return MustDecode[RowSet](r, domain, digest) })
}

// Adapter decides what an overlay shows for one of its rows. old is the row in the set, or nil if it did not exist.
// base is the reader below the overlay. The adapter returns old, a new row with the same name, or nil for no row.
type Adapter func(base Reader, name RowName, old Row) Row

// Overlay returns a reader that shows the rows of the sets in place of base's. If several sets have a row, the first
// takes precedence. adapt may be nil. All other rows are read from base when they are requested, so an overlay of a
// transaction sees its later writes.
func Overlay(base Reader, adapt Adapter, sets ...*RowSet) Reader {
	if len(sets) == 0 {
		return base
	}

	return &overlay{Reader: base, sets: sets, adapt: adapt}
}

type overlay struct {
	Reader
	sets  []*RowSet
	adapt Adapter
}

// find returns the record that the overlay shows for a row, or false if the row comes from the base.
func (o *overlay) find(table, key string) (*record, bool) {
	name := RowName{table, key}
	for _, set := range o.sets {
		rec, ok := set.records[name]
		if !ok {
			continue
		}

		if o.adapt == nil {
			return rec, true
		}

		old := set.Row(o.Reader, name)
		switch row := o.adapt(o.Reader, name, old); row {
		case old:
			return rec, true
		case nil:
			return nil, true
		default:
			return recordOf(row), true
		}
	}

	return nil, false
}

func (o *overlay) row(table, key string) *record {
	if rec, ok := o.find(table, key); ok {
		return rec
	}

	return o.Reader.row(table, key)
}

func (o *overlay) peek(table, key string) *record {
	if rec, ok := o.find(table, key); ok {
		return rec
	}

	return o.Reader.peek(table, key)
}

func (o *overlay) hasTable(table string) bool {
	return slices.ContainsFunc(o.sets, func(set *RowSet) bool { return set.tables[table] })
}

func (o *overlay) unique(table, rng string) *record {
	if !o.hasTable(table) {
		return o.Reader.unique(table, rng)
	}

	keys := o.keys(table, rng)
	if len(keys) == 0 {
		return nil
	}

	return o.row(table, keys[0])
}

func (o *overlay) keys(table, rng string) []string {
	return o.withRows(o.Reader.keys(table, rng), table, rng)
}

func (o *overlay) firstKeys(table, rng string, n int) []string {
	// Each row of the overlay may remove one key.
	needed := n
	for _, set := range o.sets {
		if set.tables[table] {
			needed += len(set.records)
		}
	}

	keys := o.withRows(o.Reader.firstKeys(table, rng, needed), table, rng)
	return keys[:min(len(keys), n)]
}

// withRows returns the sorted keys of a range after the overlay's rows have entered or left it.
func (o *overlay) withRows(keys []string, table, rng string) []string {
	if !o.hasTable(table) {
		return keys
	}

	for _, set := range o.sets {
		keys = append(keys, set.members[RowName{table, rng}]...)
	}

	slices.Sort(keys)
	return slices.DeleteFunc(slices.Compact(keys), func(key string) bool {
		rec, overlaid := o.find(table, key)
		return overlaid && !rec.in(rng)
	})
}

func (o *overlay) members(table, rng string) []*record {
	recs := o.Reader.members(table, rng)
	if !o.hasTable(table) {
		return recs
	}

	byKey := make(map[string]*record, len(recs))
	for _, rec := range recs {
		byKey[rec.key] = rec
	}

	for _, set := range o.sets {
		for _, key := range set.members[RowName{table, rng}] {
			byKey[key] = nil
		}
	}

	out := make([]*record, 0, len(byKey))
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		rec, overlaid := o.find(table, key)
		if !overlaid {
			rec = byKey[key]
		}

		if rec.in(rng) {
			out = append(out, rec)
		}
	}

	return out
}

// WrittenSince returns the sorted names of the rows in the given tables that the transaction has put or deleted after
// earlier was taken. earlier is a result of tx.Snapshot, or tx.Before.
func WrittenSince(tx *Tx, earlier Reader, isWanted func(table string) bool) []RowName {
	// A batch of hosts asks once for each host, and usually has hundreds of writes in other tables.
	hasWanted := false
	for table := range tx.tables {
		hasWanted = hasWanted || isWanted(table)
	}

	if !hasWanted {
		return nil
	}

	var names []RowName
	for _, p := range tx.writes {
		if isWanted(p.table) && p.rec != earlier.peek(p.table, p.key) {
			names = append(names, RowName{p.table, p.key})
		}
	}

	slices.SortFunc(names, compareNames)
	return names
}
