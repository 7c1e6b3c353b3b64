// Package fsm implements the Raft state machine. It decodes log entries, passes their commits to fsm/state to be
// verified and applied, and connects Raft's snapshots to the store. See DESIGN.md.
package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// entryFormat is the first byte of an encoded entry.
const entryFormat = 1

// ErrDecode is wrapped by all errors of DecodeEntry.
var ErrDecode = errors.New("cannot decode a log entry")

// Kind identifies the type of a log entry.
type Kind uint8

// The kinds of entries.
const (
	KindCommit   Kind = 1 // verifies a commit and applies it
	KindOpenTerm Kind = 2 // opens a term: its leader now serves requests
	KindEpoch    Kind = 3 // starts an epoch: after bootstrap, restore or recovery without quorum
)

// Entry is a Raft log entry, as created by the leader. Fields that its kind doesn't use are zero.
type Entry struct {
	Kind   Kind
	Time   time.Time // the leader's clock; ignored if it is earlier than the state's time
	Commit []byte    // encoded by its proposer
	Term   uint64    // the term to open
	Node   string    // the leader of that term
	Epoch  uint64    // the epoch to start, or 0 for the next one
}

// Encode appends the encoded entry to buf: format, kind, the time in Unix nanoseconds as 8 bytes, then the commit, the
// term and node, or the epoch. Term and epoch are uvarints.
func (e *Entry) Encode(buf []byte) []byte {
	buf = append(buf, entryFormat, byte(e.Kind))
	buf = binary.BigEndian.AppendUint64(buf, uint64(e.Time.UnixNano()))
	switch e.Kind {
	case KindCommit:
		buf = append(buf, e.Commit...)
	case KindOpenTerm:
		buf = binary.AppendUvarint(buf, e.Term)
		buf = append(buf, e.Node...)
	case KindEpoch:
		buf = binary.AppendUvarint(buf, e.Epoch)
	}

	return buf
}

// DecodeEntry decodes a log entry in the format written by Entry.Encode. The returned Commit field aliases data. All
// errors wrap ErrDecode, including those for a format or kind from a newer version.
func DecodeEntry(data []byte) (*Entry, error) {
	// The header has a format byte, a kind byte and an 8-byte timestamp.
	if len(data) < 10 {
		return nil, fmt.Errorf("%w: %d bytes are too short", ErrDecode, len(data))
	}

	if data[0] != entryFormat {
		return nil, fmt.Errorf("%w of format %d: this node knows format %d", ErrDecode, data[0], entryFormat)
	}

	e := &Entry{Kind: Kind(data[1]), Time: time.Unix(0, int64(binary.BigEndian.Uint64(data[2:]))).UTC()}
	rest := data[10:]
	var ok bool
	switch e.Kind {
	case KindCommit:
		e.Commit = rest
	case KindOpenTerm:
		if e.Term, rest, ok = cutUvarint(rest); !ok {
			return nil, fmt.Errorf("%w: the term is missing", ErrDecode)
		}

		e.Node = string(rest)
	case KindEpoch:
		if e.Epoch, rest, ok = cutUvarint(rest); !ok || len(rest) > 0 {
			return nil, fmt.Errorf("%w: the epoch is missing, or bytes follow it", ErrDecode)
		}
	default:
		return nil, fmt.Errorf("%w of kind %d, which this node does not know", ErrDecode, e.Kind)
	}

	return e, nil
}

func cutUvarint(b []byte) (uint64, []byte, bool) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, nil, false
	}

	return v, b[n:], true
}
