package dispatch

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/muster-hq/muster/fsm/state"
)

// gatedStore counts its commits, each of which waits until the gate is closed.
type gatedStore struct {
	gate    chan struct{}
	commits atomic.Int32
}

func (s *gatedStore) Update(_ context.Context, fn func(*state.Tx) error) error {
	s.commits.Add(1)
	<-s.gate
	return fn(nil)
}

func TestWritesDuringACommitShareTheNextOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &gatedStore{gate: make(chan struct{})}
		committer := newGroupCommitter(store)
		var succeeded, failed atomic.Int32
		start := func(orgID string, result error) {
			go func() {
				if committer.commit(t.Context(), orgID, func(*state.Tx) error { return result }) == nil {
					succeeded.Add(1)
				} else {
					failed.Add(1)
				}
			}()
			synctest.Wait()
		}

		// The groups have one write, a full set, and one write that the next one ruins.
		for range hostsPerCommit + 2 {
			start("acme", nil)
		}

		start("acme", errors.New("too large"))
		start("other", nil)
		if store.commits.Load() != 2 || succeeded.Load() != 0 {
			t.Errorf("%d commits have begun and %d writes have returned, want one for each organization and none",
				store.commits.Load(), succeeded.Load())
		}

		close(store.gate)
		synctest.Wait()
		if store.commits.Load() != 4 || succeeded.Load() != hostsPerCommit+2 || failed.Load() != 2 {
			t.Errorf("%d commits, in which %d writes succeeded and %d failed; want 4, %d and 2",
				store.commits.Load(), succeeded.Load(), failed.Load(), hostsPerCommit+2)
		}
	})
}
