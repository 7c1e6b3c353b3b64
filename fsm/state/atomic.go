package state

import (
	"errors"
	"slices"
	"strings"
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
	contentBytes := tx.contentBytes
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
	tx.contentBytes = contentBytes
	tx.notes = tx.notes[:notes]
	tx.dropResults()
	return err
}

// Scratch runs fn, and then discards the rows that fn has put or deleted. Unlike Atomic, it keeps the contents and
// notes that fn has added, so a RowSet that fn has captured stays valid.
func (tx *Tx) Scratch(fn func() error) error {
	saved := make(map[rowName]pending, len(tx.writes))
	for name, p := range tx.writes {
		saved[name] = *p
	}

	err := fn()
	for name, p := range tx.writes {
		switch old, ok := saved[name]; {
		case IsSystemTable(name.table):
		case ok:
			*p = old
		default:
			tx.track(ReadRow, name.table, name.key)
			delete(tx.writes, name)
		}
	}

	tx.dropResults()
	return err
}

// IsSystemTable reports whether a table belongs to the store itself, such as the table of contents.
func IsSystemTable(table string) bool { return strings.HasPrefix(table, "_") }

// errDiscard makes Tx.Atomic discard the writes of a function that succeeded.
var errDiscard = errors.New("discarded")

// RunAndDiscard runs fn, and then discards its writes as if it had failed in Atomic. It returns fn's error.
func (tx *Tx) RunAndDiscard(fn func() error) error {
	err := tx.Atomic(func() error {
		if err := fn(); err != nil {
			return err
		}

		return errDiscard
	})
	if errors.Is(err, errDiscard) {
		return nil
	}

	return err
}
