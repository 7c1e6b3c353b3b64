package dispatch

import (
	"context"
	"sync"

	"github.com/muster-hq/muster/fsm/state"
)

// groupCommitter commits the writes that arrive during an organization's previous commit together. A write that finds
// no commit in progress is not delayed. It is safe for concurrent use.
type groupCommitter struct {
	store state.Updater

	mu   sync.Mutex
	last map[string]*commitGroup // the newest group of each organization that has an unfinished one
}

// commitGroup is a set of writes that share a transaction.
type commitGroup struct {
	writes    []func(*state.Tx) error
	isStarted bool          // it takes no more writes
	done      chan struct{} // closed once err is set
	err       error
}

func newGroupCommitter(store state.Updater) *groupCommitter {
	return &groupCommitter{store: store, last: map[string]*commitGroup{}}
}

// commit commits a write, and returns once that has succeeded or failed. The whole group shares one error, so it
// may be another write's fault. The group ends with the context of its first write.
func (c *groupCommitter) commit(ctx context.Context, orgID string, write func(*state.Tx) error) error {
	c.mu.Lock()
	previous := c.last[orgID]
	if previous != nil && !previous.isStarted && len(previous.writes) < hostsPerCommit {
		previous.writes = append(previous.writes, write)
		c.mu.Unlock()
		<-previous.done
		return previous.err
	}

	group := &commitGroup{writes: []func(*state.Tx) error{write}, done: make(chan struct{})}
	c.last[orgID] = group
	c.mu.Unlock()
	if previous != nil {
		<-previous.done
	}

	c.run(ctx, orgID, group)
	return group.err
}

func (c *groupCommitter) run(ctx context.Context, orgID string, group *commitGroup) {
	c.mu.Lock()
	group.isStarted = true
	c.mu.Unlock()

	// After a panic, the other writes must neither wait forever nor count as committed.
	group.err = context.Canceled
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.last[orgID] == group {
			delete(c.last, orgID)
		}

		close(group.done)
	}()

	group.err = c.store.Update(ctx, func(tx *state.Tx) error {
		for _, write := range group.writes {
			if err := write(tx); err != nil {
				return err
			}
		}

		return nil
	})
}
