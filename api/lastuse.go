package api

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// recentIDs is a set whose entries expire after a minute. It remembers what this node has recently stored, so that not
// every request causes a commit. It is safe for concurrent use.
type recentIDs struct {
	mu   sync.Mutex
	seen *simplelru.LRU[string, time.Time]
}

func newRecentIDs() *recentIDs {
	seen, _ := simplelru.NewLRU[string, time.Time](4096, nil) // it fails only for a size below 1
	return &recentIDs{seen: seen}
}

func (r *recentIDs) has(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.seen.Get(id)
	return ok && time.Since(at) < time.Minute
}

func (r *recentIDs) add(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen.Add(id, time.Now())
}

// recordUse stores when the caller's API key or session was last used, unless that was stored recently.
// It commits in the background, so that a read does not wait for the leader. If too many such commits are running or
// one fails, a later request tries again.
func (s *Server) recordUse(c *call, r state.Reader) {
	id := ""
	switch {
	case c.caller.key != nil:
		id = c.caller.key.ID
	case c.caller.session != nil:
		id = c.caller.session.ID
	}

	// id is empty for a password, whose uses are not stored.
	if id == "" || s.uses.has(id) || !account.LastUseDue(r, id) {
		return
	}

	select {
	case s.useSlots <- struct{}{}:
	default:
		return
	}

	// Remember the id before the commit, so that concurrent requests don't all start one.
	s.uses.add(id)

	// The commit outlasts the request, so it cannot use the request's context.
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.Timeout)
	go func() {
		defer func() {
			cancel()
			<-s.useSlots
		}()
		err := s.cfg.Store.Update(ctx, func(tx *state.Tx) error { return account.NoteUse(tx, id) })
		if err != nil && model.CodeOf(err) != model.Unavailable {
			s.cfg.Log.Debug("the last use of a key or session was not written", "error", err)
		}
	}()
}

// addressText returns the caller's IP address, "" if unknown.
func addressText(c *call) string {
	if !c.address.IsValid() {
		return ""
	}

	return c.address.String()
}
