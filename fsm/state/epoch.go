package state

import (
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// EpochOptions say how NewEpoch changes a state after a restore, or after a recovery without quorum. Zero fields change
// nothing.
type EpochOptions struct {
	// Epoch is the minimum number of the new epoch. The new epoch is also later than the epochs of the state and of
	// Current. Commits, cursors and versions from earlier epochs become invalid.
	Epoch uint64
	// Index and Time are lower bounds. The index and time of the state and of Current are lower bounds too.
	Index uint64
	Time  time.Time
	// ResetTime makes Time the time of the new epoch, even if that is earlier.
	ResetTime bool
	// Term is the open term. It may be lower than the state's term, because the state may come from another cluster.
	Term uint64

	// IsClusterRow reports whether a row belongs to the cluster itself and not to the restored data. Such rows are deleted
	// and replaced by the matching rows of Current, the cluster's view before the restore, if there is one. They must not
	// be in tables on disk.
	IsClusterRow func(table, key string) bool
	Current      *View
	// OmitTables names tables whose rows are deleted and not replaced. They must not be on disk.
	OmitTables []string
	// Rewrap wraps a domain's key with another cluster key. Nil leaves the keys unchanged.
	Rewrap func(w seal.Wrapped, domain string) (seal.Wrapped, error)
	// Add are additional rows. They cause no events.
	Add []Row
}

// NewEpoch returns a snapshot of the store's rows, modified according to o, that starts a new epoch. The snapshot has
// no events and no change history, because commits and cursors from earlier epochs are refused anyway. The store itself
// does not change.
//
// NewEpoch returns a Conflict error if the store has a newer schema than the running cluster, o.Current.
func (s *Store) NewEpoch(o EpochOptions) (*Snapshot, error) {
	if o.IsClusterRow == nil {
		o.IsClusterRow = func(string, string) bool { return false }
	}

	pub := s.pub.Load()
	next := *pub
	epoch := pub.epoch
	window := s.window()
	next.index = max(pub.index, o.Index)
	if o.Term != 0 {
		next.term = o.Term
	}

	if !o.Time.IsZero() {
		next.time = max(pub.time, o.Time.UnixNano())
	}

	// The snapshot will replace the state of a running cluster, so its index, time and epoch must not fall behind that
	// cluster's.
	if o.Current != nil {
		current := o.Current.pub
		isClusterRow := o.IsClusterRow
		if pub.schema > current.schema {
			return nil, model.Errorf(model.Conflict, "the restored state has schema %d, but the cluster has schema %d: "+
				"upgrade all nodes, run muster cluster finalize, and restore again",
				pub.schema, current.schema)
		}

		// The schema is never lowered.
		o.IsClusterRow = func(table, key string) bool { return table == tableSchema || isClusterRow(table, key) }
		next.index = max(next.index, current.index)
		next.time = max(next.time, current.time)
		next.schema = current.schema
		epoch = max(epoch, current.epoch)
		window = o.Current.st.window()
	}

	if o.ResetTime {
		next.time = o.Time.UnixNano()
	}

	next.epoch = max(o.Epoch, epoch+1)

	// Start an empty list of events.
	next.ring = ring{limit: pub.ring.limit, floor: Version{Index: next.index, Pos: math.MaxUint32}}
	t := pub.change()

	// Rows that describe the cluster itself come from the running cluster, not from the restored state.
	if err := t.replaceClusterRows(pub, o); err != nil {
		return nil, err
	}

	if err := t.addRows(o.Add, pub.index); err != nil {
		return nil, err
	}

	next.rows = t.rows.commit()
	next.members = t.members.commit()
	return &Snapshot{st: s, pub: &next, history: newHistory(window, next.index)}, nil
}

func (s *Store) window() int {
	s.historyMu.RLock()
	defer s.historyMu.RUnlock()
	return s.history.window
}

// replaceClusterRows lets a restore keep the identity of the running cluster. It deletes the rows of the restored state
// pub that describe the cluster itself, and copies the corresponding rows from o.Current if it is set. If o.Rewrap is
// set, it also re-encrypts the remaining data keys with it, so that the running cluster can read them.
func (t trees) replaceClusterRows(pub *published, o EpochOptions) error {
	for rec := range pub.memoryTables() {
		if o.IsClusterRow(rec.table, rec.key) || slices.Contains(o.OmitTables, rec.table) {
			t.replace(rec, nil)
		} else if rec.table == tableDataKeys && o.Rewrap != nil {
			next, err := rewrap(rec, o.Rewrap)
			if err != nil {
				return err
			}

			t.replace(rec, next)
		}
	}

	if o.Current == nil {
		return nil
	}

	for rec := range o.Current.pub.memoryTables() {
		if o.IsClusterRow(rec.table, rec.key) {
			t.replace(nil, rec)
		}
	}

	return nil
}

// addRows inserts new rows outside of any commit, as if the log entry at index had written them.
func (t trees) addRows(rows []Row, index uint64) error {
	for i, row := range rows {
		value, err := json.Marshal(row)
		if err != nil {
			return fmt.Errorf("write row %s %q as JSON: %w", row.Table(), row.Key(), err)
		}

		// Versions must be unique, so count down from a position that no real log entry reaches.
		t.replace(nil, &record{
			table:   row.Table(),
			key:     row.Key(),
			ranges:  cleanRanges(row.Ranges()),
			value:   value,
			version: Version{Index: index, Pos: math.MaxUint32 - uint32(i)},
		})
	}

	return nil
}

// memoryTables yields the rows of the tables that are not on disk.
func (p *published) memoryTables() iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for e := range p.rows.entries(nil) {
			if e.value != nil && !p.layout.hasTable(e.value.table) && !yield(e.value) {
				return
			}
		}
	}
}

// rewrap returns the row of a domain's keys with each key wrapped again by f.
func rewrap(rec *record, f func(w seal.Wrapped, domain string) (seal.Wrapped, error)) (*record, error) {
	d, err := sharedPlain[DataKeys](rec).rewrapped(f)
	if err != nil {
		return nil, fmt.Errorf("wrap the keys of %q: %w", rec.key, err)
	}

	value, err := json.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("write the keys of %q as JSON: %w", rec.key, err)
	}

	return &record{table: rec.table, key: rec.key, ranges: rec.ranges, value: value, version: rec.version}, nil
}
