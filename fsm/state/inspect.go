package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
)

// SnapshotContents describes what a snapshot contains, as far as it could be read.
type SnapshotContents struct {
	SnapshotInfo
	Bytes   uint64               // compressed size
	SHA256  string               // checksum of the whole file, in hex
	Tables  map[string]TableSize // by name
	Changes int                  // changes in the change history
	Commits int                  // commits in the change history
}

// TableSize is the size of one table in a snapshot.
type TableSize struct {
	Rows  uint64 `json:"rows"`
	Bytes uint64 `json:"bytes"` // size of the values before compression
}

// RawRow is a row as it is stored.
type RawRow struct {
	Table, Key string
	Ranges     []string
	Version    Version
	Value      []byte // JSON, possibly encrypted, except in the store's own tables, whose names begin with an underscore
}

// Inspect reads and verifies a snapshot, and returns statistics about it. If each is not nil, Inspect calls it with
// every row and returns its error unchanged. For a damaged snapshot, Inspect describes what precedes the damage, and
// returns an error that wraps ErrDecode and says where the damage is.
func Inspect(r io.Reader, each func(RawRow) error) (*SnapshotContents, error) {
	c := &SnapshotContents{Tables: map[string]TableSize{}}
	sum := sha256.New()
	size := new(counter)
	whole := io.TeeReader(r, io.MultiWriter(sum, size))
	l := &loader{
		maxSchema: Schema,
		row: func(rec *record) error {
			t := c.Tables[rec.table]
			t.Rows++
			t.Bytes += uint64(len(rec.value))
			c.Tables[rec.table] = t
			if each == nil {
				return nil
			}

			return each(rec.raw())
		},
	}

	err := l.read(whole, snapMagic, l.record)
	bytesRead := *size

	// Read the rest even after damage, so that the size and the checksum describe the whole file.
	_, restErr := io.Copy(io.Discard, whole)
	err = cmp.Or(err, restErr)

	c.SnapshotInfo = l.info
	c.Bytes = uint64(*size)
	c.SHA256 = hex.EncodeToString(sum.Sum(nil))
	if l.history != nil {
		for _, g := range l.history.generations {
			c.Changes += len(g.changes)
			c.Commits += len(g.applied)
		}
	}

	if !errors.Is(err, ErrDecode) {
		return c, err
	}

	where := "at its beginning"
	if l.last != nil {
		where = fmt.Sprintf("after %d whole records (%d rows, the last %s %q), before byte %d of %d",
			l.records, l.info.Rows, l.last.table, l.last.key, bytesRead, c.Bytes)
	}

	return c, fmt.Errorf("the backup is damaged %s: %w", where, err)
}

// counter counts the bytes that are written to it.
type counter uint64

// Write implements io.Writer.
func (c *counter) Write(p []byte) (int, error) {
	*c += counter(len(p))
	return len(p), nil
}

func (r *record) raw() RawRow {
	return RawRow{Table: r.table, Key: r.key, Ranges: r.ranges, Version: r.version, Value: r.value}
}

// Rows calls f with every row of the view, sorted by table and key, until f returns an error. Do not change the values.
func Rows(v *View, f func(RawRow) error) error {
	return v.pub.each("", func(rec *record) error { return f(rec.raw()) })
}
