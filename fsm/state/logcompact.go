package state

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// LogRetention says how much of a log to keep. A LogCompactor deletes the oldest chunks beyond any limit, but keeps the
// open row. Zero fields set no limit.
type LogRetention struct {
	Bytes  int           // total size of the chunks as they are stored
	Age    time.Duration // maximum age of the newest record in a chunk
	Delete bool          // delete the whole log
	// Author returns who caused a record. If it is set, Bytes is divided fairly between authors.
	Author func(record []byte) Author
	// HoldFrom, if set, returns the number of the first record that must be kept despite all other fields. The chunks that
	// it holds don't count toward Bytes.
	HoldFrom func() uint64
}

// CompactedLogs is the result of LogCompactor.Compact.
type CompactedLogs struct {
	CompressedChunks int
	DeletedChunks    int // includes chunks that were rewritten with fewer records
	DeletedLogs      int
}

// maxChunks is the maximum number of chunks that one commit compresses.
const maxChunks = 12

// UncompressedChunks returns the number of chunks that are not compressed yet.
func UncompressedChunks(r Reader) int { return len(r.keys(tableLog, plainRange)) }

// CompressLogs compresses all uncompressed chunks, in commits of limited size, and returns their number. After an
// error, the next call continues.
func CompressLogs(ctx context.Context, u Updater, v *View) (compressed int, err error) {
	for keys := v.keys(tableLog, plainRange); len(keys) > 0; {
		done := 0
		n := 0
		if err := u.Update(ctx, func(tx *Tx) (err error) {
			done, n, err = compressChunks(tx, keys)
			return err
		}); err != nil {
			return compressed, fmt.Errorf("compress records of logs: %w", err)
		}

		keys = keys[done:]
		compressed += n
	}

	return compressed, nil
}

// LogCompactor compresses logs and applies their retention. It reads the chunks of a log again only when the log may
// have reached a limit. The zero value is ready to use. Use a new one for each term of leadership. It is not safe for
// concurrent use.
type LogCompactor struct {
	at    Position
	sizes map[string]logSize
}

// logSize describes the chunks of a log that was within its limits.
type logSize struct {
	chunks, bytes int
	oldest        time.Time // the earliest end of a chunk
}

// isWithin reports whether a log is certain to be within a retention.
func (s logSize) isWithin(k LogRetention, now time.Time) bool {
	return !k.Delete && (k.Bytes == 0 || s.bytes <= k.Bytes) && (k.Age == 0 || s.chunks == 0 || now.Sub(s.oldest) <= k.Age)
}

// Compact compresses the uncompressed chunks of all stored logs, such as audit logs, and deletes the records that
// exceed the retention that keep returns for each log. It works in commits of limited size, and after an error the next
// call continues where this one stopped.
//
// Measuring a log reads all its chunks, possibly from disk. Compact therefore remembers an upper bound for the size of
// each log, and measures the log again only when that bound is unknown or exceeds the retention.
func (c *LogCompactor) Compact(
	ctx context.Context, u Updater, v *View, keep func(log string) LogRetention,
) (CompactedLogs, error) {
	var out CompactedLogs
	n, err := CompressLogs(ctx, u, v)
	out.CompressedChunks = n
	if err != nil {
		return out, err
	}

	changed := v.DifferenceFrom(c.at)
	known := c.sizes
	c.at = v.Position()
	c.sizes = map[string]logSize{}

	// Every log has exactly one open row, whose key is the log's name.
	for _, log := range v.keys(tableLog, openRange) {
		retention := keep(log)
		size, hasBound := known[log]
		if hasBound && changed.Affects(Dependencies{changeKeyOf(changeMembers, tableLog, chunkRange+log)}) {
			// The log's set of chunks has changed. Count each new chunk with the largest possible size instead of reading it. If
			// chunks have disappeared, or there were none before, give up the bound and measure again.
			added := len(v.keys(tableLog, chunkRange+log)) - size.chunks
			hasBound = size.chunks > 0 && added >= 0
			size.chunks += added
			size.bytes += added * 2 * logChunk
		}

		if !retention.Delete && (!hasBound || !size.isWithin(retention, v.Now())) {
			size = measureLog(v, log)
		}

		if size.isWithin(retention, v.Now()) {
			c.sizes[log] = size
		} else if err := applyRetention(ctx, u, v, log, retention, &out); err != nil {
			return out, err
		}
	}

	return out, nil
}

func measureLog(v *View, log string) (s logSize) {
	for _, key := range v.keys(tableLog, chunkRange+log) {
		rec := v.row(tableLog, key)
		if to := mustChunkHead(rec).to; s.chunks == 0 || to.Before(s.oldest) {
			s.oldest = to
		}

		s.chunks++
		s.bytes += len(rec.value)
	}

	return s
}

func mustChunkHead(rec *record) *chunk {
	c, err := decodeChunkHead(rec.value)
	if err != nil {
		panic(corrupt{fmt.Errorf("row %q of a log: %w", rec.key, err)})
	}

	return c
}

