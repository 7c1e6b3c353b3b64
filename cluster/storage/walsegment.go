package storage

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// tailFiler works around a bug in raft-wal 0.4.2. When a segment file is full, raft-wal seals it by writing an index at
// its end, and then creates the next file. If the node stops between those steps, raft-wal refuses all new entries
// after the restart with "segment is sealed". tailFiler detects a sealed last segment and rewrites it without the
// index.
type tailFiler struct {
	*segment.Filer
	dir string
}

func newTailFiler(dir string) *tailFiler { return &tailFiler{segment.NewFiler(dir, walfs.New()), dir} }

// RecoverTail opens the file for appending. Entries whose write was interrupted are not in it.
func (f *tailFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	w, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, err
	}

	if sealed, _, err := w.Sealed(); err != nil || !sealed {
		return w, err
	}

	if err := errors.Join(w.Close(), f.rewrite(info)); err != nil {
		return nil, fmt.Errorf("rewriting the end of the raft log: %w", err)
	}

	return f.Filer.RecoverTail(info)
}

// rewrite replaces a sealed segment file of raft-wal (one that is full and accepts no more entries) with an unsealed
// one that has the same entries. That lets the log grow again after a crash between sealing a file and creating the
// next. It builds the new file in a temporary directory and renames it into place, so a crash leaves one of the two
// intact.
func (f *tailFiler) rewrite(info types.SegmentInfo) error {
	entries, err := f.entries(info)
	if err != nil {
		return err
	}

	tmp := filepath.Join(f.dir, "rewrite")
	if err := os.RemoveAll(tmp); err != nil { // left by an interrupted start
		return err
	}

	if err := os.Mkdir(tmp, 0o700); err != nil {
		return err
	}

	defer os.RemoveAll(tmp)

	endless := info
	endless.SizeLimit = math.MaxInt32 // otherwise the last entry would seal this file as well

	// sparseFS keeps raft-wal from preallocating a file of that size.
	w, err := segment.NewFiler(tmp, sparseFS{walfs.New()}).Create(endless)
	if err != nil {
		return err
	}

	if err := errors.Join(w.Append(entries), w.Close()); err != nil {
		return err
	}

	name := segment.FileName(info)
	if err := os.Rename(filepath.Join(tmp, name), filepath.Join(f.dir, name)); err != nil {
		return err
	}

	return atomicfile.SyncDir(f.dir)
}

// entries returns all entries in the file, including deleted ones at its beginning, since offsets are counted
// from the first.
func (f *tailFiler) entries(info types.SegmentInfo) (entries []types.LogEntry, err error) {
	info.MinIndex = info.BaseIndex
	r, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, err
	}

	defer func() { err = errors.Join(err, r.Close()) }()

	last := r.LastIndex()
	for i := info.BaseIndex; i <= last; i++ {
		data, err := r.GetLog(i)
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", i, err)
		}

		entries = append(entries, types.LogEntry{Index: i, Data: bytes.Clone(data.Bs)})
		_ = data.Close()
	}

	return entries, nil
}

// sparseFS creates files without preallocating space.
type sparseFS struct{ *walfs.FS }

// Create creates an empty file.
func (g sparseFS) Create(dir, name string, _ uint64) (types.WritableFile, error) {
	return g.FS.Create(dir, name, 0)
}
