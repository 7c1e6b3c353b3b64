package state

import (
	"encoding/hex"
	"fmt"
)

// MaxCommit is the maximum size of an encoded commit in bytes. Split larger changes. Run stores large contents in
// commits of their own.
const MaxCommit = 256 << 10

// MaxLargeCommit replaces MaxCommit after Tx.AllowLarge. It must fit a message between nodes.
const MaxLargeCommit = 768 << 10

// ID identifies a commit. A commit that is proposed again with the same ID is applied only once.
type ID [16]byte

// String returns the ID in hex.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// ReadKind says what was read of a row or range, and so which changes conflict with the read.
type ReadKind uint8

// The kinds of reads.
const (
	ReadRow     ReadKind = 1 // a row, present or absent: conflicts with its creation, edit and deletion
	ReadExists  ReadKind = 2 // whether a row exists: conflicts with its creation and deletion
	ReadMembers ReadKind = 3 // the keys of a range: conflicts with rows that enter or leave it
	ReadContent ReadKind = 4 // the rows of a range: conflicts with their edits, too
)

// Read is one thing that must not have changed since the commit's Base. Name is the key of a row or the name of a
// range.
type Read struct {
	Kind  ReadKind
	Table string
	Name  string
}

// Write puts or deletes one row. It is verified like a ReadRow of that row.
type Write struct {
	Table  string
	Key    string
	Delete bool
	Create bool     // the row does not exist yet
	Ranges []string // the ranges that the new row is in
	Value  []byte
}

// Commit is an optimistic transaction as it is stored in the log.
type Commit struct {
	ID      ID
	Base    uint64 // raft index of the view that the transaction read
	Epoch   uint64 // epoch of that view; the commit is refused in any other
	Term    uint64 // if not 0, the commit is refused once a later Raft term is open
	Schema  uint32
	Actor   string // who made the change, for events
	Reads   []Read
	Writes  []Write
	Events  []WriteEvent
	Appends []LogAppend
}

// WriteEvent makes the state machine emit an event about a write. It holds the fields of the event that cannot be
// derived from the write.
type WriteEvent struct {
	Write  int    // index in the commit's Writes; ascending
	Org    string // the organization's id, or ""
	Object string // the changed object; "" means the row's key
	Note   string // see TableOptions.Note
	Kind   string // see TableOptions.Kind
	Path   string // see WithPaths
}

// Outcome is the result of proposing a commit.
type Outcome uint8

// The outcomes. Only Applied changes the state.
const (
	// Applied means that the commit is in effect.
	Applied Outcome = 1
	// Conflict means that something the commit read has changed. Run the transaction again on a newer view.
	Conflict Outcome = 2
	// TooOld means that the changes since the commit's Base are no longer known. Run the transaction again, unless this
	// commit may already have been applied.
	TooOld Outcome = 3
	// Fenced means that a leader's duty from an earlier term proposed the commit.
	Fenced Outcome = 4
	// Malformed means that the commit is invalid or contradicts the stored rows, which is a bug in the proposer.
	Malformed Outcome = 5
)

// String returns the name of the outcome.
func (o Outcome) String() string {
	switch o {
	case Applied:
		return "applied"
	case Conflict:
		return "conflict"
	case TooOld:
		return "too old"
	case Fenced:
		return "fenced"
	case Malformed:
		return "malformed"
	}

	return fmt.Sprintf("outcome %d", uint8(o))
}

// Result is the response to a proposed commit.
type Result struct {
	Outcome Outcome
	// Index is the log entry that applied or refused the commit. A view of at least this index shows why it was
	// refused.
	Index uint64
	Pos   uint32 // position of the commit's first write in that entry
	// ConflictKey names the changed row or range as "table name". It is set for conflicts only.
	ConflictKey string
}
