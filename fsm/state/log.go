package state

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// A log is an append-only list of records under a name, such as the audit log of an organization. The state machine
// appends the records in the order of the raft log, so writers of one log never conflict. The records are stored in an
// internal table, in one open row that grows and in full chunks. A background task of the leader compresses chunks and
// deletes old ones (LogCompactor).
const (
	tableLog = "_log"
	// logChunk is the size of a full chunk. It must never change, because all nodes must cut chunks alike.
	logChunk = 32 << 10
	// MaxLogRecord is the maximum size of a record in bytes.
	MaxLogRecord = 16 << 10

	logSeparator = "#"     // in the key of a chunk, between the log's name and the number of the first record
	openRange    = "open"  // range of the open rows
	plainRange   = "plain" // range of the uncompressed chunks
	chunkRange   = "log/"  // followed by the log's name: range of its chunks
)

// The first byte of a log's row, and what follows it.
const (
	logOpen  byte = 1 // number of the first record (8 bytes), records
	logPlain byte = 2 // number of the first record, count, times of the first and last record, records
	logZstd  byte = 3 // the same, but the uncompressed size and a zstd frame instead of the records
)

// LogAppend appends a record to a log as part of a commit. The state machine adds the index and time of the log entry.
type LogAppend struct {
	Log  string
	Data []byte
}

// AppendLog appends a record to a log within the transaction. It causes no conflicts. It fails with model.Invalid if
// the name is invalid or the record too long.
func AppendLog(tx *Tx, log string, data []byte) error {
	n := LogAppend{Log: log, Data: data}
	if !n.wellFormed() {
		return model.Errorf(model.Invalid, "a record of %d bytes for the log %q is invalid: the maximum is %d bytes, "+
			"and the name must not be empty or contain NUL or %s",
			len(data), log, MaxLogRecord, logSeparator)
	}

	tx.appends = append(tx.appends, n)
	return nil
}

func (n *LogAppend) wellFormed() bool {
	return n.Log != "" && !strings.Contains(n.Log, sep) &&
		!strings.Contains(n.Log, logSeparator) && len(n.Data) <= MaxLogRecord
}

func (n *LogAppend) size() int { return len(n.Log) + len(n.Data) + 6 }

// chunkKey returns the key of the chunk whose first record has the given number. Keys sort by this number.
func chunkKey(log string, first uint64) string {
	return fmt.Sprintf("%s%s%016x", log, logSeparator, first)
}

// openHead is the size of the header of an open row.
const openHead = 9

// appendLog adds a record to an application-level log, such as an audit log. A log consists of full chunks and one open
// row, which receives the record, stamped with the index and time of the current Raft entry. If the record would make
// the row exceed logChunk, the existing records first move into a new chunk.
//
// The row's value grows in place to avoid copying it for each record. That is safe because older views see the same
// array only up to their own length, and only the goroutine that applies the log appends to it.
func (b *Batch) appendLog(n *LogAppend) error {
	var buf [2 * binary.MaxVarintLen64]byte
	stamp := binary.AppendVarint(binary.AppendUvarint(buf[:0], b.next.index), b.next.time)
	size := len(stamp) + len(n.Data)
	old, err := b.row(tableLog, n.Log)
	if err != nil {
		return err
	}

	// The header of an open row holds the number of its first record, which is 0 in a new log.
	rec := &record{
		table:   tableLog,
		ranges:  []string{openRange},
		value:   binary.BigEndian.AppendUint64([]byte{logOpen}, 0),
		version: Version{Index: b.next.index},
	}

	if old == nil {
		rec.key = strings.Clone(n.Log)
	} else {
		rec.key = old.key
		rec.ranges = old.ranges
		rec.value = old.value
	}

	if len(rec.value) > openHead && len(rec.value)+size > logChunk {
		next, err := b.closeChunk(rec)
		if err != nil {
			return fmt.Errorf("close a chunk of log %q: %w", n.Log, err)
		}

		rec.value = binary.BigEndian.AppendUint64([]byte{logOpen}, next)
	}

	// At least double the capacity, so that appending takes amortized constant time.
	if need := binary.MaxVarintLen32 + size; cap(rec.value)-len(rec.value) < need {
		rec.value = slices.Grow(rec.value, max(need, len(rec.value)))
	}

	rec.value = append(append(binary.AppendUvarint(rec.value, uint64(size)), stamp...), n.Data...)
	b.replace(old, rec)
	return nil
}

// closeChunk copies the records of the open row into a new chunk. It returns the number of the next record.
func (b *Batch) closeChunk(open *record) (next uint64, err error) {
	c, err := decodeChunk(open.value, nil)
	if err != nil {
		return 0, err
	}

	b.replace(nil, &record{
		table:   tableLog,
		key:     chunkKey(open.key, c.first),
		ranges:  []string{chunkRange + open.key, plainRange},
		value:   c.encode(logPlain, c.body),
		version: Version{Index: b.next.index},
	})

	return c.first + c.n, nil
}
