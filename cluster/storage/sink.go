package storage

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// Create implements raft.SnapshotStore. It starts a new snapshot in a temporary directory, which becomes visible when
// the returned sink is closed. The caller either writes a stream to the sink, or fills the sink's CheckpointDir.
//
// A stream is the whole state in one file. A checkpoint is a directory of database files, which is cheaper to write.
func (s *Snapshots) Create(
	version raft.SnapshotVersion,
	index, term uint64,
	conf raft.Configuration,
	confIndex uint64,
	_ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("a snapshot of raft's version %d cannot be written", version)
	}

	id := s.newID(index, term)
	pending := &sink{store: s, dir: filepath.Join(s.dir, id+tmpSuffix)}
	pending.meta.SnapshotMeta = raft.SnapshotMeta{
		Version:            version,
		ID:                 id,
		Index:              index,
		Term:               term,
		Configuration:      conf,
		ConfigurationIndex: confIndex,
	}

	if err := MakeDir(pending.dir); err != nil {
		return nil, err
	}

	// We don't know yet which form the caller will write. For a checkpoint, this file stays empty and is deleted on Close.
	var err error
	pending.file, err = os.OpenFile(filepath.Join(pending.dir, stateFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("writing a snapshot: %w", err), os.RemoveAll(pending.dir))
	}

	pending.out = bufio.NewWriterSize(pending.file, 64<<10)
	return pending, nil
}

// newID returns the ID for a new snapshot: its term, index and creation time. The time is made later than any other
// snapshot's for the same entry, even an unfinished one, because a node may receive a stream again while it is
// replacing the first with a checkpoint.
func (s *Snapshots) newID(index, term uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()

	next := &position{index: index, term: term, written: time.UnixMilli(time.Now().UnixMilli())}
	for _, p := range []*position{s.newest.Load(), s.started} {
		if p != nil && next.compare(p) <= 0 && p.index == index && p.term == term {
			next.written = p.written.Add(time.Millisecond)
		}
	}

	s.started = next
	return fmt.Sprintf("%d-%d-%d", term, index, next.written.UnixMilli())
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

// CheckpointDir returns a directory that the state machine may create and fill durably, in place of calling Write.
func (k *sink) CheckpointDir() string { return filepath.Join(k.dir, checkpointDir) }

// Write writes a part of the state.
func (k *sink) Write(p []byte) (int, error) {
	k.meta.Sum = crc32.Update(k.meta.Sum, castagnoli, p)
	n, err := k.out.Write(p)
	k.meta.Size += int64(n)
	if err != nil {
		return n, fmt.Errorf("writing a snapshot: %w", err)
	}

	if now := k.meta.Size - int64(k.out.Buffered()); now-k.flushed >= flushBytes {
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
	err := k.finish()
	k.store.mu.Lock()
	defer k.store.mu.Unlock()

	if err != nil {
		return errors.Join(fmt.Errorf("writing a snapshot: %w", err), os.RemoveAll(k.dir))
	}

	if err := k.commit(); err != nil {
		return errors.Join(fmt.Errorf("writing a snapshot: %w", err), os.RemoveAll(k.dir))
	}

	k.store.newest.Store(positionOf(&k.meta)) // raft may use it from now on
	return k.store.deleteOld()
}

// commit renames the finished snapshot into place. It refuses a checkpoint if a newer snapshot has arrived from the
// leader in the meantime. Raft would take the checkpoint for its latest snapshot, and vote as if it lacked the entries
// between the two.
func (k *sink) commit() error {
	if p := k.store.newest.Load(); k.meta.Checkpoint && p != nil && positionOf(&k.meta).compare(p) < 0 {
		return fmt.Errorf("the snapshot of entry %d has arrived meanwhile", p.index)
	}

	if err := os.Rename(k.dir, strings.TrimSuffix(k.dir, tmpSuffix)); err != nil {
		return err
	}

	return atomicfile.SyncDir(k.store.dir)
}

// deleteOld deletes all but the newest retainedSnapshots snapshots, and skips checkpoints that are being read. A stream
// is deleted as soon as a checkpoint follows it, because it is a full second copy of the rows.
func (s *Snapshots) deleteOld() error {
	metas, err := s.metas()
	keep := min(len(metas), retainedSnapshots)
	if keep > 1 && metas[0].Checkpoint && !metas[1].Checkpoint {
		keep = 1
	}

	for _, old := range metas[keep:] {
		path := filepath.Join(s.dir, old.ID)
		if s.readers[old.ID] == 0 {
			// renamed first, so that it is never seen incomplete
			err = errors.Join(err, os.Rename(path, path+tmpSuffix), os.RemoveAll(path+tmpSuffix))
		}
	}

	return err
}

// DirBytes returns the size of the files in a directory without subdirectories.
func DirBytes(dir string) (sum int64, err error) {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		var info fs.FileInfo
		if info, err = f.Info(); err != nil {
			return 0, err
		}

		sum += info.Size()
	}

	return sum, err
}

// finish syncs the snapshot's data and then writes its metadata, still in the temporary directory.
func (k *sink) finish() error {
	err := k.out.Flush()
	if err != nil {
		return errors.Join(err, k.file.Close())
	}

	if err := errors.Join(k.file.Sync(), k.file.Close()); err != nil {
		return err
	}

	// If nothing was written to the stream, the state machine has filled CheckpointDir instead.
	k.meta.Checkpoint = k.meta.Size == 0
	if k.meta.Checkpoint {
		if k.meta.Size, err = DirBytes(k.CheckpointDir()); err != nil {
			return err
		}

		// Drop the empty stream file.
		if err := os.Remove(k.file.Name()); err != nil {
			return err
		}
	}

	text, err := k.meta.encode()
	if err != nil {
		return err
	}

	return WriteFile(filepath.Join(k.dir, metaFile), text) // also syncs the directory
}

// Cancel removes the unfinished snapshot.
func (k *sink) Cancel() error {
	if k.closed {
		return nil
	}

	k.closed = true
	if err := errors.Join(k.file.Close(), os.RemoveAll(k.dir)); err != nil {
		return fmt.Errorf("removing a canceled snapshot: %w", err)
	}

	return nil
}
