package state

import (
	"slices"
)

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
