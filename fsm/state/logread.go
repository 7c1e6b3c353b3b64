package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"
)

var errCutRecord = fmt.Errorf("%w: a record of a log is cut", ErrDecode)

// LogRecord is one record of a log.
type LogRecord struct {
	Seq   uint64    // number of the record in the log, from 0; it never changes
	Index uint64    // index of the Raft entry that appended it
	Time  time.Time // the leader's time of that entry; decreases only where the cluster's time was reset
	Data  []byte    // shared: do not change it
}

// LogRange selects records of a log. Zero fields select all.
type LogRange struct {
	From, Before uint64    // From <= number < Before
	Since, Until time.Time // Since <= time < Until
}

func (g *LogRange) before() uint64 {
	return cmp.Or(g.Before, math.MaxUint64)
}

// overlaps reports whether the range may select records between the given numbers and times.
func (g *LogRange) overlaps(first, end uint64, from, to time.Time) bool {
	return end > g.From && first < g.before() && (g.Since.IsZero() || !to.Before(g.Since)) &&
		(g.Until.IsZero() || from.Before(g.Until))
}

// LogEnd returns the number that the next record of a log gets.
func LogEnd(r Reader, log string) uint64 {
	rec := r.row(tableLog, log)
	if rec == nil {
		return 0
	}

	open := mustChunkHead(rec)
	open.skipTo(math.MaxUint64)
	if len(open.body) > 0 {
		panic(corrupt{fmt.Errorf("row %q of a log: %w", rec.key, errCutRecord)})
	}

	return open.first
}

// ReadLog calls each with the selected records of a log, oldest first, until each returns false.
func ReadLog(r Reader, log string, g LogRange, each func(LogRecord) bool) {
	open := r.row(tableLog, log)

	// Most readers want only the newest records, and listing the chunks would read the disk.
	if open != nil && g.From >= mustChunkHead(open).first {
		readChunk(r, open, g, each)
		return
	}

	for _, key := range chunksIn(r, log, g) {
		if rec := r.row(tableLog, key); rec != nil && !readChunk(r, rec, g, each) {
			return
		}
	}

	if open != nil {
		readChunk(r, open, g, each)
	}
}

// ReadLogBack is like ReadLog, but starts with the newest record.
func ReadLogBack(r Reader, log string, g LogRange, each func(LogRecord) bool) {
	keys := append(chunksIn(r, log, g), log)
	for _, key := range slices.Backward(keys) {
		rec := r.row(tableLog, key)
		if rec == nil {
			continue
		}

		var some []LogRecord
		readChunk(r, rec, g, func(l LogRecord) bool {
			some = append(some, l)
			return true
		})

		for _, l := range slices.Backward(some) {
			if !each(l) {
				return
			}
		}
	}
}

// chunksIn returns the keys of the chunks that may contain records whose numbers a LogRange selects.
func chunksIn(r Reader, log string, g LogRange) []string {
	keys := r.keys(tableLog, chunkRange+log)
	end, _ := slices.BinarySearch(keys, chunkKey(log, g.before()))
	first, exact := slices.BinarySearch(keys[:end], chunkKey(log, g.From))
	if !exact {
		first = max(first-1, 0)
	}

	return keys[first:end]
}

// readChunk calls each with the selected records of one row. It returns false if each returned false.
func readChunk(r Reader, rec *record, g LogRange, each func(LogRecord) bool) bool {
	c := mustChunkHead(rec)
	if !c.open {
		if !g.overlaps(c.first, c.first+c.n, c.from, c.to) {
			return true
		}

		c = mustChunk(r, rec)
	}

	c.skipTo(g.From)
	more := true
	err := c.each(func(l LogRecord) bool {
		if !l.deleted() && g.overlaps(l.Seq, l.Seq+1, l.Time, l.Time) {
			more = each(l)
		}

		return more && l.Seq < g.before()
	})
	if err != nil {
		panic(corrupt{fmt.Errorf("row %q of a log: %w", rec.key, err)})
	}

	return more
}

func mustChunk(r Reader, rec *record) *chunk {
	c, err := decodeChunk(rec.value, r.store().dec)
	if err != nil {
		panic(corrupt{fmt.Errorf("row %q of a log: %w", rec.key, err)})
	}

	return c
}

// chunk is a decoded row of a log.
type chunk struct {
	first, n uint64
	from, to time.Time // of the earliest and the latest record
	body     []byte    // records: length, index, time, data
	open     bool
	packed   bool   // the body is a zstd frame
	size     uint64 // size of the uncompressed body
}

