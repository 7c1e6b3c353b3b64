package storage

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/atomicfile"
)

const (
	snapshotsKept = 2
	metaFile      = "meta"
	stateFile     = "state.bin"
	tmpSuffix     = ".tmp"    // suffix of directories that are being written
	flushEvery    = 512 << 10 // bytes after which writing to the disk starts, since a sync of the log waits for all pending writes
)

// snapshotMeta is the content of the file meta, which also has a checksum, since a wrong configuration must not
// be used.
type snapshotMeta struct {
	raft.SnapshotMeta
	Sum uint32 // CRC-32C of the state
}

// Snapshots stores raft's snapshots, each in its own directory below snapshots. Unlike raft's FileSnapshotStore,
// it protects the configuration with a checksum, does not delay the log for long, and uses a faster checksum.
// It is safe for concurrent use.
type Snapshots struct {
	dir    string
	newest atomic.Pointer[position] // nil if there is none
}

// OpenSnapshots opens the snapshots in a node's raft directory and removes unfinished ones. It fails if the
// metadata of one is damaged.
func OpenSnapshots(raftDir string) (*Snapshots, error) {
	s := ReadSnapshots(raftDir)
	if err := MakeDir(s.dir); err != nil {
		return nil, err
	}
	rest, err := filepath.Glob(filepath.Join(s.dir, "*"+tmpSuffix))
	if err != nil {
		return nil, fmt.Errorf("opening the snapshots: %w", err)
	}
	for _, path := range rest {
		if err := os.RemoveAll(path); err != nil {
			return nil, fmt.Errorf("removing an unfinished snapshot: %w", err)
		}
	}
	metas, err := s.metas()
	if err != nil {
		return nil, err
	}
	if len(metas) > 0 {
		s.newest.Store(positionOf(metas[0]))
	}
	return s, nil
}

// positionOf returns the position of a snapshot. The time is part of the id; see Create.
func positionOf(m *raft.SnapshotMeta) *position {
	ms, err := strconv.ParseInt(m.ID[strings.LastIndexByte(m.ID, '-')+1:], 10, 64)
	if err != nil {
		ms = 0
	}
	return &position{m.Index, m.Term, time.UnixMilli(ms)}
}

// Newest returns the index of the newest snapshot and when it was written, or 0 if there is none.
func (s *Snapshots) Newest() (index uint64, written time.Time) {
	if p := s.newest.Load(); p != nil {
		return p.index, p.written
	}
	return 0, time.Time{}
}

// ReadSnapshots returns the snapshots in a raft directory for reading only. It verifies nothing.
func ReadSnapshots(raftDir string) *Snapshots {
	return &Snapshots{dir: filepath.Join(raftDir, "snapshots")}
}

// metas returns the metadata of all finished snapshots, newest first, and an error if some are damaged.
func (s *Snapshots) metas() ([]*raft.SnapshotMeta, error) {
	dirs, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("reading the snapshots: %w", err)
	}
	var out []*raft.SnapshotMeta
	var errs []error
	for _, d := range dirs {
		if !d.IsDir() || strings.HasSuffix(d.Name(), tmpSuffix) {
			continue
		}
		meta, err := readMeta(filepath.Join(s.dir, d.Name()))
		if _, deleted := os.Stat(filepath.Join(s.dir, d.Name())); errors.Is(deleted, fs.ErrNotExist) {
			continue // deleted meanwhile
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		out = append(out, &meta.SnapshotMeta)
	}
	slices.SortFunc(out, func(a, b *raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), strings.Compare(b.ID, a.ID))
	})
	return out, errors.Join(errs...)
}

func readMeta(dir string) (*snapshotMeta, error) {
	text, err := os.ReadFile(filepath.Join(dir, metaFile))
	if err != nil {
		return nil, fmt.Errorf("reading a snapshot: %w", err)
	}
	meta, err := decodeMeta(text)
	if err == nil && meta.ID != filepath.Base(dir) {
		err = fmt.Errorf("it belongs to the snapshot %s", meta.ID)
	}
	if err != nil {
		return nil, fmt.Errorf("the snapshot %s is damaged: %s: %w", dir, RepairAdvice, err)
	}
	return meta, nil
}

func (m *snapshotMeta) encode() ([]byte, error) {
	text, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encoding %s: %w", metaFile, err)
	}
	return appendSum(text), nil
}

func decodeMeta(text []byte) (*snapshotMeta, error) {
	text, ok := cutSum(text)
	if !ok {
		return nil, errors.New("the checksum of " + metaFile + " does not match")
	}
	var m snapshotMeta
	if err := json.Unmarshal(text, &m); err != nil {
		return nil, fmt.Errorf("decoding %s: %w", metaFile, err)
	}
	return &m, nil
}

