package cluster

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/disk"
)

// Directories in a node's data directory whose files are not needed after a stop.
const (
	storeDir   = "store"   // rows that the state keeps on disk; its checkpoints are in raft's snapshots
	restoreDir = "restore" // rows of the snapshots that are being restored
)

// verifyFile is a marker that a node creates in its data directory when it stops because of damaged rows. The next
// start then reads every row, so that a damaged node doesn't come back looking healthy.
const verifyFile = "verify"

// newMachine returns an empty state with the given tables and the cluster's own, and the state machine that
// applies the log to it. fatal is called when an entry cannot be applied.
func newMachine(
	given []state.TableDef, o state.Options, log *slog.Logger, fatal func(error),
) (*fsm.FSM, *state.Store, error) {
	all, err := tables(given)
	if err != nil {
		return nil, nil, err
	}

	o.Tables = all
	o.Engine = disk.Pebble{}
	o.Log = log
	o.Fatal = fatal
	store, err := state.NewStore(o)
	if err != nil {
		return nil, nil, fmt.Errorf("creating the state: %w", err)
	}

	return fsm.New(fsm.Options{Store: store, Log: log, Fatal: fatal}), store, nil
}

// machine adapts fsm.FSM to raft. It takes snapshots as checkpoints, and makes loading them at startup interruptible.
type machine struct {
	*fsm.FSM
	running     atomic.Bool  // raft has started
	interrupted func() error // returns an error if the start is to end
	verify      bool         // a checkpoint is read completely before it is loaded
	loadErr     error        // why snapshots could not be loaded at the start, which raft only logs
	replayTime  atomic.Int64 // nanoseconds spent on the entries after the last snapshot, which a start would spend again
}

// ApplyBatch implements raft.BatchingFSM.
func (m *machine) ApplyBatch(logs []*raft.Log) []any {
	start := time.Now()
	responses := m.FSM.ApplyBatch(logs)
	m.replayTime.Add(int64(time.Since(start)))
	return responses
}

// Snapshot returns a checkpoint of the state. Its cost depends only on the rows that are in memory.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	m.replayTime.Store(0)
	return m.Checkpoint()
}

// Restore loads a snapshot. Raft calls it at startup, trying snapshots from newest to oldest, and later when the node
// receives or restores one. At startup, it stops early if the start is canceled, verifies a checkpoint first if
// m.verify is set, and collects failures in m.loadErr.
func (m *machine) Restore(r io.ReadCloser) error {
	if m.running.Load() {
		// A storage error is already stopping the node. Hide it from raft, which would panic before the node has reported the
		// cause. That is safe: the snapshot is on disk, and the state machine applies nothing more.
		if err := m.FSM.Restore(r); !errors.Is(err, state.ErrStorage) {
			return err
		}

		return nil
	}

	if err := m.interrupted(); err != nil { // raft goes on to older snapshots
		return errors.Join(err, r.Close())
	}

	// Raft wraps the snapshot's reader. Underneath, a checkpoint has a CheckpointDir method. Streaming it to io.Discard
	// reads every row, which finds any damage.
	if wrapper, ok := r.(raft.ReadCloserWrapper); ok {
		if c, ok := wrapper.WrappedReadCloser().(interface{ CheckpointDir() string }); ok && m.verify {
			if err := state.WriteCheckpoint(checkedStream{check: m.interrupted, w: io.Discard},
				disk.Pebble{}, c.CheckpointDir()); err != nil {
				m.loadErr = errors.Join(m.loadErr, err)
				return errors.Join(err, r.Close())
			}
		}

		r = interruptible{wrapper, m.interrupted}
	}

	err := m.FSM.Restore(r)
	m.loadErr = errors.Join(m.loadErr, err)
	return err
}

// interruptible is a snapshot whose reads fail once interrupted does. A large one takes minutes to load.
type interruptible struct {
	raft.ReadCloserWrapper
	interrupted func() error
}

func (r interruptible) Read(p []byte) (int, error) {
	if err := r.interrupted(); err != nil {
		return 0, err
	}

	return r.ReadCloserWrapper.Read(p)
}

// stateFailed stops a node whose state cannot be read or changed.
func (n *Node) stateFailed(err error) {
	switch {
	case n.Err() != nil:
	case storage.IsFull(err):
		n.diskFailed(fmt.Errorf("make room and start this node again: %w", err))
	case errors.Is(err, state.ErrStorage):
		n.stateDamaged(err)
	default:
		n.fail(err)
	}
}

// stateDamaged stops a node that cannot use its stored rows.
func (n *Node) stateDamaged(err error) {
	if failed := os.WriteFile(filepath.Join(n.cfg.DataDir, verifyFile), nil, 0o600); failed != nil {
		n.log.Warn("the next start will not verify the rows", "error", failed)
	}

	n.diskFailed(fmt.Errorf("%w (if its files are damaged: %s)", err, storage.RepairAdvice))
}
