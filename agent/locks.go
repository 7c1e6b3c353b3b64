package agent

import (
	"context"
	"fmt"
	"sync"
)

// locks holds one lock per resource, so that a resource type never gets two concurrent calls for one id.
type locks struct {
	mu   sync.Mutex
	held map[string]*keyLock
}

type keyLock struct {
	token chan struct{}
	users int
}

func newLocks() *locks { return &locks{held: map[string]*keyLock{}} }

// lock acquires the lock of a resource and returns the function that releases it. It returns an error if ctx ends
// first. A lock stays in the map only while somebody holds it or waits for it.
func (l *locks) lock(ctx context.Context, key string) (unlock func(), err error) {
	l.mu.Lock()
	k := l.held[key]
	if k == nil {
		k = &keyLock{token: make(chan struct{}, 1)}
		l.held[key] = k
	}

	k.users++ // counts the holder and the waiters
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		k.users--
		if k.users == 0 {
			delete(l.held, key)
		}
	}

	// A channel with room for one token is a mutex that can be waited for together with ctx.
	select {
	case k.token <- struct{}{}:
		return func() {
			<-k.token
			leave()
		}, nil
	case <-ctx.Done():
		leave()
		return nil, fmt.Errorf("wait for %s: %w", key, ctx.Err())
	}
}