// List returns the newest snapshots, newest first. With an error, it also returns the readable ones.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	metas, err := s.metas()
	return metas[:min(len(metas), snapshotsKept)], err
}

// Open verifies a snapshot completely and opens its state, so that a follower never gets a part of a damaged
// one.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, f, err := openState(filepath.Join(s.dir, id))
	if err != nil {
		return nil, nil, err
	}
	return &meta.SnapshotMeta, f, nil
}

func openState(dir string) (*snapshotMeta, *os.File, error) {
	meta, err := readMeta(dir)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(filepath.Join(dir, stateFile))
	if err != nil {
		return nil, nil, fmt.Errorf("reading a snapshot: %w", err)
	}
	sum := crc32.New(castagnoli)
	size, err := io.Copy(sum, f)
	if err == nil && (size != meta.Size || sum.Sum32() != meta.Sum) {
		err = fmt.Errorf("the snapshot is damaged: %s has %d bytes with the checksum %08x, and %d bytes with %08x were written", f.Name(), size, sum.Sum32(), meta.Size, meta.Sum)
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return meta, f, nil
}

// VerifySnapshot verifies the state in the directory of a snapshot.
func VerifySnapshot(dir string) error {
	_, f, err := openState(dir)
	if err != nil {
		return err
	}
	return f.Close()
}

// Create starts to write a snapshot.
func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("a snapshot of raft's version %d cannot be written", version)
	}
	id := fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli())
	k := &sink{store: s, dir: filepath.Join(s.dir, id+tmpSuffix)}
	k.meta.SnapshotMeta = raft.SnapshotMeta{Version: version, ID: id, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex}
	if err := MakeDir(k.dir); err != nil {
		return nil, err
	}
	var err error
	if k.file, err = os.OpenFile(filepath.Join(k.dir, stateFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("writing a snapshot: %w", err), os.RemoveAll(k.dir))
	}
	k.out = bufio.NewWriterSize(k.file, 64<<10)
	return k, nil
}

// sink writes a snapshot. It is not safe for concurrent use.
type sink struct {
	store   *Snapshots
	dir     string
	meta    snapshotMeta
	file    *os.File
	out     *bufio.Writer
	flushed int64 // bytes for which beginFlush was called
	closed  bool
}

func (k *sink) ID() string { return k.meta.ID }

// Write writes a part of the state.
func (k *sink) Write(p []byte) (int, error) {
	k.meta.Sum = crc32.Update(k.meta.Sum, castagnoli, p)
	n, err := k.out.Write(p)
	if k.meta.Size += int64(n); err != nil {
		return n, fmt.Errorf("writing a snapshot: %w", err)
	}
	if now := k.meta.Size - int64(k.out.Buffered()); now-k.flushed >= flushEvery {
		beginFlush(k.file, k.flushed, now-k.flushed)
		k.flushed = now
	}
	return n, nil
}

// Close finishes the snapshot durably and removes old ones. If it fails, the snapshot is removed.
func (k *sink) Close() error {
	if k.closed {
		return nil
	}
	k.closed = true
	if err := k.finish(); err != nil {
		return errors.Join(fmt.Errorf("writing a snapshot: %w", err), os.RemoveAll(k.dir))
	}
	k.store.newest.Store(positionOf(&k.meta.SnapshotMeta)) // raft may use it from now on
	metas, err := k.store.metas()
	for _, old := range metas[min(len(metas), snapshotsKept):] {
		path := filepath.Join(k.store.dir, old.ID)
		err = errors.Join(err, os.Rename(path, path+tmpSuffix), os.RemoveAll(path+tmpSuffix)) // renamed first, so that it is never seen incomplete
	}
	return err
}

func (k *sink) finish() error {
	err := k.out.Flush()
	if err == nil {
		err = k.file.Sync()
	}
	if err = errors.Join(err, k.file.Close()); err != nil {
		return err
	}
	text, err := k.meta.encode()
	if err == nil {
		err = WriteFile(filepath.Join(k.dir, metaFile), text)
	}
	if err == nil {
		err = os.Rename(k.dir, strings.TrimSuffix(k.dir, tmpSuffix))
	}
	if err == nil {
		err = atomicfile.SyncDir(k.store.dir)
	}
	return err
}

// Cancel removes the unfinished snapshot.
func (k *sink) Cancel() error {
	if k.closed {
		return nil
	}
	k.closed = true
	if err := errors.Join(k.file.Close(), os.RemoveAll(k.dir)); err != nil {
		return fmt.Errorf("removing a cancelled snapshot: %w", err)
	}
	return nil
}
