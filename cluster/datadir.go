package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
)

// DataDir is the data directory of a stopped node, opened read-only for debugging.
type DataDir struct {
	dir       string
	tableDefs []state.TableDef
	tables    *state.Tables
	snapshots *storage.Snapshots
	logs      raft.LogStore // a copy
	remove    func() error  // deletes it
	stores    []*state.Store
}

// OpenDataDir opens the directory of a stopped node. It fails while a server uses the directory.
func OpenDataDir(dir string, given []state.TableDef) (*DataDir, error) {
	all, err := tables(given)
	if err != nil {
		return nil, err
	}

	if err := storage.Unlocked(dir); err != nil {
		return nil, err
	}

	raftDir := filepath.Join(dir, "raft")
	f := &DataDir{dir: dir, tableDefs: given, tables: all, snapshots: storage.ReadSnapshots(raftDir)}
	f.logs, f.remove, err = storage.OpenCopy(raftDir)
	return f, err
}

// Close deletes the copy of the log. Views that State has returned cannot be read afterwards.
func (f *DataDir) Close() (err error) {
	for _, s := range f.stores {
		err = errors.Join(err, s.Close())
	}

	return errors.Join(err, f.remove())
}

// LogLine describes one entry of the log. It contains the sizes of values, not the values.
type LogLine struct {
	Index   uint64       `json:"index"`
	Term    uint64       `json:"term"`
	Kind    string       `json:"kind"`
	Time    *time.Time   `json:"time,omitempty"` // the leader's
	Bytes   int          `json:"bytes"`
	Detail  string       `json:"detail,omitempty"`
	Commits []CommitLine `json:"commits,omitempty"`
	Damage  string       `json:"damage,omitempty"` // why it cannot be read
}

// CommitLine describes one commit of an entry.
type CommitLine struct {
	ID     string      `json:"id"`
	Base   uint64      `json:"base"`
	Epoch  uint64      `json:"epoch"`
	Term   uint64      `json:"term,omitempty"`
	Schema uint32      `json:"schema"`
	Actor  string      `json:"actor,omitempty"`
	Reads  int         `json:"reads"`
	Writes []WriteLine `json:"writes"`
}

// WriteLine describes a row that a commit writes or deletes.
type WriteLine struct {
	Table  string `json:"table"`
	Key    string `json:"key"`
	Delete bool   `json:"delete,omitempty"`
	Fresh  bool   `json:"fresh,omitempty"`
	Bytes  int    `json:"bytes"`
}

// Log lets an operator inspect the raft log of a stopped node. It calls visit for every entry whose index is in the
// range [from, to], and stops at the first error from visit. An index of 0 means the start or the end of the log.
// Damaged entries are reported and don't end the iteration. A run of entries that a snapshot has replaced, for example
// in a restore, is reported as a single line.
func (f *DataDir) Log(from, to uint64, visit func(LogLine) error) error {
	first, err := f.logs.FirstIndex()
	if err != nil {
		return fmt.Errorf("reading the raft log: %w", err)
	}

	last, err := f.logs.LastIndex()
	if err != nil {
		return fmt.Errorf("reading the raft log: %w", err)
	}

	if to == 0 || to > last {
		to = last
	}

	snapshotIndex := uint64(0)

	// List returns the readable snapshots even with an error, newest first.
	if metas, _ := f.snapshots.List(); len(metas) > 0 {
		snapshotIndex = metas[0].Index
	}

	for i := max(from, first); i <= to && i > 0; i++ {
		// Find the end of the gap that starts at i, if any. Only indexes that the snapshot covers may be absent; a later
		// missing entry is damage.
		end := i
		for end <= min(to, snapshotIndex) && f.isAbsent(end) {
			end++
		}

		line := LogLine{
			Index:  i,
			Kind:   "absent",
			Detail: fmt.Sprintf("up to %d: the snapshot of entry %d replaced them", end-1, snapshotIndex),
		}

		// Without a gap, report the entry itself. Otherwise report the gap and skip over it.
		if end == i {
			line = f.line(i)
		} else {
			i = end - 1
		}

		if err := visit(line); err != nil {
			return err
		}
	}

	return nil
}

// isAbsent reports whether the log has no entry with that index, which is not necessarily damage.
func (f *DataDir) isAbsent(i uint64) bool {
	_, err := f.entry(i)
	return errors.Is(err, raft.ErrLogNotFound)
}

func (f *DataDir) entry(i uint64) (*raft.Log, error) {
	var e raft.Log
	err := storage.Guard(f.dir, func() error { return f.logs.GetLog(i, &e) })
	return &e, err
}

