// Package storage stores a node's raft log, term, vote and snapshots on disk.
//
// Everything has a checksum, so that a node with a damaged disk stops and reports the damage instead of spreading it.
// The package also locks the data directory and monitors the disk's speed and free space.
package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// The stores of the raft log, for Options.Store.
const (
	Bolt = "boltdb" // one file, log.db
	WAL  = "wal"    // append-only files in the directory wal
)

// RepairAdvice is the part of an error message that explains how to repair a node whose data directory is damaged.
const RepairAdvice = "empty the directory cluster below this node's --data, " +
	"and let it join again with --join and --token-file (without them it creates a second cluster); " +
	"if the node was alone, keep that directory, which has the keys, and restore a snapshot into a new node"

// ErrDamaged means that data on this node's disk was changed or lost.
var ErrDamaged = errors.New("the raft log on disk is damaged: " + RepairAdvice)

// Options configure where and how a node stores its log.
type Options struct {
	Dir          string                   // the node's raft directory
	Store        string                   // Bolt or WAL
	SegmentBytes int                      // size of each file of WAL
	SlowWrite    time.Duration            // see DiskMonitor
	Reserve      int64                    // see DiskMonitor
	Synced       func(took time.Duration) // called after each write of entries; may be nil
	BeforeWrite  func()                   // called before each write; may be nil
	Failed       func(error)              // called when a write has failed or an entry is damaged; the node must then stop
	Logger       hclog.Logger
}

// backend stores the log and a few values.
type backend interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// paths returns the path of each store's log.
func paths(dir string) map[string]string {
	return map[string]string{Bolt: filepath.Join(dir, "log.db"), WAL: filepath.Join(dir, "wal")}
}

// StoreIn returns the store that wrote the log in a raft directory, or "" if there is none. It fails if both stores
// have a log there, because either one could be out of date.
func StoreIn(dir string) (string, error) {
	found := ""
	for kind, path := range paths(dir) {
		if _, err := os.Stat(path); err != nil {
			continue
		}

		if found != "" {
			return "", fmt.Errorf("%s has two raft logs, log.db and wal: if you copied one of them there, remove it; "+
				"otherwise %s", dir, RepairAdvice)
		}

		found = kind
	}

	return found, nil
}

// BoltOptions returns the options for boltdb. The freelist is written with each commit. Otherwise bbolt
// rebuilds it at the start in a separate goroutine, where a damaged page causes a panic that cannot be
// recovered.
func BoltOptions() *bbolt.Options {
	return &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType}
}

func openBackend(o Options) (store backend, err error) {
	path := paths(o.Dir)[o.Store]
	if o.Store == Bolt {
		store, err = openBolt(path)
	} else {
		store, err = openWAL(path, o)
	}

	if err != nil { // the errors of the stores do not distinguish damage from, for example, a full disk
		return nil, fmt.Errorf("opening the raft log %s: %w (if its files are damaged: %s)", path, err, RepairAdvice)
	}

	return store, nil
}

func openBolt(path string) (*raftboltdb.BoltStore, error) {
	if err := checkBoltSize(path); err != nil {
		return nil, err
	}

	return raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: BoltOptions(), MsgpackUseNewTimeFormat: true})
}

// checkBoltSize fails if the file at path is shorter than its header says. bbolt doesn't check that. It follows the
// pointers of a page that was cut off into unrelated memory, where it can loop until the machine's memory is used up.
func checkBoltSize(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Size() == 0: // bbolt initializes the file, and Log.check notices if entries are missing
		return nil
	}

	// In this mode, bbolt reads only the header.
	options := BoltOptions()
	options.ReadOnly = true
	db, err := bbolt.Open(path, 0, options)
	if err != nil {
		return err
	}

	err = db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return fmt.Errorf("the file is truncated: it has %d of %d bytes", info.Size(), tx.Size())
		}

		return nil
	})
	return errors.Join(err, db.Close())
}

func openWAL(path string, o Options) (*wal.WAL, error) {
	if err := MakeDir(path); err != nil {
		return nil, err
	}

	return wal.Open(path, wal.WithSegmentSize(o.SegmentBytes), wal.WithLogger(o.Logger),
		wal.WithSegmentFiler(newTailFiler(path)))
}