// decodeChunkHead decodes the header of a row of a stored log, such as an audit log, and leaves the records undecoded
// in the chunk's body. The header of an open row (the one that receives new records) contains only the number of the
// first record. The header of a full chunk also has the record count and the time span, which lets readers skip the
// chunk without decompressing it. Errors wrap ErrDecode.
func decodeChunkHead(value []byte) (*chunk, error) {
	// Convert only the start of the value, which is enough for any header, to avoid copying the body.
	d := decoder{s: string(value[:min(len(value), 64)])}
	c := &chunk{}
	switch d.byte() {
	case logOpen:
		c.open = true
		first := d.bytes(8)
		if d.err == nil {
			c.first = binary.BigEndian.Uint64([]byte(first))
		}
	case logZstd:
		c.packed = true
		fallthrough
	case logPlain:
		c.first = d.uvarint()
		c.n = d.uvarint()
		c.from = time.Unix(0, d.varint()).UTC()
		c.to = time.Unix(0, d.varint()).UTC()
		if c.packed {
			c.size = d.uvarint()
		}
	default:
		d.fail("unknown format of a log's row")
	}

	// A damaged header must not cause a huge allocation or an overflow.
	if c.size > 2*logChunk || c.n > 2*logChunk || c.first > math.MaxUint64/2 {
		d.fail("impossible size of a log's row")
	}

	if d.err != nil {
		return nil, d.err
	}

	c.body = value[d.off:]
	return c, nil
}

// decodeChunk decodes a row of a stored log, such as an audit log, decompresses it if necessary, and checks that all
// its records are intact. For an open row (the one that receives new records), whose header has no record count or time
// span, it computes them from the records. dec may be nil if the row is not compressed. Errors wrap ErrDecode.
func decodeChunk(value []byte, dec decompressor) (*chunk, error) {
	c, err := decodeChunkHead(value)
	if err != nil {
		return nil, err
	}

	if c.packed {
		if err := c.decompress(dec); err != nil {
			return nil, err
		}
	}

	count := uint64(0)
	err = c.each(func(l LogRecord) bool {
		count++
		if !c.open {
			return true
		}

		// Records are not always in time order, because the cluster's time can be reset.
		if count == 1 || l.Time.Before(c.from) {
			c.from = l.Time
		}

		if l.Time.After(c.to) {
			c.to = l.Time
		}

		return true
	})

	switch {
	case err != nil:
		return nil, err
	case c.open:
		c.n = count
	case c.n != count:
		return nil, fmt.Errorf("%w: %d records of a log, not %d", ErrDecode, count, c.n)
	}

	return c, nil
}

// decompress replaces the chunk's compressed body with the records that it contains.
func (c *chunk) decompress(dec decompressor) error {
	if dec == nil {
		return fmt.Errorf("%w: an open row of a log is compressed", ErrDecode)
	}

	body, err := dec.DecodeAll(c.body, make([]byte, 0, c.size))
	if err != nil {
		return fmt.Errorf("%w: decompress the records of a log: %w", ErrDecode, err)
	}

	if uint64(len(body)) != c.size {
		return fmt.Errorf("%w: %d bytes of a log's records, not %d", ErrDecode, len(body), c.size)
	}

	c.body = body
	c.packed = false
	return nil
}

// skipTo drops the records before a number from an uncompressed chunk, without decoding them. It stops early at a
// damaged record.
func (c *chunk) skipTo(seq uint64) {
	for c.first < seq {
		size, k := binary.Uvarint(c.body)
		if k <= 0 || size > uint64(len(c.body)-k) {
			return
		}

		c.body = c.body[k+int(size):]
		c.first++
	}
}

// each calls f with the records of an uncompressed chunk until f returns false.
func (c *chunk) each(f func(LogRecord) bool) error {
	body := c.body
	for seq := c.first; len(body) > 0; seq++ {
		size, k := binary.Uvarint(body)
		if k <= 0 || size > uint64(len(body)-k) {
			return errCutRecord
		}

		payload := body[k : k+int(size)]
		body = body[k+int(size):]
		index, i := binary.Uvarint(payload)
		nanos, j := binary.Varint(payload[max(i, 0):])
		if i <= 0 || j <= 0 {
			return fmt.Errorf("%w: a record of a log has no index or time", ErrDecode)
		}

		if !f(LogRecord{Seq: seq, Index: index, Time: time.Unix(0, nanos).UTC(), Data: payload[i+j:]}) {
			return nil
		}
	}

	return nil
}

// encode returns the value of a full chunk's row.
func (c *chunk) encode(form byte, body []byte) []byte {
	b := append(make([]byte, 0, 1+5*binary.MaxVarintLen64+len(body)), form)
	b = binary.AppendUvarint(b, c.first)
	b = binary.AppendUvarint(b, c.n)
	b = binary.AppendVarint(b, c.from.UnixNano())
	b = binary.AppendVarint(b, c.to.UnixNano())
	if form == logZstd {
		b = binary.AppendUvarint(b, uint64(len(c.body)))
	}

	return append(b, body...)
}

// LogIndex returns the index of the Raft entry that last appended to a log, or 0. It is much cheaper than LogEnd.
func LogIndex(r Reader, log string) uint64 {
	if rec := r.row(tableLog, log); rec != nil {
		return rec.version.Index
	}

	return 0
}
