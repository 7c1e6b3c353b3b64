package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

const (
	reachTimeout = 30 * time.Second // of one test of the bus
	busProbe     = 5 * time.Second  // the same before a correction
	redialClose  = time.Second / 2  // for the old connection, which is dead after a change of the address
	reachRepeat  = time.Second      // between its requests
)

// errRedial ends a connection that the agent replaces.
var errRedial = errors.New("the agent connects again")

// link lets the agent replace its connection, and test the new one.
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

// answer reports whether a signed response names the nonce of the last test, which has then passed.
func (l *link) answer(nonce string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.answered == nil || nonce != l.nonce {
		return false
	}

	l.answered()
	return true
}

// reachBus returns nil once the orchestrator has answered over a new connection. The old one proves nothing, since it
// survives a stateful firewall and a broken resolver.
func (a *Agent) reachBus(ctx context.Context) error {
	a.link.redial()
	return a.askBus(ctx, reachTimeout)
}

// busAnswers reports whether the orchestrator can be reached now, even if the agent has not noticed yet that an outage
// is over.
func (a *Agent) busAnswers(ctx context.Context) bool {
	if a.askBus(ctx, busProbe) == nil {
		return true
	}

	a.link.redial()
	return a.askBus(ctx, busProbe) == nil
}

// askBus returns nil once the orchestrator has signed an answer to a new question. It does not wait for the back-off
// after a failure to connect.
func (a *Agent) askBus(ctx context.Context, timeout time.Duration) error {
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
	for ok := true; ok; ok = sleep(ctx, reachRepeat) && !l.failed() {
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
