package storage

import (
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
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	retainedSnapshots = 2
	metaFile          = "meta"
	stateFile         = "state.bin"
	checkpointDir     = "checkpoint"
	tmpSuffix         = ".tmp" // suffix of directories that are being written
	// flushBytes is the number of bytes after which a snapshot's data starts going to disk. A large backlog would delay
	// the log, whose syncs wait for all pending writes.
	flushBytes = 512 << 10
)

// snapshotMeta is the content of the file meta, which also has a checksum, since a wrong configuration must not
// be used.
type snapshotMeta struct {
	raft.SnapshotMeta
	Sum uint32 // CRC-32C of state.bin
	// Checkpoint is true if the snapshot has a checkpoint directory instead of state.bin. Size is then the total size of
	// the files in that directory.
	Checkpoint bool `json:",omitempty"`
}

// Snapshots stores raft's snapshots, each in its own directory below snapshots. Unlike raft's FileSnapshotStore,
// it protects the configuration with a checksum, does not delay the log for long, and uses a faster checksum.
// It is safe for concurrent use.
//
// A snapshot that a node takes of its own state is a checkpoint: a directory that the state machine fills and
// verifies. One that it receives, restores or recovers is a stream, in one file.
type Snapshots struct {
	dir       string
	newest    atomic.Pointer[position] // nil if there is none
	lastIndex func() (uint64, error)   // of the log; nil if it is not open

	mu      sync.Mutex     // held while snapshots are added and deleted
	readers map[string]int // of checkpoints, by id
	started *position      // of the last Create; may be nil
}

