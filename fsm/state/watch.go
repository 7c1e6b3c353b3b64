package state

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// WatchSet records what is read through watched views of one store, and waits until some of it changes. Use it once:
// read, call Wait, and start again with a new set and a new view. Reads after the call of Wait are not recorded, and
// need not wait for it.
type WatchSet struct {
	mu       sync.Mutex
	closed   bool // Wait or Changed was called: no more reads are recorded
	since    uint64
	st       *Store
	restores uint64               // published.restores of the first view
	stale    bool                 // a snapshot was restored between two reads
	reads    map[changeKey]uint64 // what was read, and the lowest index at which it was read
}

// NewWatchSet returns an empty set.
func NewWatchSet() *WatchSet { return NewWatchSetSince(math.MaxUint64) }

// NewWatchSetSince returns an empty set that also reports changes after index that the watched view already contains.
// Use it for a reader that knows the state at index from elsewhere.
func NewWatchSetSince(index uint64) *WatchSet {
	return &WatchSet{since: index, reads: map[changeKey]uint64{}}
}

// add records a read through the view v. If the same thing is read through several views, the oldest index counts.
// Indexes cannot be compared across a restore, so a view from after one marks the whole set as changed.
func (ws *WatchSet) add(v *View, kind byte, table, name string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	if ws.closed {
		return
	}

	if ws.st == nil {
		ws.st = v.st
		ws.restores = v.pub.restores
	}

	if v.st != ws.st || v.pub.restores != ws.restores {
		ws.stale = true
	}

	k := changeKeyOf(kind, table, name)
	seen := min(v.pub.index, ws.since)
	if at, ok := ws.reads[k]; !ok || seen < at {
		ws.reads[k] = seen
	}
}

// Changed reports, without waiting, whether something has changed since it was read. It may report a change that did
// not happen, but never misses one. Like Wait, it ends the recording.
func (ws *WatchSet) Changed() bool {
	ws.mu.Lock()
	ws.closed = true
	ws.mu.Unlock()
	return ws.st != nil && (ws.stale || ws.st.changed(ws.restores, ws.reads))
}

// AddEvents makes Wait also return when one of the given organizations has an event that is newer than the view.
// Without organizations, any newer event counts.
func (ws *WatchSet) AddEvents(v *View, orgs ...string) {
	if len(orgs) == 0 {
		ws.add(v, changeEvent, tableEvents, "")
	}

	for _, org := range orgs {
		ws.add(v, changeEvent, tableEvents, org)
	}
}

// Wait returns nil as soon as something has changed since it was read. It may return without a change, but never misses
// one. If nothing was read, it waits for the context. Otherwise it returns the context's error.
func (ws *WatchSet) Wait(ctx context.Context) error {
	ws.mu.Lock()
	ws.closed = true
	ws.mu.Unlock()
	if ws.st == nil {
		<-ctx.Done()
		return fmt.Errorf("wait for a change of nothing: %w", ctx.Err())
	}

	// Register first, then check for past changes, so that no change between the two is missed.
	woken := ws.st.watchers.add(ws.reads)
	defer ws.st.watchers.remove(ws.reads, woken)
	if ws.stale || ws.st.changed(ws.restores, ws.reads) {
		return nil
	}

	select {
	case <-woken:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for a change: %w", ctx.Err())
	}
}

// WaitAtMost is like Wait, but also returns after a timeout. It is for loops whose next step follows in any case.
func (ws *WatchSet) WaitAtMost(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	_ = ws.Wait(ctx) // it only says that nothing has changed
}

// WaitUntil blocks until done returns true for a view from latest. It calls done again whenever a row that done has
// read changes. If ctx ends first, it returns the error of Wait.
func WaitUntil(ctx context.Context, latest func() *View, done func(*View) bool) error {
	for {
		ws := NewWatchSet()
		if done(latest().Watched(ws)) {
			return nil
		}

		if err := ws.Wait(ctx); err != nil {
			return err
		}
	}
}

// changed reports whether one of keys has changed since its index, or may have changed because the history no longer
// reaches back that far.
func (s *Store) changed(restores uint64, keys map[changeKey]uint64) bool {
	s.historyMu.RLock()
	defer s.historyMu.RUnlock()

	if s.pub.Load().restores != restores {
		return true
	}

	for k, at := range keys {
		if at < s.history.floor() || s.history.changedAfter(k, at) {
			return true
		}
	}

	return false
}

// watchers holds a channel for each waiting WatchSet, by what it waits for. Each channel has a buffer of one, so waking
// never blocks.
type watchers struct {
	mu      sync.Mutex
	waiters map[changeKey]map[chan struct{}]struct{}
}

func (w *watchers) add(keys map[changeKey]uint64) chan struct{} {
	ch := make(chan struct{}, 1)
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.waiters == nil {
		w.waiters = map[changeKey]map[chan struct{}]struct{}{}
	}

	for k := range keys {
		set := w.waiters[k]
		if set == nil {
			set = map[chan struct{}]struct{}{}
			w.waiters[k] = set
		}

		set[ch] = struct{}{}
	}

	return ch
}

func (w *watchers) remove(keys map[changeKey]uint64, ch chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for k := range keys {
		delete(w.waiters[k], ch)
		if len(w.waiters[k]) == 0 {
			delete(w.waiters, k)
		}
	}
}

// wake wakes the sets that wait for one of the changes.
func (w *watchers) wake(changed []changeKey) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.waiters) == 0 {
		return
	}

	for _, k := range changed {
		for ch := range w.waiters[k] {
			sleep.Wake(ch)
		}
	}
}

func (w *watchers) wakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, set := range w.waiters {
		for ch := range set {
			sleep.Wake(ch)
		}
	}
}
