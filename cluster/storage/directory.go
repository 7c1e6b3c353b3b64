package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// ErrDirectoryLost means that files of a running node were deleted, moved or replaced.
var ErrDirectoryLost = errors.New("the data directory was deleted, moved or replaced while the node was running")

// OpenFiles remembers the files of a running node. Writes to a deleted file succeed, so the node would otherwise keep
// acknowledging entries that are gone at its next start.
type OpenFiles struct {
	same     map[string]fs.FileInfo // by path; never replaced while the node runs
	present  []string               // paths of files that the node itself replaces
	segments string                 // the directory of WAL; "" for Bolt

	// snapshots keeps its directory in the kernel's cache. Otherwise overlayfs can give the directory another inode
	// number when memory is short, and it would seem to have been replaced.
	snapshots *os.File
}

// OpenFiles records the files of the log and of the lock. The files named in others only have to exist. The caller
// must close the result.
func (s *Storage) OpenFiles(lock *DirLock, others ...string) (*OpenFiles, error) {
	snapshots, err := os.Open(s.Snapshots.dir)
	if err != nil {
		return nil, fmt.Errorf("reading the data directory: %w", err)
	}

	f := &OpenFiles{same: map[string]fs.FileInfo{}, present: others, snapshots: snapshots}
	logFile := paths(s.opt.Dir)[s.opt.Store]
	if s.opt.Store == WAL {
		f.segments = logFile
		logFile = filepath.Join(logFile, "wal-meta.db")
	}

	for _, path := range []string{lock.file.Name(), logFile, s.mark.file.Name(), s.Snapshots.dir} {
		info, err := os.Stat(path)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("reading the data directory: %w", err), f.Close())
		}

		f.same[path] = info
	}

	return f, nil
}

// Close releases what OpenFiles holds. It leaves the log and the lock open.
func (f *OpenFiles) Close() error { return f.snapshots.Close() }

// Check returns an error that wraps ErrDirectoryLost unless the paths still lead to the recorded files.
func (f *OpenFiles) Check() error {
	if err := f.compare(); err != nil {
		return fmt.Errorf("%w (%w): if you moved it, move it back; otherwise %s", ErrDirectoryLost, err, RepairAdvice)
	}

	return nil
}

func (f *OpenFiles) compare() error {
	for path, old := range f.same {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}

		if !os.SameFile(old, info) {
			return fmt.Errorf("%s is a different file now", path)
		}
	}

	for _, path := range f.present {
		if _, err := os.Stat(path); err != nil {
			return err
		}
	}

	if f.segments == "" {
		return nil
	}

	// The directory exists, so an error here has another cause, such as the limit of open files.
	entries, err := os.ReadDir(f.segments)
	isSegment := func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") }
	if err == nil && !slices.ContainsFunc(entries, isSegment) {
		return fmt.Errorf("%s has no log files", f.segments)
	}

	return nil
}

// Probe rewrites and flushes the lock file, unless a write to the log has finished within idle. It blocks for as long
// as the disk does, which DiskMonitor.Stuck reports. Only one Probe may run at a time.
func (s *Storage) Probe(lock *DirLock, idle time.Duration) error {
	monitor := s.Disk
	now := time.Since(monitor.begin)
	if now-time.Duration(monitor.written.Load()) < idle {
		return nil
	}

	monitor.probing.Store(int64(now))
	defer monitor.probing.Store(0)

	if s.opt.BeforeWrite != nil {
		s.opt.BeforeWrite()
	}

	if err := lock.writeProcessID(); err != nil {
		return err
	}

	return lock.file.Sync()
}
