package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	largeCommit = 16 << 10 // larger commits have their own limits
	maxInFlight = 1 << 20  // bytes of small and of large commits that raft may process at a time
	// entryOverhead is added to the size of each commit in flight, which limits small commits to a few hundred: enough to
	// fill raft's batches.
	entryOverhead = 2 << 10
	retryAfter    = time.Second
)

// errExpired means that a commit's deadline passed before it was proposed.
var errExpired = errors.New("its deadline passed while it was queued")

// applier is the part of raft.Raft that commitQueue uses.
type applier interface {
	Apply(cmd []byte, timeout time.Duration) raft.ApplyFuture
}

// commitQueue applies backpressure to the commits that the leader proposes to raft. Each commit becomes its own log
// entry, and raft does the batching. Small and large commits have separate limits, so a small commit waits for at most
// maxInFlight bytes of large ones.
type commitQueue struct {
	raft           applier
	now            func() time.Time
	observer       Observer // may be nil
	maxWaiting     int64
	small, large   limits
	proposed       atomic.Int64 // commits that raft has not finished
	committedBytes atomic.Int64 // total size of the commits that raft has committed
	closed         context.Context
	close          context.CancelFunc // must be called once raft has stopped, since raft leaves some entries unanswered
}

type limits struct {
	inFlight *semaphore.Weighted
	waiting  atomic.Int64 // bytes of commits that wait for inFlight
}

func newCommitQueue(r applier, now func() time.Time, maxWaiting int) *commitQueue {
	q := &commitQueue{raft: r, now: now, maxWaiting: int64(maxWaiting)}
	q.small.inFlight = semaphore.NewWeighted(maxInFlight)
	q.large.inFlight = semaphore.NewWeighted(maxInFlight)
	q.closed, q.close = context.WithCancel(context.Background())
	return q
}

type outcome struct {
	result state.Result
	err    error
}

// submit proposes an encoded commit and waits for the state machine's result. The error wraps errNotDone if the commit
// is certainly not in the log, and errUnknown otherwise. A commit that is still queued when ctx ends is never proposed.
func (q *commitQueue) submit(ctx context.Context, data []byte) (state.Result, error) {
	// Large commits have their own limit, so that they can't starve small ones.
	limit := &q.small
	size := int64(len(data))
	if size > largeCommit {
		limit = &q.large
	}

	// Cap the weight, or the largest commits could never acquire the semaphore.
	weight := min(size+entryOverhead, maxInFlight)
	if !limit.inFlight.TryAcquire(weight) {
		if err := q.waitForRoom(ctx, limit, size, weight); err != nil {
			return state.Result{}, err
		}
	}

	// Raft's futures can't be canceled, so wait in a goroutine. The commit counts as in flight until raft has finished
	// with it, even if the caller gives up.
	done := make(chan outcome, 1)
	go func() {
		defer limit.inFlight.Release(weight)

		q.proposed.Add(1)
		defer q.proposed.Add(-1)

		e := fsm.Entry{Kind: fsm.KindCommit, Time: q.now(), Commit: data}
		start := time.Now()

		// A timeout of 0 waits for as long as it takes raft to accept the entry. The 32 extra bytes are for the entry's
		// header.
		future := q.raft.Apply(e.Encode(make([]byte, 0, size+32)), 0)
		if err := future.Error(); err != nil {
			done <- outcome{err: classifyRaftError(err)}
			return
		}

		q.committedBytes.Add(size)
		if q.observer != nil {
			q.observer.Committed(time.Since(start))
		}

		result, err := resultOf(future.Response())
		done <- outcome{result, err}
	}()

	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return state.Result{}, fmt.Errorf("%w: %w", errUnknown, ctx.Err())
	case <-q.closed.Done():
		return state.Result{}, fmt.Errorf("%w: %w", errUnknown, raft.ErrRaftShutdown)
	}
}

// pause waits until no commit is in flight, and holds back further ones until resume is called.
func (q *commitQueue) pause(ctx context.Context) (resume func(), err error) {
	if err := q.small.inFlight.Acquire(ctx, maxInFlight); err != nil {
		return nil, err
	}

	if err := q.large.inFlight.Acquire(ctx, maxInFlight); err != nil {
		q.small.inFlight.Release(maxInFlight)
		return nil, err
	}

	return func() {
		q.small.inFlight.Release(maxInFlight)
		q.large.inFlight.Release(maxInFlight)
	}, nil
}

// waitForRoom waits until raft can take the commit. It fails at once if too many others are waiting.
func (q *commitQueue) waitForRoom(ctx context.Context, l *limits, size, weight int64) error {
	defer l.waiting.Add(-size)

	if l.waiting.Add(size) > q.maxWaiting {
		return fmt.Errorf("%w: %w", errNotDone, errQueueFull())
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(q.closed, cancel)()
	if err := l.inFlight.Acquire(ctx, weight); err != nil {
		return fmt.Errorf("%w: %w: %w", errNotDone, errExpired, err)
	}

	return nil
}

func errQueueFull() error {
	return &model.Error{
		Code:       model.Unavailable,
		RetryAfter: retryAfter,
		Messages:   []string{"too many writes are waiting; nothing was done; try again in a moment"},
	}
}

// resultOf converts the state machine's response to an entry.
func resultOf(response any) (state.Result, error) {
	switch r := response.(type) {
	case state.Result:
		return r, nil
	case error:
		return state.Result{}, fmt.Errorf("%w: %w", errUnknown, r)
	}

	return state.Result{}, fmt.Errorf("%w: the state machine answered %T", errUnknown, response)
}

// classifyRaftError wraps an error of raft in errNotDone if the entry is certainly not in the log, and in errUnknown
// otherwise.
func classifyRaftError(err error) error {
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout) {
		return fmt.Errorf("%w: %w", errNotDone, err)
	}

	return fmt.Errorf("%w: %w", errUnknown, err)
}
