package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// A checkpoint is a directory with the files of the database, if there is one, and memoryFile. That file is a snapshot
// of only the in-memory trees, with its own magic string and additional kinds of records.
const (
	memoryFile      = "rows"
	checkpointMagic = "musterC1"

	tagLayout     byte = 7  // follows the meta record
	tagFile       byte = 8  // a file of the database
	tagUsage      byte = 9  // stored bytes of organizations
	tagBuffer     byte = 10 // size of the write buffer, number of writes to the database; precedes the rows
	tagDeletedRow byte = 11 // key of a tombstone, sorted among the rows
	tagLeftRange  byte = 12 // key of a tombstone in the tree of members
)

// Checkpoint is the state at one raft index, to be saved on this node as a directory of database files. The time to
// save it depends only on the rows in memory, because the files on disk are hard-linked.
type Checkpoint struct {
	sn      *Snapshot
	stored  map[string]int64
	release func()
}

// Checkpoint returns a checkpoint of the current state. It keeps the store from starting a flush until Save has linked
// the files of the database, or until Release.
func (s *Store) Checkpoint() *Checkpoint {
	s.historyMu.RLock()
	defer s.historyMu.RUnlock()
	s.flusher.holds.Add(1)
	return &Checkpoint{
		sn:      &Snapshot{st: s, pub: s.pub.Load(), history: s.history.clone()},
		stored:  s.usage.clone(),
		release: sync.OnceFunc(func() { s.flusher.holds.Add(-1) }),
	}
}

// Info describes the checkpoint, except for the number of rows.
func (c *Checkpoint) Info() SnapshotInfo { return c.sn.Info() }

// Release ends the use of the checkpoint. It may be called more than once, but not during Save.
func (c *Checkpoint) Release() {
	c.release()
	c.stored = nil
}

// Save creates a directory with the checkpoint, syncs it, and releases the checkpoint. The directory is self-contained,
// and its files never change. It shares files with the store if both are on one file system. After an error there is no
// new directory.
func (c *Checkpoint) Save(dir string) error {
	defer c.Release()

	if c.stored == nil {
		return errors.New("save a checkpoint: it was released, so the disk may hold a later state")
	}

	if _, err := os.Lstat(dir); err == nil {
		return fmt.Errorf("save a checkpoint in %s: %w", dir, os.ErrExist)
	}

	if err := c.save(dir); err != nil {
		return fmt.Errorf("save a checkpoint: %w", errors.Join(err, os.RemoveAll(dir)))
	}

	return nil
}

