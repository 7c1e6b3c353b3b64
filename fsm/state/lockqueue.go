package state

import (
	"context"
	"sync"
)

// lockQueues lets transactions of this node that conflicted on the same key run again one after another. If they all
// ran at once, all but one would conflict again. A transaction holds at most one lock, so there is no deadlock.
type lockQueues struct {
	mu     sync.Mutex
	queues map[string]*lockQueue
}

// lockQueue is the queue for one key.
type lockQueue struct {
	free  chan struct{} // holds one token while the lock is free
	users int           // holder and waiters; the last one deletes the queue
	index uint64        // raft index that the next holder must see
}

// lock waits for the lock on key, or until ctx is done. It returns the raft index that the previous holders reached.
// The caller must wait for that index before it reads, or it would conflict with their commits.
func (l *lockQueues) lock(ctx context.Context, key string) (uint64, error) {
	l.mu.Lock()
	if l.queues == nil {
		l.queues = map[string]*lockQueue{}
	}

	q := l.queues[key]
	if q == nil {
		q = &lockQueue{free: make(chan struct{}, 1)}
		q.free <- struct{}{}
		l.queues[key] = q
	}

	q.users++
	l.mu.Unlock()
	select {
	case <-q.free:
		l.mu.Lock()
		defer l.mu.Unlock()
		return q.index, nil
	case <-ctx.Done():
		l.release(key, q)
		return 0, ctx.Err()
	}
}

// unlock releases the lock of a key. The next holder must see the state at index.
func (l *lockQueues) unlock(key string, index uint64) {
	l.mu.Lock()
	q := l.queues[key]
	q.index = max(q.index, index)
	l.mu.Unlock()
	q.free <- struct{}{}
	l.release(key, q)
}

// release removes a user of a queue, and deletes the queue after the last one.
func (l *lockQueues) release(key string, q *lockQueue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	q.users--
	if q.users == 0 {
		delete(l.queues, key)
	}
}

// contended returns a key that the commit touches and for which other transactions queue, or "". It ignores reads of a
// row's existence: the queued transactions rarely create or delete it.
func (l *lockQueues) contended(c *Commit) string {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(l.queues) == 0 {
		return ""
	}

	for i := range c.Writes {
		if k := conflictKey(c.Writes[i].Table, c.Writes[i].Key); l.queues[k] != nil {
			return k
		}
	}

	for i := range c.Reads {
		if k := conflictKey(c.Reads[i].Table, c.Reads[i].Name); c.Reads[i].Kind != ReadExists && l.queues[k] != nil {
			return k
		}
	}

	return ""
}

func conflictKey(table, name string) string { return table + " " + name }
