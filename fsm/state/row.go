// Package state stores Muster's replicated rows and verifies the optimistic transactions that change them. It provides
// consistent views for reading, transactions that record what they read, and watches that report when it changes.
//
// A "range" is a named set of rows. An "epoch" is a stretch of history in which raft indexes are comparable. A restore
// starts a new epoch, because indexes can repeat afterward.
//
// The package does not know what the rows mean. Their types are in fsm/model, and the rules are in core. See
// DESIGN.md for an overview.
package state

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"time"
	"weak"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"
)

// Row is an object that is stored in a table. Its methods are on *T; Table must also work on a nil receiver.
//
// Key never changes. Ranges names the sets that the row is in, such as the hosts of an environment; a unique name is a
// range with at most one member. Parent names the row that must exist when this one is put; an empty table means none.
// No name may contain a NUL byte.
type Row interface {
	Table() string
	Key() string
	Ranges() []string
	Parent() (table, key string)
}

// rowPtr connects a struct type with its pointer type, which has the methods.
type rowPtr[T any] interface {
	*T
	Row
}

// Version identifies a write: the raft index of its log entry and its position in that entry. Versions are unique
// within an epoch and only increase, so they serve as ETags and cursors.
type Version struct {
	Index uint64
	Pos   uint32
}

// String returns "index-position".
func (v Version) String() string { return fmt.Sprintf("%d-%d", v.Index, v.Pos) }

// Reader reads rows. *View, *Tx and *Static implement it.
type Reader interface {
	// Index returns the raft index of the state that is read.
	Index() uint64
	// Epoch returns the epoch of that state. Indexes can be compared within one epoch only.
	Epoch() uint64
	// Now returns the leader's time as far as this reader knows it.
	Now() time.Time

	row(table, key string) *record
	unique(table, rng string) *record
	members(table, rng string) []*record
	keys(table, rng string) []string
	firstKeys(table, rng string, n int) []string // the first n results of keys, without reading the others
	peek(table, key string) *record              // row, but the read is not recorded
	store() *Store
	admitted() Admission
	transaction() *Tx // the transaction that is read, or nil
	committed() *View // see Committed
	static() *Static  // the Static that is read, or nil
}

// Get returns the row with a key, or false. All readers share the result: do not change it, use Edit instead.
func Get[T any, P rowPtr[T]](r Reader, key string) (*T, bool) {
	rec := r.row(P(nil).Table(), key)
	if rec == nil {
		return nil, false
	}

	return shared[T](r, rec), true
}

// GetAll returns the rows with the given keys, in that order. It skips keys that have no row.
func GetAll[T any, P rowPtr[T]](r Reader, keys []string) (rows []*T) {
	for _, key := range keys {
		if row, ok := Get[T, P](r, key); ok {
			rows = append(rows, row)
		}
	}

	return rows
}

// GetRow is like Get, for a table that is known only by name.
func GetRow(r Reader, table, key string) (Row, bool) {
	if s := r.static(); s != nil {
		return s.get(table, key)
	}

	def := r.store().tables.defs[table]
	rec := r.row(table, key)
	if def == nil || rec == nil {
		return nil, false
	}

	return def.read(r, rec), true
}

// RowKeys is like Keys, for a table that is known only by name.
func RowKeys(r Reader, table, rng string) []string { return r.keys(table, rng) }

// DeleteRow is like Delete, for a table that is known only by name.
func DeleteRow(tx *Tx, table, key string) {
	rec := tx.row(table, key)
	def := tx.base.st.tables.defs[table]
	if rec == nil {
		return
	}

	if def == nil || def.event == nil {
		tx.pending(table, key).rec = nil
		return
	}

	row := def.read(tx, rec)
	tx.pending(table, key).rec = nil
	tx.setEvent(def, key, row)
}

// Edit returns a private copy of a row. Change it and pass it to Put.
func Edit[T any, P rowPtr[T]](tx *Tx, key string) (*T, bool) {
	rec := tx.row(P(nil).Table(), key)
	if rec == nil {
		return nil, false
	}

	return decode[T](tx, rec, slices.Clone(mustOpenValue(tx, rec))), true
}

// Find returns the row in a range that should have at most one member. If it has more, Find returns the first by key.
// Do not change the result. If there is none, the transaction conflicts with one that adds a row to the range.
func Find[T any, P rowPtr[T]](r Reader, rng string) (*T, bool) {
	rec := r.unique(P(nil).Table(), rng)
	if rec == nil {
		return nil, false
	}

	return shared[T](r, rec), true
}

// List returns the rows in a range, sorted by key. Do not change them. The transaction conflicts with every edit of
// these rows.
func List[T any, P rowPtr[T]](r Reader, rng string) []*T {
	recs := r.members(P(nil).Table(), rng)
	out := make([]*T, len(recs))
	for i, rec := range recs {
		out[i] = shared[T](r, rec)
	}

	return out
}

// Keys returns the sorted keys of the rows in a range. The transaction conflicts with rows that enter or leave the
// range, but not with edits.
func Keys[T any, P rowPtr[T]](r Reader, rng string) []string {
	return r.keys(P(nil).Table(), rng)
}

// Any reports whether a range has a row. It reads at most one key, and conflicts like Keys.
func Any[T any, P rowPtr[T]](r Reader, rng string) bool { return Exceeds[T, P](r, rng, 0) }

// Exceeds reports whether a range has more than n rows. It reads at most n+1 keys, and conflicts like Keys.
func Exceeds[T any, P rowPtr[T]](r Reader, rng string, n int) bool {
	return len(r.firstKeys(P(nil).Table(), rng, n+1)) > n
}

