package state

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/s2"
)

// A snapshot is a magic string and a stream of records that is compressed with S2. A record is a tag byte, a length as
// a uvarint, and the payload. The first is the meta record, which starts with the schema; the last is the end record,
// with the number of rows. Readers refuse unknown tags, because all records are needed to verify commits as other nodes
// do. The last chunk of the S2 stream is of a type that S2 skips: it holds the CRC-32C of all bytes before it.
//
// Nodes that have applied the same log entries write identical snapshots.
const (
	snapMagic = "musterS1"

	tagMeta       byte = 1
	tagEvents     byte = 2
	tagRow        byte = 3
	tagGeneration byte = 4 // of the change history; its changes and commits follow
	tagChanges    byte = 5
	tagCommits    byte = 6
	tagEnd        byte = 255 // the tags that are skipped here occur only in checkpoints

	snapBatch  = 64 << 10 // approximate size of a record of events, changes or commits
	snapRecord = 8 << 20  // maximum size of a record
	// snapBlock makes S2 work within the processor's first cache, which is several times as fast. Similar rows are near
	// each other, as they are sorted by table and key.
	snapBlock = 16 << 10
	sumChunk  = 0x80 // S2 chunk type of the checksum
)

// SnapshotInfo describes a snapshot.
type SnapshotInfo struct {
	Index uint64
	Term  uint64
	Epoch uint64
	Time  time.Time
	Rows  uint64
	// Schema is the cluster's schema, SchemaVersion the version of Muster that raised it.
	Schema        uint32
	SchemaVersion string
}

// Snapshot is the state at one raft index. Taking one copies very little. It can be written while log entries are
// applied.
type Snapshot struct {
	st      *Store
	pub     *published
	history *history
}

// Snapshot returns a snapshot of the current state.
func (s *Store) Snapshot() *Snapshot {
	s.historyMu.RLock()
	defer s.historyMu.RUnlock()
	return &Snapshot{st: s, pub: s.pub.Load(), history: s.history.clone()}
}

// Info describes the snapshot, except for the number of rows.
func (sn *Snapshot) Info() SnapshotInfo {
	info := SnapshotInfo{
		Index:  sn.pub.index,
		Term:   sn.pub.term,
		Epoch:  sn.pub.epoch,
		Time:   time.Unix(0, sn.pub.time).UTC(),
		Schema: sn.pub.schema,
	}

	if rec := sn.pub.row(tableSchema, schemaKey); rec != nil {
		_, info.SchemaVersion, _ = decodeSchema(rec.value) // it was verified when it was applied
	}

	return info
}

// Write writes the snapshot to w. It pauses while the node applies log entries, so that commits get the processor.
func (sn *Snapshot) Write(w io.Writer) error {
	err := writeRecords(w, snapMagic, func(out *recordWriter) error {
		sn.writeMeta(out)
		return sn.writeRest(out, func(row func(*record) error) error { return sn.pub.each("", row) })
	})
	if err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}

	return nil
}

// writeRecords writes a magic string, the compressed records of f, and the checksum.
func writeRecords(w io.Writer, magic string, f func(*recordWriter) error) error {
	sum := crc32.New(castagnoli)
	both := io.MultiWriter(w, sum)
	if _, err := io.WriteString(both, magic); err != nil {
		return err
	}

	z := s2.NewWriter(both, s2.WriterBlockSize(snapBlock), s2.WriterConcurrency(2))
	if err := errors.Join(f(&recordWriter{w: z}), z.Close()); err != nil {
		return err
	}

	if _, err := both.Write([]byte{sumChunk, crc32.Size, 0, 0}); err != nil {
		return err
	}

	_, err := w.Write(sum.Sum(nil))
	return err
}

func (sn *Snapshot) writeMeta(out *recordWriter) {
	r := &sn.pub.ring
	b := encodeSchema(sn.pub.schema, sn.Info().SchemaVersion)
	for _, v := range []uint64{sn.pub.index, sn.pub.term, sn.pub.epoch, uint64(sn.pub.time), uint64(sn.history.window),
		uint64(r.limit), r.floor.Index, uint64(r.floor.Pos)} {
		b = binary.AppendUvarint(b, v)
	}

	out.record(tagMeta, b)
}