// Log is the raft log with the term and the last vote. It adds a CRC-32C to each entry, since boltdb has none
// and raft-wal only verifies the last entries at its start. A failed write or a damaged entry is reported to
// Options.Failed; raft itself would continue as a follower that stores nothing, or panic.
type Log struct {
	store          backend
	opt            Options
	mark           *endMark
	disk           *DiskMonitor
	newestSnapshot *atomic.Pointer[position] // see contradicts
	running        atomic.Bool               // set by Started
	growth         growth

	grownBytes, grownEntries atomic.Int64 // since the last snapshot

	mu    sync.Mutex
	votes map[string][]byte // see votes.go
}

// The cache has more entries than can be in flight, so that replication does not read the disk. It leaves out those
// with more than cachedEntryBytes, and so holds at most 16 MiB.
const (
	cachedEntries    = 1024
	cachedEntryBytes = 16 << 10
)

// cachedLog is a log with a cache of its last small entries.
type cachedLog struct {
	*raft.LogCache
	log *Log
}

func (c cachedLog) StoreLog(e *raft.Log) error { return c.StoreLogs([]*raft.Log{e}) }

// StoreLogs writes entries, and bypasses the cache if one of them is large. That can't leave a stale entry in the
// cache, because raft deletes an entry before replacing it, and every deletion clears the cache.
func (c cachedLog) StoreLogs(entries []*raft.Log) error {
	if slices.ContainsFunc(entries, func(e *raft.Log) bool { return len(e.Data) > cachedEntryBytes }) {
		return c.log.StoreLogs(entries)
	}

	return c.LogCache.StoreLogs(entries)
}

// Storage is everything that a node stores for raft.
type Storage struct {
	*Log
	Cached    raft.LogStore // Log with a cache of the last entries
	Snapshots *Snapshots
	Disk      *DiskMonitor
}

// Open opens the log and the snapshots in a node's raft directory, and creates them if necessary. It fails if the log
// was written by a different store than o.Store, or if the end of the log, the votes or a snapshot's metadata are
// damaged. Call it inside Guard, because the stores can panic on damaged files.
func Open(o Options) (*Storage, error) {
	// Opening the wrong store would start an empty log next to the real one.
	for other, path := range paths(o.Dir) {
		if _, err := os.Stat(path); other != o.Store && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf(
				"the raft log in %s is kept by the store %q, and this node is configured to use %q: set raft-store to %q, "+
					"or, if the cluster has other nodes, remove this node, empty its data directory and let it join again",
				o.Dir, other, o.Store, other)
		}
	}

	snapshots, err := OpenSnapshots(o.Dir)
	if err != nil {
		return nil, err
	}

	store, err := openBackend(o)
	if err != nil {
		return nil, err
	}

	l := &Log{
		store:          store,
		opt:            o,
		disk:           &DiskMonitor{slow: o.SlowWrite, reserve: o.Reserve, synced: o.Synced, begin: time.Now()},
		newestSnapshot: &snapshots.newest,
	}

	s := &Storage{Log: l, Snapshots: snapshots, Disk: l.disk}
	if err := s.prepareLog(); err != nil {
		return nil, errors.Join(err, l.Close())
	}

	return s, nil
}

// prepareLog checks the log of a store that was just opened, and makes it ready for raft.
func (s *Storage) prepareLog() (err error) {
	l := s.Log

	// The file "last" records the index of the last stored entry, so that check can detect a truncated log.
	if l.mark, err = openEndMark(filepath.Join(l.opt.Dir, "last")); err != nil {
		return err
	}

	if err := l.check(); err != nil {
		return err
	}

	// The snapshot store offers raft an older snapshot only if the log reaches the newest one.
	s.Snapshots.lastIndex = l.store.LastIndex

	// A node that stopped while installing a received snapshot can have a log that ends before that snapshot. A store
	// that allows no gaps could never append to such a log, so it is emptied.
	if err := l.deleteObsoleteLog(); err != nil {
		return err
	}

	cached := cachedLog{log: l}
	cached.LogCache, err = raft.NewLogCache(cachedEntries, l)
	s.Cached = cached
	return err
}

// check verifies that the log hasn't lost its last entries, and loads the term and vote, which must be consistent with
// the log.
func (l *Log) check() error {
	last, err := l.store.LastIndex()
	if err != nil {
		return fmt.Errorf("reading the raft log: %w", err)
	}

	if last < l.mark.index {
		return fmt.Errorf("the raft log in %s ends at entry %d, but entry %d was stored: %w",
			l.opt.Dir, last, l.mark.index, ErrDamaged)
	}

	var e raft.Log
	if last > 0 {
		if err := l.GetLog(last, &e); err != nil {
			return err
		}
	}

	return l.loadVotes(e.Term)
}

