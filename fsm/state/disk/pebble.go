// Package disk implements state.Engine with Pebble, to hold the rows that a state.Store does not keep in memory. See
// fsm/state/DESIGN.md.
package disk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/muster-hq/muster/fsm/state"
)

const (
	dataSuffix = ".sst"
	fileSize   = 8 << 20     // bytes of keys and values after which Write begins another file
	cacheSize  = 64 << 20    // a lookup reads the filter of a file in each level
	retryPause = time.Second // between a failed compaction and the next
)

// Pebble is a state.Engine. It writes by ingesting sorted files, so it uses neither Pebble's write-ahead log nor its
// memtables, and a full disk is an error of the write instead of a stall.
type Pebble struct{}

// IsData implements state.Engine.
func (Pebble) IsData(name string) bool { return filepath.Ext(name) == dataSuffix }

// Open implements state.Engine. It disables Pebble's write-ahead log, because the raft log already makes changes
// durable. Data corruption is reported to o.Fatal, which stops the node. A failed background compaction is only logged,
// and delays the next attempt.
func (Pebble) Open(dir string, o state.DatabaseOptions) (state.Database, error) {
	fs := &files{FS: vfs.Default}
	opts := &pebble.Options{
		FS:                 fs,
		Logger:             logger{o},
		ReadOnly:           o.ReadOnly,
		DisableWAL:         true,
		CacheSize:          cacheSize,
		MemTableSize:       256 << 10,
		FormatMajorVersion: pebble.FormatValueSeparation, // by name, so that an update of Pebble does not change the format
		// Keys are random, so each compaction of level 0 rewrites the next level. These values make that rare.
		L0CompactionThreshold: 12,
		L0StopWritesThreshold: 1000,
		LBaseMaxBytes:         128 << 20,
		MaxManifestFileSize:   1 << 20, // each checkpoint copies it
		BytesPerSync:          512 << 10,
		EventListener: &pebble.EventListener{
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				o.Fatal(fmt.Errorf("%s is damaged: %w", info.Path, info.Details))
			},
			BackgroundError: func(err error) {
				fs.failed.Store(new(time.Now()))
				o.Log.Warn("the rows on disk could not be compacted", "error", err)
			},
		},
	}

	opts.Levels[0] = pebble.LevelOptions{BlockSize: 8 << 10, FilterPolicy: bloom.FilterPolicy(10)}
	opts.TargetFileSizes[0] = fileSize / 2
	opts.Experimental.EnableColumnarBlocks = func() bool { return true } // older formats have no checksum in the footer
	opts.EnsureDefaults()
	db, err := pebble.Open(dir, opts)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}

	return &database{db: db, dir: dir, opts: opts, fatal: o.Fatal}, nil
}

// logger keeps Pebble from printing and from ending the process.
type logger struct{ o state.DatabaseOptions }

func (logger) Infof(string, ...any) {}

func (l logger) Errorf(format string, args ...any) {
	l.o.Log.Warn("the database of rows reports an error", "error", fmt.Sprintf(format, args...))
}

func (l logger) Fatalf(format string, args ...any) { l.o.Fatal(fmt.Errorf(format, args...)) }

// files is the file system as Pebble sees it.
type files struct {
	vfs.FS
	failed atomic.Pointer[time.Time] // when a compaction last failed
}

// Lock locks nothing: a working directory belongs to one store, and any number of readers may open a checkpoint.
func (*files) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (f *files) MkdirAll(dir string, _ os.FileMode) error { return f.FS.MkdirAll(dir, 0o700) }

// Create creates a private file. It delays compactions after a failure, as Pebble would repeat them at once.
func (f *files) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if at := f.failed.Load(); at != nil && filepath.Ext(name) == dataSuffix {
		time.Sleep(retryPause - time.Since(*at))
	}

	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}

	if err := os.Chmod(name, 0o600); err != nil {
		return nil, errors.Join(err, file.Close())
	}

	return file, nil
}

type database struct {
	db    *pebble.DB
	dir   string
	opts  *pebble.Options
	fatal func(error)
}

func (d *database) Snapshot() state.DatabaseSnapshot { return snapshot{d.db.NewSnapshot()} }

func (d *database) Checkpoint(dir string) error {
	if d.opts.ReadOnly {
		return pebble.ErrReadOnly
	}

	err := d.db.Checkpoint(dir)
	if _, system := errors.AsType[syscall.Errno](err); err != nil && (!system || errors.Is(err, os.ErrNotExist)) {
		d.fatal(fmt.Errorf("a file in %s is missing or damaged: %w", d.dir, err))
	}

	return err
}

func (d *database) Compact(first, last []byte, limit int64) error {
	size, err := d.db.EstimateDiskUsage(first, last)
	if err != nil || int64(size) > limit {
		return err
	}

	return d.db.Compact(context.Background(), first, slices.Concat(last, []byte{0}), false)
}

func (d *database) Size() int64 { return int64(d.db.Metrics().DiskSpaceUsage()) }

func (d *database) Close() error { return d.db.Close() }

func (d *database) Write(entries iter.Seq2[[]byte, []byte]) error {
	w := &writer{d: d}
	defer func() {
		for _, path := range w.paths {
			_ = os.Remove(path) // Ingest has removed it, unless it failed
		}
	}()

	var err error
	for key, value := range entries {
		if err = w.add(key, value); err != nil {
			break
		}
	}

	if err = errors.Join(err, w.endFile()); err != nil || len(w.paths) == 0 {
		return err
	}

	return d.db.Ingest(context.Background(), w.paths)
}

// writer writes sorted entries into files.
type writer struct {
	d     *database
	paths []string
	file  *sstable.Writer
	first byte // first byte of all keys in the file
	size  int
}

// add writes an entry to the sorted files that will be ingested into the database, or a deletion if value is nil. Keys
// must be added in ascending order. It starts a new file when the current one is full or the first byte of the key
// changes. That byte separates rows from range members, so the row files of a restore, whose rows arrive sorted, don't
// overlap and need no compaction.
func (w *writer) add(key, value []byte) error {
	if w.file == nil || key[0] != w.first || w.size >= fileSize {
		if err := w.endFile(); err != nil {
			return err
		}

		path := filepath.Join(w.d.dir, fmt.Sprintf("flush-%d", len(w.paths)))
		w.paths = append(w.paths, path)
		f, err := w.d.opts.FS.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}

		// Sync in small steps, because a sync of the raft log may have to wait for all pending writes.
		f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: w.d.opts.BytesPerSync})
		w.file = sstable.NewWriter(objstorageprovider.NewFileWritable(f), w.d.opts.MakeWriterOptions(0, w.d.db.TableFormat()))
		w.first = key[0]
		w.size = 0
	}

	w.size += len(key) + len(value)
	if value == nil {
		return w.file.Delete(key)
	}

	return w.file.Set(key, value)
}

func (w *writer) endFile() error {
	file := w.file
	w.file = nil
	if file == nil {
		return nil
	}

	return file.Close()
}

type snapshot struct{ *pebble.Snapshot }

func (s snapshot) Get(key []byte, f func(value []byte)) error {
	value, closer, err := s.Snapshot.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}

	if err != nil {
		return err
	}

	f(value)
	return closer.Close()
}

func (s snapshot) Scan(lower, upper []byte, f func(key, value []byte) bool) error {
	it, err := s.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}

	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return errors.Join(err, it.Close())
		}

		if !f(it.Key(), value) {
			break
		}
	}

	return it.Close() // returns the error that ended the iteration
}
