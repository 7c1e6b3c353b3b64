package state

import (
	"errors"
	"iter"
	"log/slog"
)

// ErrStorage is wrapped by errors of this node's disk. Unlike ErrDecode, it says nothing about the input.
var ErrStorage = errors.New("this node cannot read or write the rows on its disk")

// Engine opens databases of sorted keys. The package disk implements it, so that programs without a store on disk don't
// have to link a database.
type Engine interface {
	// Open opens the database in a directory, which is a checkpoint or empty.
	Open(dir string, o DatabaseOptions) (Database, error)
	// IsData reports whether a file of a database never changes, and has checksums that reads verify.
	IsData(name string) bool
}

// DatabaseOptions configure a Database.
type DatabaseOptions struct {
	ReadOnly bool // nothing in the directory changes
	Log      *slog.Logger
	Fatal    func(error) // reports damage, or another failure after which the database must not be used
}

// Database is an open database. Its methods are safe for concurrent use, except Close.
type Database interface {
	// Write sets the values of keys, which ascend. A nil value deletes its key. Calls must not overlap.
	Write(entries iter.Seq2[[]byte, []byte]) error
	// Snapshot returns the current state.
	Snapshot() DatabaseSnapshot
	// Checkpoint creates a directory with a durable copy of the current state.
	Checkpoint(dir string) error
	// Compact rewrites the keys from first to last without the deleted ones, unless their files have more than limit
	// bytes.
	Compact(first, last []byte, limit int64) error
	// Size returns the bytes of the database's files.
	Size() int64
	// Close closes the database. Its snapshots must be closed first.
	Close() error
}

// DatabaseSnapshot is an immutable state of a Database. Keys and values are valid only during the call that gets them.
type DatabaseSnapshot interface {
	// Get calls f with the value of a key, if the key exists.
	Get(key []byte, f func(value []byte)) error
	// Scan calls f with the entries from lower to before upper, until f returns false.
	Scan(lower, upper []byte, f func(key, value []byte) bool) error
	Close() error
}
