package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
)

// CheckpointBytes returns the size of the part of a checkpoint that is not shared with its store. It returns false if
// dir is not a checkpoint. It does not verify the checkpoint.
func CheckpointBytes(dir string) (int64, bool) {
	info, err := os.Stat(filepath.Join(dir, memoryFile))
	if err != nil {
		return 0, false
	}

	return info.Size(), true
}

// checkpointFile describes a database file in a checkpoint, so that damage can be detected before the file is opened.
// The engine does not notice all damage itself: it mistakes a truncated manifest for the result of a crash, and
// silently opens an earlier state.
type checkpointFile struct {
	name string
	size uint64
	data bool   // see Engine.IsData
	sum  uint32 // CRC-32C, unless data is true
}

func (f checkpointFile) encode() []byte {
	b := binary.AppendUvarint(binary.AppendUvarint(appendText(nil, f.name), f.size), uint64(f.sum))
	if f.data {
		return append(b, 1)
	}

	return append(b, 0)
}

func decodeCheckpointFile(payload []byte) (checkpointFile, error) {
	d := decoder{s: string(payload)}
	f := checkpointFile{name: d.text(), size: d.uvarint(), sum: d.uint32(), data: d.byte() == 1}
	if !filepath.IsLocal(f.name) || filepath.Base(f.name) != f.name {
		d.fail("invalid name of a file")
	}

	return f, d.end()
}

func describeFiles(engine Engine, dir string) ([]checkpointFile, error) {
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	files := make([]checkpointFile, len(list))
	for i, e := range list {
		if files[i], err = describeFile(dir, e.Name(), engine.IsData(e.Name())); err != nil {
			return nil, err
		}
	}

	return files, nil
}

func describeFile(dir, name string, data bool) (checkpointFile, error) {
	if !data {
		b, err := os.ReadFile(filepath.Join(dir, name))
		return checkpointFile{name: name, size: uint64(len(b)), sum: crc32.Checksum(b, castagnoli)}, err
	}

	info, err := os.Stat(filepath.Join(dir, name))
	if err != nil {
		return checkpointFile{}, err
	}

	return checkpointFile{name: name, size: uint64(info.Size()), data: true}, nil
}

// damagedFile returns the error for a file of a checkpoint that cannot be read.
func damagedFile(err error) error { return fmt.Errorf("%w a checkpoint: %w", ErrDecode, err) }

// verifyWrites returns the number of writes to the database in a new checkpoint. It fails if there are fewer than the
// store has made: then the files were damaged while the store used them.
func (ds *databases) verifyWrites(dir string, least uint64) (writes uint64, err error) {
	db, err := ds.engine.Open(dir, ds.options(true))
	if err != nil {
		return 0, err
	}

	s := db.Snapshot()
	err = s.Get([]byte{diskMember}, func(value []byte) { writes, _ = binary.Uvarint(value) })
	if err := errors.Join(err, s.Close(), db.Close()); err != nil {
		return 0, err
	}

	if writes < least {
		return 0, fmt.Errorf("the files in %s are damaged: they have %d of %d writes", ds.dir, writes, least)
	}

	return writes, nil
}

// openFiles checks the database files of the checkpoint in dir against their recorded sizes and checksums, and opens
// the database. It returns nil if the checkpoint has no database, and an error that wraps ErrDecode if a file is
// damaged.
//
// The checkpoint is never modified. A store without a directory opens it read-only. Any other store gets a writable
// copy in its own directory.
func (ds *databases) openFiles(dir string, files []checkpointFile) (*diskView, error) {
	if len(files) == 0 {
		return nil, nil
	}

	for _, want := range files {
		actual, err := describeFile(dir, want.name, want.data)
		if err != nil {
			return nil, damagedFile(err)
		}

		if actual != want {
			return nil, fmt.Errorf(
				"%w a checkpoint: its file %s is damaged: size or checksum have changed (%d bytes were written, it has %d)",
				ErrDecode, want.name, want.size, actual.size)
		}
	}

	if ds.dir == "" {
		return ds.openCheckpoint(dir)
	}

	return ds.create(func(ownDir string) error {
		for _, f := range files {
			from := filepath.Join(dir, f.name)
			to := filepath.Join(ownDir, f.name)

			// Data files never change, so they can be shared. Linking fails across file systems.
			if f.data && os.Link(from, to) == nil {
				continue
			}

			if err := copyFile(from, to); err != nil {
				return err
			}
		}

		return nil
	})
}

// copyFile copies a file and syncs the copy, because a later checkpoint may link to it.
func copyFile(from, to string) error {
	r, err := os.Open(from)
	if err != nil {
		return err
	}

	w, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return errors.Join(err, r.Close())
	}

	_, err = io.Copy(w, r)
	return errors.Join(err, w.Sync(), w.Close(), r.Close())
}

// syncEvery is the number of bytes after which a syncingWriter syncs.
const syncEvery = 4 << 20

// syncingWriter syncs a large file in parts as it is written. A sync of the raft log may have to wait for all pending
// writes on the disk, so a large backlog would delay commits.
type syncingWriter struct {
	f       *os.File
	pending int
}

// Write implements io.Writer.
func (w *syncingWriter) Write(p []byte) (int, error) {
	n, err := w.f.Write(p)
	w.pending += n
	if err != nil || w.pending < syncEvery {
		return n, err
	}

	w.pending = 0
	return n, w.f.Sync()
}
