package state

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
)

// undoFormat is the first byte of an undo record.
const undoFormat byte = 1

// Undo returns an undo record: the rows that the transaction has changed so far, as they were before it. ViewWithUndo
// can use it later and on other nodes. It omits the store's own tables and those in without. The record is not
// encrypted: the caller must seal it.
func Undo(tx *Tx, without ...string) []byte {
	rows := tx.sorted(func(p *pending) bool {
		return !strings.HasPrefix(p.table, "_") && !slices.Contains(without, p.table)
	})
	b := binary.AppendUvarint([]byte{undoFormat}, uint64(len(rows)))
	for _, p := range rows {
		b = appendText(appendText(b, p.table), p.key)
		if p.old == nil {
			b = append(b, 0)
			continue
		}

		b = appendTexts(append(b, 1), p.old.ranges)
		b = appendText(b, string(mustOpenValue(tx, p.old))) // decrypted, as the key may have been rotated by then
	}

	return b
}

// ViewWithUndo returns a reader of a view in which the writes of an undo record are undone, and all others kept. The
// error wraps ErrDecode.
func ViewWithUndo(v *View, undo []byte) (Reader, error) {
	tx := DryRun(v, "")
	d := decoder{s: string(undo)}
	if d.byte() != undoFormat {
		d.fail("unknown format of an undo record")
	}

	for n := d.uvarint(); n > 0 && d.err == nil; n-- {
		table := d.text()
		key := d.text()
		var rec *record
		if d.byte() == 1 {
			rec = &record{table: table, key: key, ranges: d.texts(), value: d.data(), plaintext: true}
		}

		tx.set(tx.pending(table, key), rec)
	}

	if err := d.end(); err != nil {
		return nil, fmt.Errorf("undo: %w", err)
	}

	return tx.Untracked(), nil
}

// Atomic runs fn like a nested transaction. If fn returns an error, Atomic discards the rows, log records, contents and
// notes that fn added, and returns the error. The transaction can then continue. Everything that fn read is still
// verified, because the failure may have depended on it.
func (tx *Tx) Atomic(fn func() error) error {
	saved := make(map[rowName]pending, len(tx.writes))
	for name, p := range tx.writes {
		saved[name] = *p
	}

	appends := slices.Clone(tx.appends)
	contents := len(tx.contents)
	notes := len(tx.notes)
	err := fn()
	if err == nil {
		return nil
	}

	for name, p := range tx.writes {
		if old, ok := saved[name]; ok {
			*p = old
		} else {
			// A write is also verified as a read of its row. Keep that read when the write is discarded.
			tx.track(ReadRow, name.table, name.key)
			delete(tx.writes, name)
		}
	}

	tx.appends = appends
	tx.contents = tx.contents[:contents]
	tx.notes = tx.notes[:notes]
	tx.cached = nil // Cached values may reflect the discarded writes.
	return err
}