// writeRest writes everything that follows the header records of a snapshot: the events, the rows, the change history
// (from which conflicts are detected) and the end record. The function each supplies the rows, which lets checkpoints
// write only the rows in memory. While writing rows, it pauses whenever the node is applying log entries.
func (sn *Snapshot) writeRest(out *recordWriter, each func(func(*record) error) error) error {
	for i := range sn.pub.ring.list {
		out.append(tagEvents, sn.pub.ring.list[i].encode)
	}

	var b []byte
	rows := uint64(0)
	pace := pacer{st: sn.st, index: sn.st.AppliedIndex(), start: time.Now()}
	err := each(func(rec *record) error {
		b = rec.encode(b[:0])
		out.record(tagRow, b)
		rows++
		return errors.Join(out.err, pace.step(context.Background()))
	})
	if err != nil {
		return err
	}

	// Sort the maps, so that nodes with the same state write identical bytes.
	for _, g := range sn.history.generations {
		out.record(tagGeneration, binary.AppendUvarint(nil, g.begin))
		for _, k := range slices.Sorted(maps.Keys(g.changes)) {
			out.append(tagChanges, func(b []byte) []byte {
				return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(k)), g.changes[k])
			})
		}

		for _, id := range slices.SortedFunc(maps.Keys(g.applied), func(a, b ID) int { return bytes.Compare(a[:], b[:]) }) {
			p := g.applied[id]
			out.append(tagCommits, func(b []byte) []byte {
				return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(append(b, id[:]...), p.Index), uint64(p.Pos))
			})
		}
	}

	out.flush()
	out.record(tagEnd, binary.AppendUvarint(nil, rows))
	return out.err
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// recordWriter writes records and keeps the first error.
type recordWriter struct {
	w     io.Writer
	buf   []byte
	tag   byte // tag of the record that batch will become
	batch []byte
	err   error
}

func (o *recordWriter) record(tag byte, payload []byte) {
	if tag != o.tag {
		o.flush()
	}

	if o.err == nil {
		o.buf = append(binary.AppendUvarint(append(o.buf[:0], tag), uint64(len(payload))), payload...)
		_, o.err = o.w.Write(o.buf)
	}
}

// append adds an item to a batch that becomes one record.
func (o *recordWriter) append(tag byte, encode func(b []byte) []byte) {
	if tag != o.tag || len(o.batch) >= snapBatch {
		o.flush()
	}

	o.batch = encode(o.batch)
	o.tag = tag
}

// flush writes the batch.
func (o *recordWriter) flush() {
	if batch := o.batch; len(batch) > 0 {
		o.batch = nil
		o.record(o.tag, batch)
		o.batch = batch[:0]
	}
}

func (r *record) encode(b []byte) []byte {
	b = appendTexts(appendText(appendText(b, r.table), r.key), r.ranges)
	b = binary.AppendUvarint(binary.AppendUvarint(b, r.version.Index), uint64(r.version.Pos))
	return append(b, r.value...)
}

// decodeRecord decodes a row. It copies names and value separately, so that neither keeps the other in memory.
func decodeRecord(payload []byte) (*record, error) {
	d := decoder{s: string(payload)}
	r := &record{
		table:   intern(d.text()),
		key:     strings.Clone(d.text()),
		ranges:  cloneStrings(d.texts()),
		version: Version{Index: d.uvarint(), Pos: d.uint32()},
	}
	if d.err != nil {
		return nil, d.err
	}

	r.value = bytes.Clone(payload[d.off:])
	if checkNames(r.table, r.key, r.ranges) != nil || !isAscending(r.ranges) {
		return nil, fmt.Errorf("%w: malformed names of a row", ErrDecode)
	}

	return r, nil
}

func (e *Event) encode(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, e.Version.Index), uint64(e.Version.Pos))
	b = binary.AppendVarint(b, e.Time.UnixNano())
	b = appendText(appendText(appendText(b, e.Org), e.Kind), e.Object)
	return appendText(appendText(appendText(b, e.Actor), e.Note), e.Path)
}

// loader reads a snapshot.
type loader struct {
	maxSchema uint32              // the latest known schema
	row       func(*record) error // called with each row
	info      SnapshotInfo
	ring      ring
	history   *history // nil before the meta record
	records   int
	last      *record // the last row that was read completely
}