// applyRetention deletes the parts of a stored log, such as an audit log, that exceed the retention k, and adds the
// counts to out. It first deletes whole expired chunks. If k divides the size limit between authors, it then trims
// individual records. If k.Delete is set, it finally deletes the open row (the one that receives new records), which
// removes the log.
func applyRetention(ctx context.Context, u Updater, v *View, log string, k LogRetention, out *CompactedLogs) error {
	chunks := v.keys(tableLog, chunkRange+log)
	if k.HoldFrom != nil {
		first := k.HoldFrom()
		chunks = chunksBefore(v, log, first)
		k.Delete = k.Delete && first >= LogEnd(v, log)
	}

	drop := expiredChunks(v, chunks, k)
	for keys := range slices.Chunk(drop, 4*maxChunks) {
		if err := u.Update(ctx, func(tx *Tx) error { return deleteLogRows(tx, keys) }); err != nil {
			return fmt.Errorf("delete old records of log %q: %w", log, err)
		}
	}

	out.DeletedChunks += len(drop)
	if k.Author != nil && k.Bytes > 0 {
		n, err := trimLog(ctx, u, v, chunks[len(drop):], k)
		out.DeletedChunks += n
		if err != nil {
			return fmt.Errorf("trim log %q: %w", log, err)
		}
	}

	if !k.Delete {
		return nil
	}

	if err := u.Update(ctx, func(tx *Tx) error { return deleteLogRows(tx, []string{log}) }); err != nil {
		return fmt.Errorf("delete log %q: %w", log, err)
	}

	out.DeletedLogs++
	return nil
}

// compressChunks compresses the log chunks with the given keys, in order, until the commit is full. It always handles
// at least one key. It returns how many keys it has handled and how many chunks it compressed. The numbers differ if a
// chunk was deleted in the meantime.
func compressChunks(tx *Tx, keys []string) (handled, compressed int, err error) {
	size := 0
	for i, key := range keys {
		if i == maxChunks || size > MaxCommit/2 {
			return i, compressed, nil
		}

		rec := tx.row(tableLog, key)
		if rec == nil {
			continue
		}

		c, err := decodeChunk(rec.value, tx.store().dec)
		if err != nil {
			return 0, 0, fmt.Errorf("row %q of a log: %w", key, err)
		}

		if err := putCompressed(tx, rec, c); err != nil {
			return 0, 0, err
		}

		compressed++
		size += len(tx.row(tableLog, key).value)
	}

	return len(keys), compressed, nil
}

// putCompressed replaces the row of a chunk.
func putCompressed(tx *Tx, rec *record, c *chunk) error {
	ranges := slices.DeleteFunc(slices.Clone(rec.ranges), func(r string) bool { return r == plainRange })
	return tx.put(&record{
		table:  tableLog,
		key:    rec.key,
		ranges: ranges,
		value:  c.encode(logZstd, tx.store().enc.EncodeAll(c.body, nil)),
	}, "", "")
}

// chunksBefore returns the keys of a log's chunks whose records all have a number below end.
func chunksBefore(v *View, log string, end uint64) []string {
	keys := v.keys(tableLog, chunkRange+log)
	n, _ := slices.BinarySearch(keys, chunkKey(log, end))
	if n > 0 {
		if last := mustChunkHead(v.row(tableLog, keys[n-1])); last.first+last.n > end {
			n--
		}
	}

	return keys[:n]
}

// LogChunk describes a part of a log that is stored as one row.
type LogChunk struct {
	End   uint64 // number of the first record after it
	Bytes int    // as stored
}

// LogChunksFrom returns the full chunks of a log that contain the record with the number first, or later ones.
func LogChunksFrom(v *View, log string, first uint64) (chunks []LogChunk) {
	for _, key := range v.keys(tableLog, chunkRange+log)[len(chunksBefore(v, log, first)):] {
		rec := v.row(tableLog, key)
		head := mustChunkHead(rec)
		chunks = append(chunks, LogChunk{End: head.first + head.n, Bytes: len(rec.value)})
	}

	return chunks
}

// expiredChunks returns the chunks among keys that exceed the retention. keys are a log's first chunks.
func expiredChunks(v *View, keys []string, k LogRetention) []string {
	if k.Delete {
		return keys
	}

	bytes := 0
	for i, key := range slices.Backward(keys) {
		rec := v.row(tableLog, key)
		if rec == nil {
			continue
		}

		bytes += len(rec.value)
		tooLarge := k.Bytes > 0 && k.Author == nil && bytes > k.Bytes // With authors, trimLog enforces the size.
		if tooLarge || (k.Age > 0 && v.Now().Sub(mustChunkHead(rec).to) > k.Age) {
			return keys[:i+1]
		}
	}

	return nil
}

func deleteLogRows(tx *Tx, keys []string) error {
	for _, key := range keys {
		if tx.row(tableLog, key) != nil {
			tx.pending(tableLog, key).rec = nil
		}
	}

	return nil
}

// Logs returns the sorted names of all logs.
func Logs(r Reader) []string { return r.keys(tableLog, openRange) }
