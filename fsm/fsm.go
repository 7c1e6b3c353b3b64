package fsm

import (
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/state"
)

// ErrStopped is the response to a log entry that this node could not apply, and to every later entry.
var ErrStopped = errors.New("the state machine has stopped")

// Options configure an FSM. All fields are required.
type Options struct {
	Store *state.Store
	Log   *slog.Logger
	// Fatal is called once, from Raft's goroutine, when an entry cannot be applied. The node must then shut down, because
	// its state would diverge from the other nodes. The FSM applies no more entries.
	Fatal func(error)
}

// FSM applies the raft log to a store. Raft calls its methods from one goroutine.
type FSM struct {
	st      *state.Store
	log     *slog.Logger
	fatal   func(error)
	stopped error
}

var (
	_ raft.FSM         = (*FSM)(nil)
	_ raft.BatchingFSM = (*FSM)(nil)
)

// New returns an FSM for the store.
func New(o Options) *FSM { return &FSM{st: o.Store, log: o.Log, fatal: o.Fatal} }

// Apply applies one entry; see ApplyBatch.
func (f *FSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies log entries and makes their changes visible together. It returns one response per entry: a
// state.Result for a command, an error wrapping ErrStopped if the FSM has stopped, and nil for other entry types.
//
// An entry that can't be applied stops the FSM permanently. Skipping it would make this node diverge from the others.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	if f.stopped != nil {
		return f.refuse(out, logs, 0)
	}

	b := f.st.Batch()
	for i, l := range logs {
		switch l.Type {
		case raft.LogConfiguration:
			// Membership changes don't affect the rows, but the store's index must still advance.
			b.Skip(l.Index)
		case raft.LogCommand:
			// broken means that the entry may be partly applied, so the batch must be discarded.
			res, broken, err := apply(b, l)
			if err != nil {
				f.stop(b, broken, fmt.Errorf("log entry %d of term %d: %w", l.Index, l.Term, err))
				return f.refuse(out, logs, i)
			}

			out[i] = res
		}
	}

	b.Publish()
	return out
}

// apply adds one command entry to the batch. If it returns an error and broken is false, the entry had no effect and
// the batch can still be published. If broken is true, the entry may be partly applied and the batch must be discarded.
func apply(b *state.Batch, l *raft.Log) (res state.Result, broken bool, err error) {
	e, err := DecodeEntry(l.Data)
	if err != nil {
		return res, false, err
	}

	// Decode everything before touching the batch, so that a decoding error leaves it intact.
	var c *state.Commit
	if e.Kind == KindCommit {
		if c, err = state.DecodeCommit(e.Commit); err != nil {
			return res, false, err
		}
	}

	b.Entry(l.Index, e.Time.UnixNano())
	switch e.Kind {
	case KindOpenTerm:
		return b.OpenTerm(e.Term), false, nil
	case KindEpoch:
		return b.SetEpoch(e.Epoch), false, nil
	}

	res, err = b.Commit(c)
	return res, err != nil, err
}

// stop stops the FSM. It publishes the entries before the failed one, unless the batch is broken.
func (f *FSM) stop(b *state.Batch, broken bool, err error) {
	if broken {
		b.Abort()
	} else {
		b.Publish()
	}

	f.halt(err)
}

// halt marks the FSM as stopped and tells the node to shut down.
func (f *FSM) halt(err error) {
	f.stopped = fmt.Errorf("%w: %w", ErrStopped, err)
	f.log.Error("this node cannot apply the log and stops", "error", err)
	f.fatal(err)
}

// refuse sets the response of every command in logs[from:] to the error that stopped the FSM, and returns out.
func (f *FSM) refuse(out []any, logs []*raft.Log, from int) []any {
	for i := from; i < len(logs); i++ {
		if logs[i].Type == raft.LogCommand {
			out[i] = f.stopped
		}
	}

	return out
}

// Snapshot returns a snapshot of the current state, which it does not copy.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped != nil {
		return nil, f.stopped
	}

	return NewSnapshot(f.st.Snapshot()), nil
}

// Checkpoint is like Snapshot, but the result saves a checkpoint directory instead of writing a stream. The sink passed
// to its Persist method must have a CheckpointDir method.
func (f *FSM) Checkpoint() (raft.FSMSnapshot, error) {
	if f.stopped != nil {
		return nil, f.stopped
	}

	return checkpoint{f.st.Checkpoint()}, nil
}

// checkpointHolder is a Raft snapshot sink or reader that is backed by a checkpoint directory instead of a stream.
type checkpointHolder interface{ CheckpointDir() string }

// Restore replaces the state with a snapshot, and closes r. If r has a CheckpointDir method, Restore loads that
// checkpoint instead of reading the stream.
//
// If the snapshot is damaged, Restore returns an error and changes nothing, so that Raft can try an older snapshot at
// startup. If the snapshot has a newer schema than this node supports, or the rows can't be written to disk, the FSM
// stops, because an older snapshot wouldn't help.
func (f *FSM) Restore(r io.ReadCloser) error {
	if f.stopped != nil {
		return errors.Join(f.stopped, r.Close())
	}

	var err error
	inner := r
	if w, ok := r.(raft.ReadCloserWrapper); ok {
		inner = w.WrappedReadCloser()
	}

	if c, ok := inner.(checkpointHolder); ok {
		err = f.st.Load(c.CheckpointDir())
	} else {
		err = f.st.Restore(r)
	}

	if errors.As(err, new(*state.SchemaError)) || errors.Is(err, state.ErrStorage) {
		f.halt(err)
	}

	return errors.Join(err, r.Close())
}

type snapshot struct{ sn *state.Snapshot }

// NewSnapshot returns a snapshot in the form that raft needs.
func NewSnapshot(sn *state.Snapshot) raft.FSMSnapshot { return &snapshot{sn} }

// Persist writes the snapshot to raft's sink.
func (s *snapshot) Persist(sink raft.SnapshotSink) error { return finish(sink, s.sn.Write(sink)) }

// finish closes a sink that has been written, or cancels it if that has failed.
func finish(sink raft.SnapshotSink, writeErr error) error {
	if writeErr != nil {
		return errors.Join(writeErr, sink.Cancel())
	}

	if err := sink.Close(); err != nil {
		return fmt.Errorf("close snapshot: %w", err)
	}

	return nil
}

// Release implements raft.FSMSnapshot.
func (s *snapshot) Release() {}

type checkpoint struct{ *state.Checkpoint }

// Persist saves the checkpoint in the directory of raft's sink.
func (c checkpoint) Persist(sink raft.SnapshotSink) error {
	return finish(sink, c.Save(sink.(checkpointHolder).CheckpointDir()))
}