// deleteObsoleteLog empties the log if it ends before the newest snapshot and the store allows no gaps. Raft does this
// only after loading a received snapshot, so a node that stopped in between could never append another entry.
func (l *Log) deleteObsoleteLog() error {
	first, err1 := l.store.FirstIndex()
	last, err2 := l.store.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Errorf("reading the raft log: %w", err)
	}

	if p := l.newestSnapshot.Load(); p == nil || last == 0 || last >= p.index || !l.IsMonotonic() {
		return nil
	}

	return l.DeleteRange(first, last)
}

// Started tells the log that raft is running. From then on, an error that would make raft panic ends the calling
// goroutine instead, so that the node can report the error and shut down.
func (l *Log) Started() { l.running.Store(true) }

// exitRaftGoroutine ends the calling goroutine if raft is running. Raft's shutdown does not wait for it, since
// deferred calls still run.
func (l *Log) exitRaftGoroutine() {
	if l.running.Load() {
		runtime.Goexit()
	}
}

func (l *Log) write(f func() error) error {
	if l.opt.BeforeWrite != nil {
		l.opt.BeforeWrite()
	}

	if err := f(); err != nil {
		err = fmt.Errorf("the raft log cannot be written (is the disk full?): make room and start this node again: %w", err)
		l.opt.Failed(err)
		return err
	}

	return nil
}

// FirstIndex returns the index of the first entry, or 0 if the log is empty.
func (l *Log) FirstIndex() (uint64, error) { return l.store.FirstIndex() }

// LastIndex returns the index of the last entry, or 0 if the log is empty.
func (l *Log) LastIndex() (uint64, error) { return l.store.LastIndex() }

// entrySum returns a checksum of an entry's position, type and data.
func entrySum(e *raft.Log) uint32 {
	var head [17]byte
	binary.BigEndian.PutUint64(head[:], e.Index)
	binary.BigEndian.PutUint64(head[8:], e.Term)
	head[16] = byte(e.Type)
	return crc32.Update(crc32.Update(0, castagnoli, head[:]), castagnoli, e.Data)
}

// readEntry reads an entry and verifies its checksum, which is stored in the Extensions that raft leaves to its user.
// The error wraps ErrDamaged if the checksum is wrong, or if the store has the entry but cannot read it.
func readEntry(store raft.LogStore, index uint64, e *raft.Log) error {
	switch err := store.GetLog(index, e); {
	case errors.Is(err, raft.ErrLogNotFound), errors.Is(err, wal.ErrClosed), errors.Is(err, bolterrors.ErrDatabaseNotOpen),
		errors.Is(err, fs.ErrClosed): // raft-wal closes a deleted file even if a read of it has begun
		return err
	case err != nil:
		return fmt.Errorf("log entry %d: %w: %w", index, err, ErrDamaged)
	}

	if len(e.Extensions) != 4 || e.Index != index || binary.BigEndian.Uint32(e.Extensions) != entrySum(e) {
		return fmt.Errorf("log entry %d: %w", index, ErrDamaged)
	}

	e.Extensions = nil
	return nil
}

// GetLog reads an entry. It does not return if the entry is damaged while raft runs.
func (l *Log) GetLog(index uint64, e *raft.Log) error {
	err := readEntry(l.store, index, e)
	if errors.Is(err, ErrDamaged) {
		l.opt.Failed(err)
		l.exitRaftGoroutine()
	}

	return err
}

// StoreLog writes one entry.
func (l *Log) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs adds a checksum to each entry, writes the entries, and advances the end mark, a file that records the last
// index so that a truncated log can be detected. A failure is also reported to Options.Failed, which stops the node.
// After an error, a leader steps down and a follower rejects the entries, so none of them counts as stored.
//
// It refuses entries that contradict the newest snapshot. That happens if the snapshot comes from a restore that the
// cluster never committed; see ErrRestoreNotCommitted.
func (l *Log) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}

	if p := l.newestSnapshot.Load(); p.contradicts(entries) {
		err := fmt.Errorf("entry %d of the leader has term %d, which contradicts the snapshot of entry %d with term %d: %w",
			entries[0].Index, entries[len(entries)-1].Term, p.index, p.term, ErrRestoreNotCommitted)
		l.opt.Failed(err)
		return err
	}

	size := 0
	copies := make([]raft.Log, len(entries))
	summed := make([]*raft.Log, len(entries))
	sums := make([]byte, 4*len(entries))

	// Put the checksums on copies, because raft uses the same entries for replication.
	for i, e := range entries {
		size += len(e.Data)
		summed[i] = &copies[i]
		copies[i] = *e
		copies[i].Extensions = sums[4*i : 4*i+4]
		binary.BigEndian.PutUint32(copies[i].Extensions, entrySum(e))
	}

	// These counters decide when the next snapshot is due.
	l.grownBytes.Add(int64(size + len(entries)*entryOverhead))
	l.grownEntries.Add(int64(len(entries)))
	last := entries[len(entries)-1].Index
	err := l.disk.time(func() error {
		return l.write(func() error {
			if err := l.store.StoreLogs(summed); err != nil {
				return err
			}

			// The mark moves only after the entries are stored, so that it is never too high.
			return l.mark.set(last)
		})
	})
	if err == nil {
		// Wake the replication goroutines that wait for new entries.
		l.growth.advance(last)
	}

	return err
}

