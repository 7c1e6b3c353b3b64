package state

import (
	"maps"
	"math"
	"slices"
)

// Dependencies are the rows and ranges from which a cached value was computed.
type Dependencies []changeKey

// Take returns what was read through the set so far, and empties the set.
func (ws *WatchSet) Take() Dependencies {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	deps := slices.AppendSeq(make(Dependencies, 0, len(ws.reads)), maps.Keys(ws.reads))
	clear(ws.reads)
	return deps
}

// IgnoreEdits makes the set depend only on whether a row that was read exists.
func (ws *WatchSet) IgnoreEdits(table, key string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.reads, changeKeyOf(changeRow, table, key))
}

// WatchEvents makes the watch set of the view, if it has one, report the later events of an organization.
func (v *View) WatchEvents(org string) {
	if v.ws != nil {
		v.ws.AddEvents(v, org)
	}
}

// Position identifies the state of a view without keeping it in memory. The zero value is before all states.
type Position struct {
	store                  *Store
	restores, epoch, index uint64
}

// Position returns the position of the view.
func (v *View) Position() Position { return Position{v.st, v.pub.restores, v.pub.epoch, v.pub.index} }

// Before reports whether p is an earlier state than q.
func (p Position) Before(q Position) bool {
	return p.restores < q.restores || (p.restores == q.restores && p.index < q.index)
}

// Difference tells a cache which rows and ranges may have changed between two states. It is not safe for concurrent
// use.
//
// A Difference does not know how many questions it will be asked. It starts by looking up each dependency in the change
// history, which is cheap for a few. Once those lookups have cost as much as collecting all changes would, it collects
// them into a set and uses the set from then on.
type Difference struct {
	st       *Store
	restores uint64
	since    uint64
	unknown  bool // the change history does not reach back to both states
	lookups  int  // dependencies that may still be looked up

	keys   map[changeKey]struct{}
	filter *[1 << 14]bool // by the low bits of the keys; it saves most lookups in the map
}

// DifferenceFrom returns the Difference between the view and the state at p, which may be earlier or later.
func (v *View) DifferenceFrom(p Position) *Difference {
	d := &Difference{
		st:       v.st,
		restores: p.restores,
		since:    min(p.index, v.pub.index),
		unknown:  p.store != v.st || p.restores != v.pub.restores || p.epoch != v.pub.epoch,
	}
	d.withHistory(func(h *history) {
		generations := h.after(d.since)
		for _, g := range generations {
			d.lookups += len(g.changes) / len(generations)
		}
	})

	return d
}

// withHistory calls f with the change history, if that still has all changes of the difference.
func (d *Difference) withHistory(f func(*history)) {
	d.st.historyMu.RLock()
	defer d.st.historyMu.RUnlock()
	d.unknown = d.unknown || d.st.pub.Load().restores != d.restores || d.since < d.st.history.floor()
	if !d.unknown {
		f(d.st.history)
	}
}

// after returns the generations that may have changes after an index, which must not be below the floor.
func (h *history) after(index uint64) []*generation {
	i := len(h.generations) - 1
	for h.generations[i].begin > index {
		i--
	}

	return h.generations[i:]
}

func (d *Difference) collect(h *history) {
	d.keys = map[changeKey]struct{}{}
	d.filter = new([1 << 14]bool)
	for _, g := range h.after(d.since) {
		d.st.noteRead(changesRead, "", len(g.changes))
		for key, index := range g.changes {
			if index > d.since {
				d.keys[key] = struct{}{}
				d.filter[key%changeKey(len(d.filter))] = true
			}
		}
	}
}

// changesRead is the name under which OnRead counts entries of the change history.
const changesRead = "_changes"

// Affects reports whether one of deps (rows and ranges) may have changed between the two states, so that a value
// computed from them must be recomputed. It can return a false positive, for example if the change history no longer
// reaches back far enough, but never misses a change.
func (d *Difference) Affects(deps Dependencies) (affected bool) {
	// Look up single dependencies while that is cheap. Once the allowance of lookups is used up, collect all changes into
	// d.keys.
	if d.keys == nil && !d.unknown {
		d.withHistory(func(h *history) {
			d.lookups -= len(deps)
			if d.lookups < 0 {
				d.collect(h)
				return
			}

			affected = slices.ContainsFunc(deps, func(key changeKey) bool { return h.changedAfter(key, d.since) })
		})
	}

	// The changes were not collected, so the lookup above has decided, or the history is unavailable.
	if d.keys == nil {
		return affected || d.unknown
	}

	for _, key := range deps {
		// The filter is indexed by the low bits of the key, and saves most map lookups.
		if !d.filter[key%changeKey(len(d.filter))] {
			continue
		}

		if _, changed := d.keys[key]; changed {
			return true
		}
	}

	return false
}

// RangeChanged reports whether the result of List for a range may differ between the two states of d.
func RangeChanged[T any, P rowPtr[T]](d *Difference, rng string) bool {
	table := P(nil).Table()
	return d.Affects(Dependencies{changeKeyOf(changeMembers, table, rng), changeKeyOf(changeContent, table, rng)})
}

// RowChanged reports whether the row with a key may differ between the two states of d.
func RowChanged[T any, P rowPtr[T]](d *Difference, key string) bool {
	table := P(nil).Table()
	return d.Affects(Dependencies{changeKeyOf(changeExists, table, key), changeKeyOf(changeRow, table, key)})
}

// EventCursor lets a background task follow the events from one view to the next. The zero value is before all states.
type EventCursor struct{ at Position }

// Advance moves the cursor to a view, and calls f with each event since the cursor's previous position. It returns
// false if those events are not known, as in the first call and after a restore. The caller must then assume that
// anything has changed.
func (c *EventCursor) Advance(v *View, f func(*Event)) bool {
	from := c.at
	c.at = v.Position()
	if from.store != v.st || from.restores != c.at.restores || from.epoch != c.at.epoch {
		return false
	}

	_, _, err := Events(v, Version{Index: from.index, Pos: math.MaxUint32}, math.MaxInt, func(e *Event) bool {
		f(e)
		return false
	})

	return err == nil
}

// Committed returns the view that a reader is based on. The view does not include a transaction's writes, and reading
// it causes no conflicts. It returns nil for a Static.
func Committed(r Reader) *View { return r.committed() }
