package cluster

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"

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

// newMachine returns an empty state with the given tables and the cluster's own, and the state machine that
// applies the log to it. fatal is called when an entry cannot be applied.
func newMachine(given []state.TableDef, o state.Options, log *slog.Logger, fatal func(error)) (*fsm.FSM, *state.Store, error) {
	all, err := tables(given)
	if err != nil {
		return nil, nil, err
	}
	o.Tables, o.Engine, o.Log, o.Fatal = all, disk.Pebble{}, log, fatal
	store, err := state.NewStore(o)
	if err != nil {
		return nil, nil, fmt.Errorf("creating the state: %w", err)
	}
	return fsm.New(fsm.Options{Store: store, Log: log, Fatal: fatal}), store, nil
}

// machine is the state machine of a node.
type machine struct {
	*fsm.FSM
	running atomic.Bool // raft has started
	refused error       // why snapshots could not be loaded at the start, which raft only logs
}

// Snapshot returns a checkpoint, which takes time for the rows in memory only.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) { return m.Checkpoint() }

// Restore loads a snapshot. If that stops a running node, it returns nil, since raft would panic before the node has
// said why. The snapshot is on the disk, and the state machine applies nothing more.
func (m *machine) Restore(r io.ReadCloser) error {
	err := m.FSM.Restore(r)
	if !m.running.Load() {
		m.refused = errors.Join(m.refused, err)
	} else if errors.Is(err, state.ErrStorage) {
		return nil
	}
	return err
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
	n.diskFailed(fmt.Errorf("%w (if its files are damaged: %s)", err, storage.RepairAdvice))
}
