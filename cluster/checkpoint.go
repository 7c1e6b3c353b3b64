package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
)

// SaveCheckpoint is like SaveSnapshot, but creates the directory dir. On the file system of the data directory it
// takes little time and space, since most of its files are hard links. OpenSnapshotDir reads it.
func (n *Node) SaveCheckpoint(ctx context.Context, dir string) (state.SnapshotInfo, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	if _, err := n.catchUp(ctx, 0); err != nil {
		return state.SnapshotInfo{}, err
	}

	c := n.store.Checkpoint()
	defer c.Release()
	return c.Info(), c.Save(dir)
}

// OpenSnapshotDir returns the state in dir as a stream in the format of SaveSnapshot. dir is either a checkpoint
// written by SaveCheckpoint or one of raft's snapshot directories; otherwise the error wraps fs.ErrNotExist. Damage is
// detected while reading, and is reported by Read.
func OpenSnapshotDir(dir string) (io.ReadCloser, error) {
	if _, ok := state.CheckpointBytes(dir); ok {
		return pipe(func(w io.Writer) error { return state.WriteCheckpoint(w, disk.Pebble{}, dir) }), nil
	}

	// A raft snapshot contains either a stream file or a checkpoint directory. f is nil for the latter.
	stream, checkpoint := storage.StateOf(dir)
	f, err := os.Open(stream)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(checkpoint)
	}

	if err != nil {
		return nil, err
	}

	return pipe(func(w io.Writer) (err error) {
		if f == nil {
			err = state.WriteCheckpoint(w, disk.Pebble{}, checkpoint)
		} else {
			_, err = io.Copy(w, f)
			err = errors.Join(err, f.Close())
		}

		if err != nil {
			return err
		}

		// The checksums are in the snapshot's metadata. A mismatch reaches the reader as an error in place of io.EOF.
		return storage.VerifySnapshot(dir)
	}), nil
}

// pipe runs write in a goroutine and returns a reader for its output. An error from write is returned by Read. Close
// waits until write has returned.
func pipe(write func(io.Writer) error) io.ReadCloser {
	r, w := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() { w.CloseWithError(write(w)) })
	return pipeReader{r, &wg}
}

type pipeReader struct {
	*io.PipeReader
	writer *sync.WaitGroup
}

// Close makes the writer fail, and waits for it.
func (p pipeReader) Close() error {
	defer p.writer.Wait()
	return p.PipeReader.Close()
}

// byteCounter counts the bytes that are written to it.
type byteCounter int64

// Write implements io.Writer.
func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

// transfers tracks the checkpoints that a leader is sending to followers.
type transfers struct {
	running atomic.Int32 // including those whose followers may still need the log

	mu   sync.Mutex // held while a size is measured
	dir  string     // the last checkpoint that was measured
	size int64      // of its stream
}

// catchUpTime is the minimum time for which the leader keeps its log after sending a snapshot, so that the follower can
// fetch the entries that were added in the meantime. After a longer transfer, it keeps the log for as long as the
// transfer took.
const catchUpTime = 10 * time.Second

// streamCheckpoint returns the checkpoint in dir as a stream for a follower, and the stream's size. Raft needs the size
// up front, so the checkpoint is read twice, which avoids a temporary copy. A damaged checkpoint stops the node. The
// caller must close the stream.
//
// A checkpoint is a directory of database files, which is the form in which a node stores its own snapshots.
func (n *Node) streamCheckpoint(dir string) (io.ReadCloser, int64, error) {
	write := func(w io.Writer) error {
		err := state.WriteCheckpoint(checkedStream{check: n.checkRunning, w: w}, disk.Pebble{}, dir)
		if errors.Is(err, state.ErrDecode) {
			n.stateDamaged(fmt.Errorf("%s: %w", dir, err))
		}

		return err
	}

	// Log compaction is postponed while a transfer counts as running; see isSnapshotDue and catchUpTime.
	t := &n.transfers
	t.running.Add(1)
	start := time.Now()

	// The follower still needs the log after loading the stream, so the transfer keeps counting for a while.
	ended := func() { time.AfterFunc(max(catchUpTime, time.Since(start)), func() { t.running.Add(-1) }) }
	t.mu.Lock()
	defer t.mu.Unlock()

	// Checkpoints are immutable, so retries and other followers can reuse the measured size.
	if t.dir != dir {
		var size byteCounter
		if err := write(&size); err != nil {
			ended()
			return nil, 0, err
		}

		t.dir = dir
		t.size = int64(size)
	}

	return transfer{pipe(write), ended}, t.size, nil
}

// transfer is the stream of a checkpoint. It is closed when the follower has loaded it.
type transfer struct {
	io.ReadCloser
	ended func()
}

// Close ends the transfer.
func (t transfer) Close() error {
	defer t.ended()
	return t.ReadCloser.Close()
}

// checkRunning returns an error once the node stops.
func (n *Node) checkRunning() error {
	select {
	case <-n.done:
		return errors.New("this node is shutting down")
	default:
		return nil
	}
}
