package state

import (
	"maps"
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
	return p.restores < q.restores || p.restores == q.restores && p.index < q.index
}

// Difference holds the rows and ranges in which two states may differ. It checks the dependencies of many cached values faster
// than a WatchSet for each.
type Difference struct {
	unknown bool // the change history does not reach back to both states
	keys    map[changeKey]struct{}
	filter  [1 << 14]bool // by the low bits of the keys; it saves most lookups in the map
}

// DifferenceFrom returns in what the view may differ from an earlier or later state.
func (v *View) DifferenceFrom(p Position) *Difference {
	s, since := v.st, min(p.index, v.pub.index)
	s.historyMu.RLock()
	defer s.historyMu.RUnlock()
	restores := s.pub.Load().restores
	if p.store != s || p.restores != restores || v.pub.restores != restores || p.epoch != v.pub.epoch || since < s.history.floor() {
		return &Difference{unknown: true}
	}
	d := &Difference{keys: map[changeKey]struct{}{}}
	for _, g := range slices.Backward(s.history.generations) {
		for key, index := range g.changes {
			if index > since {
				d.keys[key] = struct{}{}
				d.filter[key%changeKey(len(d.filter))] = true
			}
		}
		if g.begin <= since {
			break
		}
	}
	return d
}

// Affects reports whether a value with these dependencies must be computed again.
func (d *Difference) Affects(deps Dependencies) bool {
	for _, key := range deps {
		if !d.filter[key%changeKey(len(d.filter))] {
			continue
		}
		if _, changed := d.keys[key]; changed {
			return true
		}
	}
	return d.unknown
}

// Committed returns the view that a reader is based on: without the writes of a transaction, and without causing conflicts. It
// returns nil for a Static.
func Committed(r Reader) *View {
	switch r := r.(type) {
	case *View:
		return r
	case *Tx:
		return r.base
	case *txReader:
		return r.tx.base
	}
	return nil
}