// line reads and summarizes the log entry at index i. A failure to read or decode it is reported in the Damage field.
func (f *DataDir) line(i uint64) LogLine {
	raftEntry, err := f.entry(i)
	if err != nil {
		return LogLine{Index: i, Kind: "damaged", Damage: err.Error()}
	}

	summary := LogLine{Index: i, Term: raftEntry.Term, Bytes: len(raftEntry.Data)}
	switch raftEntry.Type {
	case raft.LogConfiguration:
		summary.Kind = "configuration"
		for n, s := range raft.DecodeConfiguration(raftEntry.Data).Servers {
			if n > 0 {
				summary.Detail += ", "
			}

			summary.Detail += fmt.Sprintf("%s %s at %s", s.Suffrage, nameOf(s.ID), s.Address)
		}

		return summary
	case raft.LogCommand:
	// Raft's own no-op and barrier entries carry no data.
	default:
		summary.Kind = "empty"
		return summary
	}

	// Only commands are left. They carry an entry for the state machine.
	entry, err := fsm.DecodeEntry(raftEntry.Data)
	if err != nil {
		summary.Kind = "unknown"
		summary.Damage = err.Error()
		return summary
	}

	summary.Time = &entry.Time
	switch entry.Kind {
	case fsm.KindOpenTerm:
		summary.Kind = "open term"
		summary.Detail = fmt.Sprintf("%s leads term %d", entry.Node, entry.Term)
	case fsm.KindEpoch:
		summary.Kind = "epoch"
		summary.Detail = fmt.Sprint(entry.Epoch)
	default:
		summary.Kind = "commits"
		c, err := state.DecodeCommit(entry.Commit)
		if err != nil {
			summary.Damage = err.Error()
			break
		}

		summary.Commits = []CommitLine{commitLine(c)}
	}

	return summary
}

func commitLine(c *state.Commit) CommitLine {
	l := CommitLine{
		ID:     c.ID.String(),
		Base:   c.Base,
		Epoch:  c.Epoch,
		Term:   c.Term,
		Schema: c.Schema,
		Actor:  c.Actor,
		Reads:  len(c.Reads),
	}

	for _, w := range c.Writes {
		l.Writes = append(l.Writes, WriteLine{
			Table:  w.Table,
			Key:    w.Key,
			Delete: w.Delete,
			Fresh:  w.Create,
			Bytes:  len(w.Value),
		})
	}

	return l
}

// State rebuilds the node's state in memory from its newest intact snapshot and the log after it, up to the first
// damaged entry. notes describes whatever was skipped. The log doesn't say which entries were committed, so the view
// may include uncommitted writes.
func (f *DataDir) State() (view *state.View, notes []string, err error) {
	var fatalErr error

	// The state machine reports an entry that it can't apply through this callback. fatalErr needs no lock, because a
	// store without a directory does no background work.
	machine, store, err := newMachine(f.tableDefs, state.Options{},
		slog.New(slog.DiscardHandler), func(err error) { fatalErr = err })
	if err != nil {
		return nil, nil, err
	}

	// The view reads from the store, so it stays open until Close.
	f.stores = append(f.stores, store)
	metas, err := f.snapshots.List()
	if err != nil {
		notes = append(notes, err.Error())
	}

	// Load the newest snapshot that is readable. Without one, replay the log from its start.
	nextIndex := uint64(1)
	for _, m := range metas {
		err := f.restoreSnapshot(machine, m.ID)
		if err == nil {
			nextIndex = m.Index + 1
			break
		}

		notes = append(notes, fmt.Sprintf("the snapshot %s was skipped: %v", m.ID, err))
	}

	apply := func(e *raft.Log) error {
		machine.Apply(e)
		return fatalErr
	}

	if note := f.replay(apply, nextIndex); note != "" {
		notes = append(notes, note)
	}

	return store.View(), notes, nil
}

func (f *DataDir) restoreSnapshot(machine raft.FSM, id string) error {
	_, r, err := f.snapshots.Open(id)
	if err != nil {
		return err
	}

	return machine.Restore(r)
}

// replay applies the log from an index on. It returns why it stopped early, or "".
func (f *DataDir) replay(apply func(*raft.Log) error, next uint64) string {
	first, err1 := f.logs.FirstIndex()
	last, err2 := f.logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Sprintf("the log cannot be read: %v", err)
	}

	if last > 0 && first > next {
		return fmt.Sprintf("the log begins at entry %d, and entries from %d on are missing: it was not used", first, next)
	}

	for i := next; i <= last; i++ {
		e, err := f.entry(i)
		if err != nil {
			return fmt.Sprintf("the log was read up to entry %d of %d: %v", i-1, last, err)
		}

		if err := apply(e); err != nil {
			return fmt.Sprintf("the log was read up to entry %d of %d: %v", i-1, last, err)
		}
	}

	return ""
}

// Secret reports whether the values of a table are secret.
func (f *DataDir) Secret(table string) bool { return f.tables.Secret(table) }
