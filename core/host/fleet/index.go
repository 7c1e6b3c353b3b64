// Package fleet answers queries about all hosts of an organization. It keeps a summary of each host, and uses the
// summaries to select, sort and count hosts. See DESIGN.md for an overview.
package fleet

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Index caches the summaries of hosts on one node. The zero value is ready, and safe for concurrent use.
type Index struct {
	mu   sync.Mutex
	orgs map[string]*cache
}

// cache holds the newest snapshot of an organization.
type cache struct {
	mu     sync.Mutex
	newest snapshot
	names  map[profile]*names
}

// snapshot holds the hosts of an organization in one state. It never changes.
type snapshot struct {
	at    state.Position
	ids   []string // IDs of all hosts, sorted
	hosts []*Host  // sorted by id; without those that are being deleted

	members state.Dependencies // what ids was read from
	shared  state.Dependencies // what hosts have in common: names and inherited settings
}

// Fleet holds the hosts of an organization as of one view of the state.
type Fleet struct {
	snapshot
	view  *state.View
	orgID string
}

// Get returns the hosts of an organization as of the reader's state. It rereads only the hosts that have changed since
// the cached snapshot. If r is a transaction, Get reads the state from before the transaction and causes no conflicts.
// If r is a watched view, it watches the organization's events.
func (x *Index) Get(r state.Reader, orgID string) *Fleet {
	view := state.Committed(r)
	view.WatchEvents(orgID)
	f := &Fleet{view: view.Watched(nil), orgID: orgID}
	c := x.cacheOf(orgID)
	c.mu.Lock()
	defer c.mu.Unlock()

	f.snapshot = c.newest
	if f.at != view.Position() {
		if len(c.names) > 2*len(f.hosts) { // most are no longer used
			clear(c.names)
		}

		f.refresh(c.names)
	}

	// A request with an older view must not move the cache backward.
	if !f.at.Before(c.newest.at) {
		c.newest = f.snapshot
	}

	return f
}

// All returns every host, whoever may read it. Do not change the result.
func (f *Fleet) All() []*Host { return f.hosts }

// Organizations with more than warmFrom hosts are refreshed every warmInterval.
const (
	warmFrom     = 200
	warmInterval = 5 * time.Second
)

// KeepWarm periodically refreshes the cached host summaries and package lists of large organizations until ctx ends, so
// that no request has to wait for an empty or very old cache to be filled. It also deletes the caches of deleted
// organizations. local returns the current state of this node.
func (x *Index) KeepWarm(ctx context.Context, local func() *state.View) {
	var events state.EventCursor
	large := map[string]bool{}
	for {
		// Reading panics while this node lacks an encryption key, and Try turns that into an error. Requests report the
		// error, so it is enough here to start over in the next round.
		view := local()
		if state.DryRun(view, "").Try(func(*state.Tx) error {
			x.findLarge(view, &events, large)
			return nil
		}) != nil {
			events = state.EventCursor{}
		}

		for orgID := range large {
			// Get refreshes the cache as a side effect. The dry run only provides Try, and errors are ignored as above.
			_ = view.Guard().Isolate("index hosts", orgID, func() error {
				return state.DryRun(view, "").Try(func(tx *state.Tx) error {
					decodePackages(ctx, view, orgID)
					if ctx.Err() == nil {
						x.Get(tx, orgID)
					}

					return nil
				})
			})
		}

		if !sleep.For(ctx, warmInterval) {
			return
		}
	}
}

// decodePackages makes sure that the package lists of an organization's hosts are decoded, which takes seconds after a
// start. A request that arrives meanwhile first summarizes the hosts, and then decodes their lists in ascending order.
// Starting with the lists, and with the last host, shares that work instead of repeating it.
func decodePackages(ctx context.Context, view *state.View, orgID string) {
	for _, id := range slices.Backward(state.Keys[model.HostRow](view, model.HostsOfOrganization(orgID))) {
		if ctx.Err() != nil {
			return
		}

		inventory.DecodePackages(view, id)
	}
}

// findLarge updates the set of large organizations, and deletes the caches of deleted ones.
func (x *Index) findLarge(view *state.View, events *state.EventCursor, large map[string]bool) {
	changed, known := lookup.ResizedOrganizations(view, events)
	if !known {
		x.mu.Lock()
		changed = slices.AppendSeq(changed, maps.Keys(x.orgs))
		x.mu.Unlock()
	}

	for _, orgID := range changed {
		delete(large, orgID)
		if !lookup.OrganizationExists(view, orgID) {
			x.mu.Lock()
			delete(x.orgs, orgID)
			x.mu.Unlock()
		} else if state.Exceeds[model.HostRow](view, model.HostsOfOrganization(orgID), warmFrom) {
			large[orgID] = true
		}
	}
}