// VersionOf returns the committed version of a row, or false if there is no such row. For a row that this transaction
// has put, it is the version before that, or zero for a new row.
func VersionOf[T any, P rowPtr[T]](r Reader, key string) (Version, bool) {
	rec := r.row(P(nil).Table(), key)
	if rec == nil {
		return Version{}, false
	}

	return rec.version, true
}

// Put creates or replaces a row within the transaction. It validates and encodes the row immediately, so later changes
// to *row have no effect.
//
// Put returns errors from the table's Validate function unchanged. It returns model.Invalid if a key or range name is
// invalid, model.NotFound if the parent row does not exist, model.Conflict if the row sets a field that is newer than
// the cluster's schema, and model.Internal if T is not the table's type or cannot be encoded as JSON.
func Put[T any, P rowPtr[T]](tx *Tx, row *T) error {
	p := P(row)
	table := p.Table()
	key := p.Key()
	def, err := tx.base.st.tables.of(table, row)
	if err != nil {
		return err
	}

	if def.check != nil {
		if err := def.check(row); err != nil {
			return err
		}
	}

	if err := tx.checkFields(row); err != nil {
		return err
	}

	// A table with large rows moves parts of them into contents, and stores the remainder.
	stored := any(row)
	if def.store != nil {
		if stored, err = def.store(tx, row); err != nil {
			return err
		}
	}

	value, err := json.Marshal(stored)
	if err != nil {
		return fmt.Errorf("write row %s %s as JSON: %w", table, key, err)
	}

	parentTable, parentKey := p.Parent()
	rec := &record{table: table, key: key, ranges: cleanRanges(p.Ranges()), value: value}
	if err := tx.put(rec, parentTable, parentKey); err != nil {
		return err
	}

	// The domain decides which key encrypts the row when the transaction commits.
	if def.domain != nil {
		tx.pending(table, key).domain = def.domain(tx.Untracked(), row)
	}

	tx.setEvent(def, key, row)
	return nil
}

// Delete deletes a row within the transaction. It does nothing if there is no such row.
func Delete[T any, P rowPtr[T]](tx *Tx, key string) { DeleteRow(tx, P(nil).Table(), key) }

// record is a stored row. It does not change, except for the cache.
type record struct {
	table     string
	key       string
	ranges    []string // sorted, no duplicates
	value     []byte   // JSON, encrypted in sealed tables; other bytes in tables of the store's own
	version   Version
	plaintext bool                // the value is not sealed yet: it belongs to an open transaction
	cache     atomic.Pointer[any] // the decoded object, set by the first reader
}

// corrupt is the panic value for a stored row that cannot be read. It indicates a bug or a missing key, which readers
// cannot handle. Attempt turns it into an error.
type corrupt struct{ err error }

func (c corrupt) Error() string { return c.err.Error() }
func (c corrupt) Unwrap() error { return c.err }

// asWritten returns decoding options that accept everything encoding/json can write. The encoder copies a RawMessage
// even if it has duplicate names or invalid Unicode, and a row that could not be decoded could never be listed or
// deleted.
func asWritten() jsonv2.Options {
	return jsonv2.JoinOptions(jsontext.AllowDuplicateNames(true),
		jsontext.AllowInvalidUTF8(true), jsonv1.FormatDurationAsNano(true))
}

// decode returns a new object from a record's value.
func decode[T any](by Reader, r *record, value []byte) *T {
	t := new(T)
	if err := jsonv2.Unmarshal(value, t, asWritten()); err != nil {
		panic(corrupt{fmt.Errorf("row %s %q does not read as %T: %w", r.table, r.key, t, err)})
	}

	if by == nil { // a table of the store's own
		return t
	}

	if def := by.store().tables.defs[r.table]; def != nil && def.load != nil {
		if err := def.load(by, t); err != nil {
			panic(corrupt{fmt.Errorf("row %s %q: %w", r.table, r.key, err)})
		}
	}

	return t
}

// shared returns a record's decoded object, which all readers share. The first reader decrypts and decodes it.
func shared[T any](by Reader, r *record) *T {
	if c := r.cache.Load(); c != nil {
		if t, ok := (*c).(*T); ok {
			return t
		}
	}

	t := decodeOnce[T](by, r)
	if !r.cache.CompareAndSwap(nil, new(any(t))) {
		if first, ok := (*r.cache.Load()).(*T); ok {
			return first
		}
	}

	return t
}

// loadedKey is the cache key for a row of a table with TableOptions.Load. It is the digest of the row's JSON.
type loadedKey[T any] [sha256.Size]byte

// decodeOnce is like decode. TableOptions.Load can make an object far larger than its record, and many row sets can
// have the same version of a row. Equal records of such a table therefore get the same object while anyone holds it.
func decodeOnce[T any](by Reader, r *record) *T {
	value := mustOpenValue(by, r)
	if by == nil || by.store().tables.defs[r.table] == nil || by.store().tables.defs[r.table].load == nil {
		return decode[T](by, r, value)
	}

	cache := by.store().decoded
	key := loadedKey[T](sha256.Sum256(value))
	for {
		if ref, ok := cache.Load(key); ok {
			if t := ref.(weak.Pointer[T]).Value(); t != nil {
				return t
			}

			cache.CompareAndDelete(key, ref)
		}

		// If a concurrent reader is faster, the next round returns its object.
		t := decode[T](by, r, value)
		ref := weak.Make(t)
		if _, isTaken := cache.LoadOrStore(key, ref); !isTaken {
			runtime.AddCleanup(t, func(ref weak.Pointer[T]) { cache.CompareAndDelete(key, ref) }, ref)
			return t
		}
	}
}