// DeleteRange deletes entries. If the last ones are deleted, it first moves the end mark back.
func (l *Log) DeleteRange(first, last uint64) error {
	return l.write(func() error {
		if end := l.mark.get(); first <= end && last >= end {
			begin, err := l.store.FirstIndex()
			if err != nil {
				return err
			}

			end = first - 1
			if first <= begin {
				end = 0 // the log becomes empty
			}

			if err := l.mark.set(end); err != nil {
				return err
			}
		}

		return l.store.DeleteRange(first, last)
	})
}

// IsMonotonic reports whether the store does not allow gaps. Raft then empties it before it continues from a
// snapshot.
func (l *Log) IsMonotonic() bool {
	m, ok := l.store.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

func (l *Log) Close() error {
	err := l.store.Close()
	if l.mark != nil {
		err = errors.Join(err, l.mark.file.Close())
	}

	return err
}

// Guard runs code that reads a node's files for the first time, and turns a panic into an error, since boltdb
// and raft panic if files are damaged.
func Guard(dir string, f func() error) (err error) {
	old := debug.SetPanicOnFault(true) // bbolt maps its file and reads beyond the end of a truncated one
	defer func() {
		debug.SetPanicOnFault(old)
		if p := recover(); p != nil {
			cause, ok := p.(error)
			if !ok {
				cause = fmt.Errorf("%v", p)
			}

			err = fmt.Errorf("the files in %s cannot be read: %w", dir, cause)
			if !errors.Is(cause, ErrDamaged) {
				err = fmt.Errorf("%w (%s)", err, RepairAdvice)
			}
		}
	}()
	return f()
}

// OpenCopy copies a stopped node's log to a temporary directory and opens the copy, because both stores modify the
// files that they open. The returned log verifies checksums. Call remove to close and delete the copy.
func OpenCopy(dir string) (log raft.LogStore, remove func() error, err error) {
	kind, err := StoreIn(dir)
	if err != nil {
		return nil, nil, err
	}

	if kind == "" {
		return nil, nil, fmt.Errorf("%s holds no raft log: specify a node's data directory", dir)
	}

	tmp, err := os.MkdirTemp("", "muster-log-*")
	if err != nil {
		return nil, nil, fmt.Errorf("copying the raft log: %w", err)
	}

	var store backend

	// The stores can panic on damaged files, and Guard turns that into an error.
	err = Guard(dir, func() error {
		if err := copyPath(paths(dir)[kind], paths(tmp)[kind]); err != nil {
			return fmt.Errorf("copying the raft log: %w", err)
		}

		store, err = openBackend(Options{Dir: tmp, Store: kind, Logger: hclog.NewNullLogger()})
		return err
	})
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(tmp))
	}

	return verifiedLog{store}, func() error { return errors.Join(store.Close(), os.RemoveAll(tmp)) }, nil
}

// verifiedLog verifies entries when they are read.
type verifiedLog struct{ raft.LogStore }

// GetLog reads an entry. The error wraps ErrDamaged if it is unreadable or its checksum does not match.
func (v verifiedLog) GetLog(index uint64, e *raft.Log) error { return readEntry(v.LogStore, index, e) }

func copyPath(from, to string) error {
	st, err := os.Stat(from)
	if err != nil {
		return err
	}

	if st.IsDir() {
		return os.CopyFS(to, os.DirFS(from))
	}

	src, err := os.Open(from)
	if err != nil {
		return err
	}

	dst, err := os.Create(to)
	if err != nil {
		return errors.Join(err, src.Close())
	}

	_, err = io.Copy(dst, src)
	return errors.Join(err, src.Close(), dst.Close())
}