// cacheOf returns the cache of an organization.
func (x *Index) cacheOf(orgID string) *cache {
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.orgs == nil {
		x.orgs = map[string]*cache{}
	}

	if x.orgs[orgID] == nil {
		x.orgs[orgID] = &cache{names: map[profile]*names{}}
	}

	return x.orgs[orgID]
}

// haltsIn returns a function that returns the agents.HaltReason of the rollout with a given key.
// Thousands of hosts can wait for one rollout, whose row changes with every wave. Their records depend only on this
// result instead of on the row, so that a wave does not invalidate them all.
func haltsIn(view *state.View) func(key string) string {
	return memoize(func(key string) string {
		if rollout, ok := state.Get[model.RolloutRow](view, key); ok {
			return agents.HaltReason(view, rollout)
		}

		return ""
	})
}

// isOutdated reports whether the rows of a host must be read again.
func (h *Host) isOutdated(changed *state.Difference, halt func(string) string) bool {
	return changed.Affects(h.dependencies) || (h.rollout != "" && h.halt != halt(h.rollout))
}

// isOutdated reports whether a refresh could change the snapshot.
func (s *snapshot) isOutdated(changed *state.Difference, halt func(string) string) bool {
	return changed.Affects(s.members) || changed.Affects(s.shared) || slices.ContainsFunc(s.hosts, func(h *Host) bool {
		return h.isOutdated(changed, halt)
	})
}

// refresh updates f's cached host summaries, which may be from an earlier or a later state, to match f.view. known
// caches the names for each profile (a combination of environment, applications, roles and so on that many hosts
// share).
//
// Reads are recorded in two watch sets, which yield the dependencies of each host's own record and of the data that
// hosts share. A host is reread only if one of its own dependencies has changed. If only shared data has changed, its
// summary is rebuilt from the cached record. Otherwise the same *Host is reused.
func (f *Fleet) refresh(known map[profile]*names) {
	changed := f.view.DifferenceFrom(f.at)
	old := f.hosts
	own := state.NewWatchSet()
	shared := state.NewWatchSet()

	// The caller holds the cache's lock. Waiting for admission (the limit on concurrent expensive work) here could
	// deadlock with an admitted request that needs the lock. Stopping with the request would leave the same work to
	// the next one.
	view := f.view.Detached()
	ownView := view.Watched(own)
	if changed.Affects(f.members) {
		f.ids = state.Keys[model.HostRow](ownView, model.HostsOfOrganization(f.orgID))
		f.members = own.Take()
	}

	sharedChanged := changed.Affects(f.shared)

	// Every host will get a new summary, which records the shared dependencies again.
	if sharedChanged {
		f.shared = nil
	}

	s := newSummarizer(view.Watched(shared), f.orgID, known)
	haltOf := haltsIn(view)
	f.hosts = make([]*Host, 0, len(f.ids))
	for _, id := range f.ids {
		// Both lists are sorted by ID, so advance through the old hosts in step.
		for len(old) > 0 && old[0].Summary.UUID != id && old[0].Summary.UUID < id {
			old = old[1:]
		}

		var h *Host
		switch {
		case len(old) == 0 || old[0].Summary.UUID != id || old[0].isOutdated(changed, haltOf):
			rec := readRecord(ownView, id)

			// A rollout's row changes with every wave. Depend only on whether the rollout is halted, so that a wave does not
			// invalidate all of its hosts.
			own.IgnoreEdits((*model.RolloutRow)(nil).Table(), rec.rollout)
			rec.dependencies = own.Take()
			rec.halt = haltOf(rec.rollout)
			h = s.summarize(rec, nil)
		case sharedChanged:
			h = s.summarize(old[0].record, old[0])
		default:
			h = old[0]
		}

		// h is nil if the host's environment is being deleted.
		if h != nil {
			f.hosts = append(f.hosts, h)
		}
	}

	f.shared = append(shared.Take(), f.shared...)
	slices.Sort(f.shared)
	f.at = f.view.Position()
	f.shared = slices.Compact(f.shared)
}

// memoize returns a function that calls f once for each key. It is not safe for concurrent use.
func memoize[K comparable, V any](f func(K) V) func(K) V {
	known := map[K]V{}
	return func(key K) V {
		value, ok := known[key]
		if !ok {
			value = f(key)
			known[key] = value
		}

		return value
	}
}