// read reads a snapshot or a checkpoint's memoryFile, which must start with the given magic string. It calls record for
// each record except the end record, and finally verifies the row count and the checksum. The caller must therefore
// discard what it has received if read fails. Errors for damaged input wrap ErrDecode.
func (l *loader) read(r io.Reader, magic string, record func(tag byte, payload []byte) error) error {
	if err := readMagic(r, magic); err != nil {
		return err
	}

	// The checksum is in a chunk that S2 skips. It covers all compressed bytes before it, and must occur only once.
	sum := crc32.New(castagnoli)
	sumMatches := false
	_, _ = io.WriteString(sum, magic) // a hash never fails
	decompressed := s2.NewReader(io.TeeReader(r, sum), s2.ReaderMaxBlockSize(snapBlock),
		s2.ReaderSkippableCB(sumChunk, func(r io.Reader) error {
			computed := sum.Sum(nil)
			stored, err := io.ReadAll(r)
			sumMatches = !sumMatches && bytes.Equal(stored, computed)
			return err
		}))

	in := bufio.NewReaderSize(decompressed, 64<<10)
	if err := l.readRecords(in, record); err != nil {
		return err
	}

	// Reading past the end record makes S2 reach the checksum chunk, which sets sumMatches.
	if _, err := in.ReadByte(); !errors.Is(err, io.EOF) || !sumMatches {
		//nolint:errorlint // err is only a detail: it may be nil, and callers must not mistake this error for io.EOF.
		return fmt.Errorf("%w a snapshot: its checksum does not match, or something follows its end (%v)", ErrDecode, err)
	}

	return nil
}

// readMagic reads the first bytes of a stream and checks that they equal want.
func readMagic(r io.Reader, want string) error {
	magic := make([]byte, len(want))
	n, err := io.ReadFull(r, magic)
	switch {
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w a snapshot: it ends after %d bytes", ErrDecode, n)
	case err != nil:
		return fmt.Errorf("read snapshot: %w", err)
	case string(magic) != want:
		return fmt.Errorf("%w: this is not a Muster snapshot, or its format is unknown", ErrDecode)
	}

	return nil
}

// readRecords calls record for each record before the end record, and checks that nothing was missing.
func (l *loader) readRecords(in *bufio.Reader, record func(tag byte, payload []byte) error) error {
	for ; ; l.records++ {
		tag, payload, err := readRecord(in)
		if err != nil {
			return err
		}

		if tag == tagEnd {
			hasHistory := l.history != nil && len(l.history.generations) > 0
			if !hasHistory || !bytes.Equal(payload, binary.AppendUvarint(nil, l.info.Rows)) {
				return fmt.Errorf("%w a snapshot: rows are missing", ErrDecode)
			}

			return nil
		}

		if err := record(tag, payload); err != nil {
			return err
		}
	}
}

// readRecord reads one record of a snapshot: a tag byte, a length and the payload. To avoid an allocation for each row,
// the payload usually points into the reader's buffer, so it is valid only until the next call. Errors wrap ErrDecode.
func readRecord(in *bufio.Reader) (tag byte, payload []byte, err error) {
	damaged := func(err error) error { return fmt.Errorf("%w a snapshot: cut or damaged: %w", ErrDecode, err) }
	if tag, err = in.ReadByte(); err != nil {
		return 0, nil, damaged(err)
	}

	n, err := binary.ReadUvarint(in)
	if err != nil {
		return 0, nil, damaged(err)
	}

	if n > snapRecord {
		return 0, nil, fmt.Errorf("%w a snapshot: a record of %d bytes", ErrDecode, n)
	}

	if int(n) <= in.Size() {
		if payload, err = in.Peek(int(n)); err != nil {
			return 0, nil, damaged(err)
		}

		_, _ = in.Discard(int(n)) // cannot fail after Peek
		return tag, payload, nil
	}

	payload = make([]byte, n)
	if _, err := io.ReadFull(in, payload); err != nil {
		return 0, nil, damaged(err)
	}

	return tag, payload, nil
}

