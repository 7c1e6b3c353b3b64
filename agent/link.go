package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	reachTimeout = 30 * time.Second // timeout of one test of the bus
	busProbe     = 5 * time.Second  // timeout of the test before a risky correction
	redialClose  = time.Second / 2  // time to close the old connection, which a network change may have killed
	reachRepeat  = time.Second      // between the requests of a test
)

// dropQuiet is how long after an unreadable message the agent waits for the orchestrator to repeat it.
const dropQuiet = 45 * time.Second

// errRedial ends a connection that the agent replaces.
var errRedial = errors.New("the agent connects again")

// link controls the agent's connection to the bus, so that a risky change can force a new connection and test it.
type link struct {
	mu       sync.Mutex
	cancel   context.CancelCauseFunc // ends the present connection
	ended    chan struct{}           // closed when it has ended
	failure  error                   // of the last attempt to connect
	nonce    string
	answered func()
}

// run calls connect, and again after each redial.
func (l *link) run(ctx context.Context, connect func(context.Context) error) error {
	for {
		attempt, cancel := context.WithCancelCause(ctx)
		ended := make(chan struct{})
		l.mu.Lock()
		l.cancel = cancel
		l.ended = ended
		l.failure = nil
		l.mu.Unlock()
		err := connect(attempt)
		cancel(nil)
		close(ended)
		if !errors.Is(context.Cause(attempt), errRedial) {
			return err
		}
	}
}

// redial ends the present connection, and waits until it is closed.
func (l *link) redial() {
	l.mu.Lock()
	cancel := l.cancel
	ended := l.ended
	l.mu.Unlock()
	if cancel != nil {
		cancel(errRedial)
		<-ended
	}
}

func (l *link) setFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failure = err
}

func (l *link) failed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failure != nil
}

// answer reports whether nonce, taken from a signed response, belongs to the latest test of the bus. If so, that test
// passes.
func (l *link) answer(nonce string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.answered == nil || nonce != l.nonce {
		return false
	}

	l.answered()
	return true
}

// reachBus reconnects, and returns nil once the orchestrator has responded over the new connection. The old connection
// proves nothing, because it can survive a broken firewall or resolver.
func (a *Agent) reachBus(ctx context.Context) error {
	a.link.redial()
	return a.pingOrchestrator(ctx, reachTimeout)
}

// isBusReachable reports whether the orchestrator can be reached now, even if the agent has not noticed yet that an
// outage is over.
func (a *Agent) isBusReachable(ctx context.Context) bool {
	if a.pingOrchestrator(ctx, busProbe) == nil {
		return true
	}

	a.link.redial()
	return a.pingOrchestrator(ctx, busProbe) == nil
}

// pingOrchestrator tests whether the orchestrator can be reached, and returns nil if so. It repeatedly requests the
// contents of an order with a random id. The signed response repeats that id, so it cannot be a replay.
// pingOrchestrator gives up at the timeout, or as soon as an attempt to connect has failed.
func (a *Agent) pingOrchestrator(ctx context.Context, timeout time.Duration) error {
	l := &a.link
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	nonce := rand.Text()
	answered := false
	l.mu.Lock()
	l.nonce = nonce
	l.answered = func() {
		answered = true
		cancel()
	}

	l.mu.Unlock()

	// A response calls l.answered, which cancels ctx and so ends the loop.
	for ok := true; ok; ok = sleep.For(ctx, reachRepeat) && !l.failed() {
		a.outbox.fetch(wire.Fetch{Agent: a.identity.Agent, Order: nonce})
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case answered:
		return nil
	case l.failure != nil:
		return l.failure
	}

	return errors.New("a new connection got no response")
}

// checkDropping reports whether the latest message from the orchestrator was unreadable. If no other has followed for a
// while, it asks for one, so that a single stray message doesn't leave the host failed.
func (a *Agent) checkDropping() bool {
	last := a.lastDrop.Load()
	if last != nil && time.Since(*last) > dropQuiet {
		a.outbox.fetch(wire.Fetch{Agent: a.identity.Agent, Order: "ping"})
	}

	return last != nil
}
