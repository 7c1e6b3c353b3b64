package state

import (
	"bytes"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// A key on disk is one of these bytes, followed by the key of the same entry in its tree. A member's value is empty,
// and a row's value is encoded as in a snapshot. The key that consists of diskMember alone holds the number of writes
// to the database.
const (
	diskMember byte = 'm'
	diskRow    byte = 'r'
)

// diskView is an immutable state of the rows on disk.
type diskView struct {
	d        *database
	snapshot DatabaseSnapshot
	number   uint64 // unique within d
	writes   uint64 // number of writes to the database, including those before its checkpoint
}

// read calls f, which reads the snapshot. Any error of f stops the node.
func (v *diskView) read(f func() error) error {
	defer runtime.KeepAlive(v) // its cleanup closes the snapshot
	return v.d.use(func() error {
		if err := f(); err != nil {
			return v.d.all.fail(err)
		}

		return nil
	})
}

// row returns a row from this view of the disk, or nil if there is none. All views of a database share one cache. A
// cached row is returned directly only if it was last read through this view. Otherwise the row is read again, and the
// cached record is reused if it is unchanged, which saves decrypting and decoding it. The cache also remembers that a
// row is missing, because creating a row looks for it three times: to read it, to write it, and to apply the commit.
func (v *diskView) row(table, key string) (*record, error) {
	name := rowName{table, key}
	cached := v.d.cache.get(name)
	if cached.view == v.number {
		return cached.rec, nil
	}

	rec, err := v.load(table, key)
	if err != nil {
		return nil, err
	}

	if table == tableChunks || table == tableLog { // these are large, and not decoded into objects
		return rec, nil
	}

	if isSameRecord(cached.rec, rec) {
		rec = cached.rec // it has the decoded object
	}

	v.d.cache.put(name, cachedRow{rec, v.number})
	return rec, nil
}

// rowToReplace is like row, but adds nothing to the cache, because the trees are about to hide the result.
func (v *diskView) rowToReplace(table, key string) (*record, error) {
	if cached := v.d.cache.get(rowName{table, key}); cached.view == v.number {
		return cached.rec, nil
	}

	return v.load(table, key)
}

// load reads a row from the database. It returns nil if there is none.
func (v *diskView) load(table, key string) (*record, error) {
	var rec *record
	err := v.read(func() (err error) {
		diskKey := treeKey(append(make([]byte, 0, len(table)+len(key)+2), diskRow), table, key)
		if getErr := v.snapshot.Get(diskKey, func(value []byte) {
			rec, err = decodeDiskRow(diskKey[1:], value)
		}); getErr != nil {
			return getErr
		}

		return err
	})
	if err != nil {
		return nil, fmt.Errorf("row %s %q: %w", table, key, err)
	}

	return rec, nil
}

// isSameRecord reports whether two rows both exist, and have the same version and contents.
func isSameRecord(a, b *record) bool {
	if a == nil || b == nil {
		return false
	}

	return a.version == b.version && bytes.Equal(a.value, b.value) && slices.Equal(a.ranges, b.ranges)
}

func decodeDiskRow(key, value []byte) (*record, error) {
	rec, err := decodeRecord(value)
	if err == nil && string(key) != rec.table+sep+rec.key {
		return nil, fmt.Errorf("the key %q has the row %s %q", key, rec.table, rec.key)
	}

	return rec, err
}

// entry is a key of a tree and its value. The zero value of T is a tombstone.
type entry[T comparable] struct {
	key   []byte
	value T
}

// Page sizes for a cursor. The first page is small, because many readers want only a few keys.
const (
	firstPage = 32
	maxPage   = 1024
	pageBytes = 1 << 20
)

// cursor reads keys from disk in pages, so that a slow reader holds neither locks nor files.
type cursor[T comparable] struct {
	view         *diskView // nil at the end
	lower, upper []byte    // the keys on disk that have not been read
	decode       func(key, value []byte) (T, error)
	page         []entry[T]
	size         int // number of entries in the next page
}

// newCursor returns a cursor for the keys of a tree that begin with prefix. v may be nil.
func newCursor[T comparable](
	v *diskView, kind byte, prefix []byte, decode func(key, value []byte) (T, error),
) *cursor[T] {
	lower := append([]byte{kind}, prefix...)
	upper := bytes.Clone(lower)
	for upper[len(upper)-1] == math.MaxUint8 {
		upper = upper[:len(upper)-1]
	}

	upper[len(upper)-1]++
	return &cursor[T]{view: v, lower: lower, upper: upper, decode: decode, size: firstPage}
}

// fill reads the next page from disk if the current page is used up. Pages grow up to maxPage entries, so short reads
// stay cheap and long ones need few scans. After the last page it sets c.view to nil.
func (c *cursor[T]) fill() error {
	v := c.view
	if len(c.page) > 0 || v == nil {
		return nil
	}

	var last []byte
	size := 0
	more := false
	err := v.read(func() (err error) {
		scanErr := v.snapshot.Scan(c.lower, c.upper, func(key, value []byte) bool {
			last = bytes.Clone(key)

			// The first byte of a database key only says whether the entry is a row or a range member.
			e := entry[T]{key: last[1:]}
			e.value, err = c.decode(e.key, value)
			c.page = append(c.page, e)
			size += len(value)
			more = len(c.page) == c.size || size >= pageBytes
			return err == nil && !more
		})

		if scanErr != nil {
			return scanErr
		}

		return err
	})

	c.size = min(4*c.size, maxPage)
	switch {
	case err != nil:
		c.page = nil
	case !more:
		c.view = nil
	default:
		c.lower = slices.Concat(last, []byte{0}) // the smallest key after last
	}

	return err
}

// merge is one step of merging the sorted entries in memory with the sorted entries on disk. It calls f with the disk
// entries that sort before the memory entry e, and then with e itself unless e is a tombstone (the marker of a
// deletion, which has the zero value). A disk entry with the same key as e is outdated and is skipped. If e.key is nil,
// merge passes all remaining disk entries to f. It returns false as soon as f does.
func (c *cursor[T]) merge(e entry[T], f func(T) bool) (bool, error) {
	for {
		if err := c.fill(); err != nil {
			return false, err
		}

		if len(c.page) == 0 {
			break
		}

		next := c.page[0]
		order := -1
		if e.key != nil {
			order = bytes.Compare(next.key, e.key)
		}

		if order > 0 {
			break
		}

		c.page = c.page[1:]
		if order == 0 {
			break
		}

		if !f(next.value) {
			return false, nil
		}
	}

	var tombstone T
	return e.value == tombstone || f(e.value), nil
}

// rowCacheBytes is the approximate amount of memory that a rowCache may use.
const rowCacheBytes = 24 << 20

// rowCache holds the rows that were last read from disk, with their decoded objects.
type rowCache struct {
	mu    sync.Mutex
	rows  rowLRU
	bytes int64
}

// rowLRU hides a generic type from the packages that import this one: see tree.
type rowLRU interface {
	Get(name rowName) (cachedRow, bool)
	Add(name rowName, r cachedRow) (evicted bool)
	Remove(name rowName) (present bool)
	RemoveOldest() (rowName, cachedRow, bool)
}

type cachedRow struct {
	rec  *record // nil if the row doesn't exist
	view uint64  // number of the last view for which that is known
}

// cost returns the approximate memory of the entry with a name, in bytes.
func (r cachedRow) cost(name rowName) int64 {
	if r.rec == nil {
		return entryCost + int64(len(name.key))
	}

	return r.rec.cost()
}

func newRowCache() *rowCache {
	c := &rowCache{}

	// fails only for a size below 1
	c.rows, _ = simplelru.NewLRU(math.MaxInt, func(name rowName, r cachedRow) { c.bytes -= r.cost(name) })
	return c
}

// get returns a row, or the zero value.
func (c *rowCache) get(name rowName) cachedRow {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, _ := c.rows.Get(name)
	return r
}

func (c *rowCache) put(name rowName, r cachedRow) {
	// The name may be part of the string that holds a whole commit, which the cache must not keep alive.
	name = rowName{strings.Clone(name.table), strings.Clone(name.key)}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.rows.Remove(name)
	c.rows.Add(name, r)
	for c.bytes += r.cost(name); c.bytes > rowCacheBytes; {
		c.rows.RemoveOldest()
	}
}