// save writes the checkpoint (this node's durable copy of the state) into the new directory dir and syncs it. It first
// links the database's files, and then writes memoryFile, which contains the rows in memory and a description of the
// linked files. The caller deletes the directory after an error.
func (c *Checkpoint) save(dir string) error {
	databases := c.sn.st.databases
	err := c.linkFiles(dir)
	c.release() // Later flushes cannot affect the linked files, so they may start now.
	if err != nil {
		return err
	}

	// If the linked files lack a flush, the live database is damaged too, so the node must stop.
	var flushes uint64
	if v := c.sn.pub.disk; v != nil {
		if flushes, err = databases.verifyWrites(dir, v.writes); err != nil {
			return databases.fail(err)
		}
	}

	files, err := describeFiles(databases.engine, dir)
	if err != nil {
		return err
	}

	f, err := os.OpenFile(filepath.Join(dir, memoryFile), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	err = writeDurably(f, func(out *recordWriter) error { return c.write(out, files, flushes) })
	return errors.Join(err, f.Close(), atomicfile.SyncDir(dir), databases.failed())
}

// writeDurably writes the records of a checkpoint to f, and flushes them to disk.
func writeDurably(f *os.File, write func(*recordWriter) error) error {
	w := bufio.NewWriterSize(&syncingWriter{f: f}, 64<<10)
	if err := writeRecords(w, checkpointMagic, write); err != nil {
		return err
	}

	return errors.Join(w.Flush(), f.Sync())
}

// linkFiles creates the directory with the files of the database. They may contain a flush that was running when the
// checkpoint was taken. That does no harm, as the trees of the checkpoint hide every key of that flush.
func (c *Checkpoint) linkFiles(dir string) error {
	v := c.sn.pub.disk
	if v == nil {
		return os.Mkdir(dir, 0o700)
	}

	defer runtime.KeepAlive(v)
	return v.d.use(func() error { return v.d.db.Checkpoint(dir) })
}

// write writes the records of memoryFile. It has the same structure as a snapshot, but contains only the rows in
// memory, plus what Load needs to combine them with the database: the layout (which tables are on disk), the list of
// files, the stored bytes of each organization, and the tombstones that hide deleted entries on disk. writes is the
// number of flushes that the linked database contains.
func (c *Checkpoint) write(out *recordWriter, files []checkpointFile, writes uint64) error {
	p := c.sn.pub
	c.sn.writeMeta(out)
	out.record(tagLayout, p.layout.encode(nil, c.sn.st.tables))
	for _, f := range files {
		out.record(tagFile, f.encode())
	}

	for _, org := range slices.Sorted(maps.Keys(c.stored)) {
		out.append(tagUsage, func(b []byte) []byte { return binary.AppendVarint(appendText(b, org), c.stored[org]) })
	}

	out.record(tagBuffer, binary.AppendUvarint(binary.AppendVarint(nil, p.buffered), writes))

	// An empty value in the tree of members is a tombstone: the row has left that range.
	for _, table := range p.layout.tables() {
		for e := range p.members.entries([]byte(table + sep)) {
			if e.value == "" {
				out.record(tagLeftRange, e.key)
			}
		}
	}

	return c.sn.writeRest(out, func(row func(*record) error) error {
		for e := range p.rows.entries(nil) {
			// A nil row is a tombstone too.
			if e.value == nil {
				out.record(tagDeletedRow, e.key)
			} else if err := row(e.value); err != nil {
				return err
			}
		}

		return nil
	})
}

// errOtherLayout means that a checkpoint divides its rows between memory and disk differently from this store.
var errOtherLayout = errors.New("the checkpoint has another layout")

// Load is like Restore, but reads a directory that Checkpoint.Save created. It reads only the rows that belong in
// memory, unless another version of Muster kept other rows there. It never changes the directory. A store with
// Options.Dir does not need it afterwards; any other store reads it until Close.
//
// Load verifies the sizes of all files, but the bytes of rows on disk only when they are read.
func (s *Store) Load(dir string) error {
	err := s.load(dir)
	if errors.Is(err, errOtherLayout) {
		s.databases.log.Info("rewriting the rows on disk, as this version stores them differently")
		r, w := io.Pipe()
		var writer sync.WaitGroup
		writer.Go(func() { w.CloseWithError(WriteCheckpoint(w, s.databases.engine, dir)) })
		err = errors.Join(s.Restore(r), r.Close())
		writer.Wait()
	}

	if err != nil {
		return fmt.Errorf("load the checkpoint %s: %w", dir, err)
	}

	return nil
}

// load replaces the state with the checkpoint (this node's durable copy of the state) in dir. It rebuilds the in-memory
// trees from memoryFile, and opens the checkpoint's database for the rows on disk. It returns errOtherLayout if the
// checkpoint divides rows between memory and disk differently from this store. After an error the state is unchanged.
func (s *Store) load(dir string) error {
	b := s.newBuilder()
	flushes := uint64(0)
	l := &loader{
		maxSchema: s.maxSchema,
		row: func(rec *record) error {
			b.insert(rec)
			return nil
		},
	}

	files, err := readCheckpoint(l, dir, func(tag byte, payload []byte, _ []checkpointFile) (err error) {
		d := decoder{}
		switch tag {
		case tagLayout:
			// A store without a directory reads the checkpoint in place, so it adopts the checkpoint's layout.
			if s.layout == nil {
				b.next.layout, err = decodeLayout(payload)
			} else if !bytes.Equal(payload, s.layout.encode(nil, s.tables)) {
				err = errOtherLayout
			}
		case tagUsage:
			for d.s = string(payload); d.err == nil && d.left() > 0; {
				org := d.text()
				b.stored[org] = d.varint()
			}
		case tagBuffer:
			d.s = string(payload)
			b.next.buffered = d.varint()
			flushes = d.uvarint()
		// These two are tombstones, which hide a row or a range entry that is still on disk.
		case tagDeletedRow:
			b.rows.insert(bytes.Clone(payload), nil)
		case tagLeftRange:
			b.left = append(b.left, bytes.Clone(payload))
		default:
			err = l.record(tag, payload)
		}

		return errors.Join(err, d.end())
	})
	if err != nil {
		return b.end(l, err)
	}

	b.next.disk, err = s.databases.openFiles(dir, files)
	if b.next.disk != nil {
		b.next.disk.writes = flushes
	}

	// end publishes the new state, or cleans up if err is not nil.
	return b.end(l, err)
}

// readCheckpoint reads the memoryFile of a checkpoint, and returns the files of the database. It calls f with all other
// records, and the files that precede them.
func readCheckpoint(
	l *loader, dir string, f func(tag byte, payload []byte, files []checkpointFile) error,
) (files []checkpointFile, err error) {
	r, err := os.Open(filepath.Join(dir, memoryFile))
	if err != nil {
		return nil, damagedFile(err)
	}

	defer func() { _ = r.Close() }() // it was only read
	err = l.read(bufio.NewReaderSize(r, 64<<10), checkpointMagic, func(tag byte, payload []byte) error {
		if tag != tagFile {
			return f(tag, payload, files)
		}

		file, err := decodeCheckpointFile(payload)
		files = append(files, file)
		return err
	})

	return files, err
}

// WriteCheckpoint writes the snapshot of the state that a checkpoint holds, exactly as Snapshot.Write would have. It
// needs little memory and never changes the directory. As it reads all rows and ranges, it also verifies the
// checkpoint: the error for damage wraps ErrDecode.
func WriteCheckpoint(w io.Writer, engine Engine, dir string) error {
	all := &databases{engine: engine, log: slog.New(slog.DiscardHandler)}
	err := writeRecords(w, snapMagic, func(out *recordWriter) error {
		return (&exporter{all: all, dir: dir, out: out}).run()
	})
	err = errors.Join(err, all.close())
	if all.failed() != nil {
		return fmt.Errorf("%w the checkpoint %s: %w", ErrDecode, dir, all.failed())
	}

	if err != nil {
		return fmt.Errorf("write the checkpoint %s as a snapshot: %w", dir, err)
	}

	return nil
}

// exporter merges the memoryFile of a checkpoint with its database.
type exporter struct {
	all  *databases
	dir  string
	out  *recordWriter
	disk *cursor[*record] // nil before tagBuffer
	rows uint64
	buf  []byte
}

// run converts a checkpoint (a node's local copy of the state) into the records of a snapshot, which is a single stream
// for other nodes and backups. It drops the records that only checkpoints have, merges the rows in memoryFile with the
// rows in the database in key order, and copies all other records unchanged.
func (x *exporter) run() error {
	l := &loader{maxSchema: Schema, row: func(rec *record) error { return x.merge(treeKey(nil, rec.table, rec.key), rec) }}
	_, err := readCheckpoint(l, x.dir, func(tag byte, payload []byte, files []checkpointFile) (err error) {
		switch tag {
		case tagLayout, tagUsage, tagLeftRange:
			return nil
		// This record precedes the rows, so now is the time to open the database.
		case tagBuffer:
			return x.open(files)
		case tagDeletedRow:
			return x.merge(payload, nil)
		// The loader decodes the row and passes it to x.merge, which writes it.
		case tagRow:
			return l.record(tag, payload)
		case tagMeta:
			err = l.record(tag, payload)
		case tagGeneration:
			// The change history follows the last row in memory, so write the remaining rows on disk first.
			err = errors.Join(l.record(tag, payload), x.merge(nil, nil))
		}

		x.out.record(tag, payload)
		return errors.Join(err, x.out.err)
	})
	if err != nil {
		return err
	}

	x.out.record(tagEnd, binary.AppendUvarint(nil, x.rows))
	return x.out.err
}

// open opens the database, and verifies the entries of ranges, which a snapshot does not contain.
func (x *exporter) open(files []checkpointFile) error {
	v, err := x.all.openFiles(x.dir, files)
	if err != nil {
		return err
	}

	x.disk = newCursor(v, diskRow, nil, decodeDiskRow)
	_, err = newCursor(v, diskMember, nil, func(_, _ []byte) (string, error) { return "", nil }).merge(entry[string]{},
		func(string) bool { return true })
	return err
}

func (x *exporter) merge(key []byte, rec *record) error {
	if x.disk == nil {
		return fmt.Errorf("%w a checkpoint: its records are out of order", ErrDecode)
	}

	_, err := x.disk.merge(entry[*record]{key, rec}, func(rec *record) bool {
		x.buf = rec.encode(x.buf[:0])
		x.out.record(tagRow, x.buf)
		x.rows++
		return x.out.err == nil
	})

	return errors.Join(err, x.out.err)
}