// OpenSnapshots opens the snapshot store in a node's raft directory, and deletes the snapshots that a crash left
// unfinished. It fails if any snapshot's metadata is damaged.
func OpenSnapshots(raftDir string) (*Snapshots, error) {
	s := ReadSnapshots(raftDir)
	if err := MakeDir(s.dir); err != nil {
		return nil, err
	}

	// A snapshot's directory has this suffix while it is being written or deleted.
	unfinished, err := filepath.Glob(filepath.Join(s.dir, "*"+tmpSuffix))
	if err != nil {
		return nil, fmt.Errorf("opening the snapshots: %w", err)
	}

	for _, path := range unfinished {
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
func positionOf(m *snapshotMeta) *position {
	ms, err := strconv.ParseInt(m.ID[strings.LastIndexByte(m.ID, '-')+1:], 10, 64)
	if err != nil {
		ms = 0
	}

	return &position{m.Index, m.Term, time.UnixMilli(ms), m.Size, !m.Checkpoint}
}

// Newest returns the index of the newest snapshot and when it was written, or 0 if there is none.
func (s *Snapshots) Newest() (index uint64, written time.Time) {
	if p := s.newest.Load(); p != nil {
		return p.index, p.written
	}

	return 0, time.Time{}
}

// NewestBytes returns the size of the newest snapshot, or 0 if there is none.
func (s *Snapshots) NewestBytes() int64 {
	if p := s.newest.Load(); p != nil {
		return p.bytes
	}

	return 0
}

// NewestIsStream reports whether the newest snapshot is a stream.
func (s *Snapshots) NewestIsStream() bool {
	p := s.newest.Load()
	return p != nil && p.stream
}

// ReadSnapshots returns the snapshots in a raft directory for reading only. It verifies nothing.
func ReadSnapshots(raftDir string) *Snapshots {
	return &Snapshots{dir: filepath.Join(raftDir, "snapshots"), readers: map[string]int{}}
}

// metas returns the metadata of all finished snapshots, newest first. If some are damaged, it returns the readable ones
// together with an error.
func (s *Snapshots) metas() ([]*snapshotMeta, error) {
	dirs, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("reading the snapshots: %w", err)
	}

	var out []*snapshotMeta
	var errs []error
	for _, d := range dirs {
		if !d.IsDir() || strings.HasSuffix(d.Name(), tmpSuffix) {
			continue
		}

		meta, err := readMeta(filepath.Join(s.dir, d.Name()))

		// A snapshot that was deleted while we were reading it isn't damaged.
		if _, statErr := os.Stat(filepath.Join(s.dir, d.Name())); errors.Is(statErr, fs.ErrNotExist) {
			continue
		}

		if err != nil {
			errs = append(errs, err)
			continue
		}

		out = append(out, meta)
	}

	slices.SortFunc(out, func(a, b *snapshotMeta) int {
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
	if err != nil {
		return nil, fmt.Errorf("the snapshot %s is damaged: %s: %w", dir, RepairAdvice, err)
	}

	if meta.ID != filepath.Base(dir) {
		return nil, fmt.Errorf("the snapshot %s is damaged: %s: it belongs to the snapshot %s", dir, RepairAdvice, meta.ID)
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

// List implements raft.SnapshotStore. It returns the retained snapshots, newest first, and the readable ones even with
// an error. Raft falls back to an older snapshot if it can't read the newest, so the older one is listed only if the
// log reaches the newest.
func (s *Snapshots) List() (out []*raft.SnapshotMeta, err error) {
	metas, err := s.metas()
	keep := retainedSnapshots
	if len(metas) > 0 && s.lastIndex != nil {
		if last, err := s.lastIndex(); err != nil || last < metas[0].Index {
			keep = 1
		}
	}

	for _, m := range metas[:min(len(metas), keep)] {
		out = append(out, &m.SnapshotMeta)
	}

	return out, err
}

// Open implements raft.SnapshotStore. A snapshot is either a stream (one file) or a checkpoint (a directory of database
// files). A stream is verified in full before it is returned, so that a follower never receives part of a damaged one.
// A checkpoint can't be read as bytes: its reader has a CheckpointDir method instead, and protects that directory from
// deletion until it is closed.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	dir := filepath.Join(s.dir, id)

	// Register as a reader under the lock, so that deleteOld can't remove the checkpoint in between.
	s.mu.Lock()
	meta, err := readMeta(dir)
	if err == nil && meta.Checkpoint {
		s.readers[id]++
	}

	s.mu.Unlock()
	if err != nil {
		return nil, nil, err
	}

	if meta.Checkpoint {
		return &meta.SnapshotMeta, &checkpoint{
			dir:     filepath.Join(dir, checkpointDir),
			release: sync.OnceFunc(func() { s.release(id) }),
		}, nil
	}

	f, err := openState(dir, meta)
	if err != nil {
		return nil, nil, err
	}

	return &meta.SnapshotMeta, f, nil
}

// release ends the use of a checkpoint. The next snapshot deletes it if it is old.
func (s *Snapshots) release(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readers[id]--
	if s.readers[id] == 0 {
		delete(s.readers, id)
	}
}

// checkpoint is an open snapshot that is a checkpoint.
type checkpoint struct {
	dir     string
	release func()
}

// CheckpointDir returns the directory that the state machine has filled.
func (c *checkpoint) CheckpointDir() string { return c.dir }

// Read always fails.
func (c *checkpoint) Read([]byte) (int, error) {
	return 0, fmt.Errorf("%s is a checkpoint, not a stream", c.dir)
}

// Close lets the checkpoint be deleted.
func (c *checkpoint) Close() error {
	c.release()
	return nil
}

// openState verifies and opens the stream in the directory of a snapshot.
func openState(dir string, meta *snapshotMeta) (*os.File, error) {
	f, err := os.Open(filepath.Join(dir, stateFile))
	if err != nil {
		return nil, fmt.Errorf("reading a snapshot: %w", err)
	}

	if err := verifyState(f, meta); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	return f, nil
}

// verifyState compares a snapshot's file with the recorded size and checksum, and rewinds it.
func verifyState(f *os.File, meta *snapshotMeta) error {
	sum := crc32.New(castagnoli)
	size, err := io.Copy(sum, f)
	if err != nil {
		return err
	}

	if size != meta.Size || sum.Sum32() != meta.Sum {
		return fmt.Errorf(
			"the snapshot is damaged: %s has %d bytes with the checksum %08x, and %d bytes with %08x were written",
			f.Name(), size, sum.Sum32(), meta.Size, meta.Sum)
	}

	_, err = f.Seek(0, io.SeekStart)
	return err
}

// StateOf returns the paths of the stream and of the checkpoint in the directory of a snapshot. It has one of them.
func StateOf(dir string) (stream, checkpoint string) {
	return filepath.Join(dir, stateFile), filepath.Join(dir, checkpointDir)
}

// VerifySnapshot verifies the metadata in the directory of a snapshot, and its stream if it has one.
func VerifySnapshot(dir string) error {
	meta, err := readMeta(dir)
	if err != nil || meta.Checkpoint {
		return err
	}

	f, err := openState(dir, meta)
	if err != nil {
		return err
	}

	return f.Close()
}
