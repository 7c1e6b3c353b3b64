// Package fsm implements the state machine of the raft log. It decodes log entries, lets fsm/state verify and apply
// their commits, and writes snapshots. See DESIGN.md.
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

// Kind says what an entry does.
type Kind uint8

// The kinds of entries.
const (
	KindCommit   Kind = 1 // verifies a commit and applies it
	KindOpenTerm Kind = 2 // opens a term: its leader now serves requests
	KindEpoch    Kind = 3 // starts an epoch: after bootstrap, restore or recovery without quorum
)

// Entry is a log entry, made by the leader. Fields that its kind does not use are zero.
type Entry struct {
	Kind   Kind
	Time   time.Time // the leader's; ignored if it is before that of the state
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

// DecodeEntry decodes an entry. The commit refers to data.
func DecodeEntry(data []byte) (*Entry, error) {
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