// record decodes one record of a snapshot. Rows are passed to l.row. The metadata, events and change history are
// collected in l. Errors for a damaged, misplaced or unknown record wrap ErrDecode.
func (l *loader) record(tag byte, payload []byte) error {
	if !l.isExpected(tag) {
		return fmt.Errorf("%w a snapshot: its records are out of order", ErrDecode)
	}

	if tag == tagRow { // Handled first, to save copying the payload into a decoder.
		return l.rowRecord(payload)
	}

	d := decoder{s: string(payload)}
	switch tag {
	case tagMeta:
		return l.meta(&d)
	case tagEvents:
		return l.events(&d)
	// The change history is divided into generations. The next two kinds of records belong to the generation that began
	// last.
	case tagGeneration:
		l.history.begin(d.uvarint())
	case tagChanges:
		for g := l.history.newest(); d.err == nil && d.left() > 0; {
			k := changeKey(d.uint64())
			g.changes[k] = d.uint64()
		}
	case tagCommits:
		for g := l.history.newest(); d.err == nil && d.left() > 0; {
			var id ID
			copy(id[:], d.bytes(len(id)))
			g.applied[id] = Version{Index: d.uint64(), Pos: uint32(d.uint64())}
		}
	default:
		return fmt.Errorf("%w a snapshot: unknown record %d: it was written by a newer version; update this node",
			ErrDecode, tag)
	}

	return d.end()
}

// isExpected reports whether a record with the given tag may come next. The meta record must be first and occur only
// once, and changes and commits must follow the generation that they belong to.
func (l *loader) isExpected(tag byte) bool {
	if l.history == nil {
		return tag == tagMeta
	}

	if tag == tagChanges || tag == tagCommits {
		return len(l.history.generations) > 0
	}

	return tag != tagMeta
}

// rowRecord decodes a row, checks that it sorts after the previous row, and passes it to l.row.
func (l *loader) rowRecord(payload []byte) error {
	rec, err := decodeRecord(payload)
	if err != nil {
		return err
	}

	if l.last != nil && cmp.Or(strings.Compare(l.last.table, rec.table), strings.Compare(l.last.key, rec.key)) >= 0 {
		return fmt.Errorf("%w a snapshot: its rows are out of order", ErrDecode)
	}

	l.info.Rows++
	l.last = rec
	return l.row(rec)
}

// meta decodes the first record of a snapshot, which holds the schema (the version of the storage format), the position
// in the raft log, and the size limits of the change history and the event list. It returns a *SchemaError if this node
// does not know the schema. The start of the record must never change, so that an older node can still report which
// version it needs.
func (l *loader) meta(d *decoder) error {
	schema, version, err := d.schema()
	if err != nil {
		return err
	}

	if schema > l.maxSchema {
		return &SchemaError{What: "the snapshot", Schema: schema, MaxSchema: l.maxSchema, Version: version}
	}

	l.info = SnapshotInfo{
		Index:         d.uvarint(),
		Term:          d.uvarint(),
		Epoch:         d.uvarint(),
		Time:          time.Unix(0, int64(d.uvarint())).UTC(),
		Schema:        schema,
		SchemaVersion: version,
	}

	historyWindow := d.uvarint()
	limit := d.uvarint()
	if historyWindow == 0 || historyWindow > 1<<40 || limit == 0 || limit > 1<<40 {
		d.fail("impossible sizes")
	}

	l.history = &history{window: int(historyWindow)}
	l.ring = ring{limit: int(limit), floor: Version{Index: d.uvarint(), Pos: d.uint32()}}
	return d.end()
}

// events decodes a snapshot's record of events and appends them to l.ring, the list of recent events. Their versions
// must increase strictly, because Events finds its starting point by binary search.
func (l *loader) events(d *decoder) error {
	for last := l.ring.floor; d.left() > 0; {
		e := Event{
			Version: Version{Index: d.uvarint(), Pos: d.uint32()},
			Time:    time.Unix(0, d.varint()).UTC(),
			Org:     intern(d.text()),
			Kind:    intern(d.text()),
			Object:  strings.Clone(d.text()),
			Actor:   intern(d.text()),
			Note:    strings.Clone(d.text()),
			Path:    strings.Clone(d.text()),
		}

		if n := len(l.ring.list); n > 0 {
			last = l.ring.list[n-1].Version
		}

		if d.err == nil && e.Version.compare(last) <= 0 {
			d.fail("events out of order")
		}

		if d.err != nil {
			return d.err
		}

		l.ring.add(e)
	}

	return nil
}
