package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fakeRaft records the commits that it gets, and answers them when told to.
type fakeRaft struct {
	mu       sync.Mutex
	entries  []*fakeEntry
	answered int
}

type fakeEntry struct {
	raft.ApplyFuture
	commit []byte
	done   chan struct{}
}

// Error waits for the response.
func (e *fakeEntry) Error() error {
	<-e.done
	return nil
}

func (e *fakeEntry) Response() any { return state.Result{} }

func (r *fakeRaft) Apply(cmd []byte, _ time.Duration) raft.ApplyFuture {
	e, err := fsm.DecodeEntry(cmd)
	if err != nil {
		panic(err)
	}

	f := &fakeEntry{commit: e.Commit, done: make(chan struct{})}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entries = append(r.entries, f)
	return f
}

func (r *fakeRaft) list() []*fakeEntry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]*fakeEntry(nil), r.entries...)
}

func (r *fakeRaft) proposed(data []byte) bool {
	for _, e := range r.list() {
		if bytes.Equal(e.commit, data) {
			return true
		}
	}

	return false
}

// answerAll answers every entry, including those that arrive meanwhile.
func (r *fakeRaft) answerAll() {
	for ; ; r.answered++ {
		synctest.Wait()
		list := r.list()
		if r.answered == len(list) {
			return
		}

		close(list[r.answered].done)
	}
}

func commitOf(size, n int) []byte {
	return append(bytes.Repeat([]byte{'c'}, size-8), fmt.Appendf(nil, "%08d", n)...)
}

func TestSmallCommitsOvertakeWaitingLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRaft{}
		q := newCommitQueue(r, time.Now, 16<<20)
		var wg sync.WaitGroup
		submit := func(data []byte) {
			wg.Go(func() {
				if _, err := q.submit(t.Context(), data); err != nil {
					t.Error(err)
				}
			})
		}

		for i := range 40 {
			submit(commitOf(100<<10, i))
		}

		synctest.Wait()
		if n := len(r.list()); n != maxInFlight/(102<<10) {
			t.Errorf("raft has %d commits of 100 KiB", n)
		}

		small := commitOf(100, 1)
		submit(small)
		synctest.Wait()
		if !r.proposed(small) {
			t.Error("a small commit waits for large ones")
		}

		for i := range 300 { // more than one of raft's batches
			submit(commitOf(1<<10, 100+i))
		}

		synctest.Wait()
		if !r.proposed(commitOf(1<<10, 399)) {
			t.Error("raft gets too few small commits to fill a batch")
		}

		r.answerAll()
		wg.Wait()
	})
}

func TestFullQueueRefusesCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRaft{}
		q := newCommitQueue(r, time.Now, 64<<10)
		var refused atomic.Int64
		var last atomic.Pointer[error]
		submit := func(size, n int) {
			for i := range n {
				go func() {
					if _, err := q.submit(t.Context(), commitOf(size, i)); err != nil {
						refused.Add(1)
						last.Store(&err)
					}
				}()
			}

			synctest.Wait()
		}

		submit(1<<10, 2000)
		before := refused.Load()
		if taken := int64(maxInFlight/(3<<10) + 64); before != 2000-taken {
			t.Fatalf("%d of 2000 were refused, not all but %d", before, taken)
		}

		var me *model.Error
		if err := *last.Load(); !errors.As(err, &me) || me.Code != model.Unavailable ||
			me.RetryAfter <= 0 || !errors.Is(err, errNotDone) {
			t.Errorf("refused with %v", err)
		}

		submit(20<<10, 1)
		if refused.Load() != before {
			t.Error("small commits leave no room for a large one")
		}

		r.answerAll()
		submit(1<<10, 1)
		if refused.Load() != before {
			t.Error("the queue is still full after raft has answered")
		}

		if b := q.small.waiting.Load() + q.large.waiting.Load(); b != 0 {
			t.Errorf("%d bytes are counted in empty queues", b)
		}

		r.answerAll()
	})
}

func TestCommitIsNotProposedAfterDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRaft{}
		q := newCommitQueue(r, time.Now, 16<<20)
		for i := range 4 {
			go func() { _, _ = q.submit(t.Context(), commitOf(256<<10, i)) }()
		}

		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		late := commitOf(20<<10, 9)
		if _, err := q.submit(ctx, late); !errors.Is(err, errNotDone) || !errors.Is(err, errExpired) {
			t.Errorf("a commit that waited until its deadline: %v", err)
		}

		r.answerAll()
		if r.proposed(late) {
			t.Error("it was proposed after its deadline")
		}
	})
}

func TestOutcomeIsUnknownWhenProposedCommitExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRaft{}
		q := newCommitQueue(r, time.Now, 16<<20)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := q.submit(ctx, commitOf(100, 1)); !errors.Is(err, errUnknown) {
			t.Errorf("%v", err)
		}

		r.answerAll()
	})
}

func TestCloseEndsWaitingCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeRaft{}
		q := newCommitQueue(r, time.Now, 16<<20)
		outcomes := make(chan error, 40)
		for i := range 40 {
			go func() {
				_, err := q.submit(t.Context(), commitOf(100<<10, i))
				outcomes <- err
			}()
		}

		synctest.Wait()
		q.close()
		unknown := 0
		for range 40 {
			if err := <-outcomes; errors.Is(err, errUnknown) {
				unknown++
			} else if !errors.Is(err, errNotDone) {
				t.Errorf("%v", err)
			}
		}

		if unknown != len(r.list()) {
			t.Errorf("%d outcomes are unknown, and raft has %d commits", unknown, len(r.list()))
		}

		r.answerAll()
	})
}
