package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/muster-hq/muster/internal/limits"
)

// Limits of the guard. Accounts are never locked: an attempt waits at most maxDelay, or is refused.
const (
	guardEntries = 20_000           // remembered failures, and known addresses
	guardWaiting = 200              // attempts for one account or address that wait at once
	guardForget  = 15 * time.Minute // after the last failure
	knownFor     = 30 * 24 * time.Hour
	firstDelay   = 500 * time.Millisecond
	maxDelay     = 10 * time.Second
)

// counter identifies one thing whose failures are counted, such as an account or an address, and holds its delay
// policy. The count itself is in a failures value.
type counter struct {
	key     [sha256.Size]byte
	free    int // failures without a delay, for typing errors
	slowest time.Duration
}

func newCounter(free int, slowest time.Duration, kind string, of ...string) counter {
	h := sha256.New()
	for _, s := range append([]string{kind}, of...) {
		fmt.Fprintf(h, "%d:%s", len(s), s)
	}

	return counter{[sha256.Size]byte(h.Sum(nil)), free, slowest}
}

func (c counter) delay(failures int) time.Duration {
	if failures < c.free {
		return 0
	}

	return min(firstDelay<<min(failures-c.free, 10), c.slowest)
}

// failures is the state of one counter.
type failures struct {
	count   int
	last    time.Time
	next    time.Time     // time of the next attempt
	running int           // attempts without a result; each counts as a failure until then
	waiting int           // attempts that wait for the result of others
	changed chan struct{} // closed when an attempt has its result
}

// hasCapacity reports whether another attempt may start now. Running attempts count as failures until they end, so
// parallel guesses cannot outrun the delay. One attempt is always allowed.
func (f *failures) hasCapacity(c counter) bool { return f.running < max(c.free-f.count, 1) }

// Guard delays callers that guess credentials, by account and by address. It keeps a limited number of entries in this
// node's memory. It is safe for concurrent use.
type Guard struct {
	mu     sync.Mutex
	failed *simplelru.LRU[[sha256.Size]byte, *failures]
	known  *simplelru.LRU[[sha256.Size]byte, time.Time] // pairs of account and address that logged in, with their expiry
}

// NewGuard returns an empty guard.
func NewGuard() *Guard {
	// NewLRU only fails for a size below 1.
	failed, _ := simplelru.NewLRU[[sha256.Size]byte, *failures](guardEntries, nil)
	known, _ := simplelru.NewLRU[[sha256.Size]byte, time.Time](guardEntries, nil)
	return &Guard{failed: failed, known: known}
}

// Attempt is one attempt to log in.
type Attempt struct {
	g        *Guard
	counters []counter
	pair     *counter // for account and address, if both are known
	known    bool     // the account logged in from the address before
	from     netip.Addr
	ended    bool
}

// DelayError means that an attempt was refused, since too many failed before it.
type DelayError struct{ After time.Duration }

// Error says when to try again.
func (e *DelayError) Error() string {
	return fmt.Sprintf("too many attempts failed or are running: try again in %s",
		max(e.After.Round(time.Second), time.Second))
}

func addressCounter(from netip.Addr) counter {
	return newCounter(10, 10*time.Second, "address", limits.Network(from))
}

// BeginAttempt blocks until the caller may check a login for account from the given address. The caller must end the
// attempt with Done or Cancel. The error is a *DelayError if the wait would be too long, or wraps ctx's error.
//
// If the account has logged in from this address before, only failures for that combination cause a delay. That keeps
// an attacker from locking out the account's owner.
func (g *Guard) BeginAttempt(ctx context.Context, account string, from netip.Addr) (*Attempt, error) {
	pair := newCounter(10, time.Second, "pair", account, limits.Network(from))
	a := &Attempt{g: g, pair: &pair, counters: []counter{pair}, known: g.isKnown(pair), from: from}
	if !a.known {
		a.counters = []counter{newCounter(5, 5*time.Second, "account", account), addressCounter(from)}
	}

	return a, g.wait(ctx, a)
}

// BeginCodeAttempt is BeginAttempt for a one-time code. Known addresses have no advantage, since the password is
// already known.
func (g *Guard) BeginCodeAttempt(ctx context.Context, account string) (*Attempt, error) {
	a := &Attempt{g: g, counters: []counter{newCounter(5, 30*time.Second, "code", account)}}
	return a, g.wait(ctx, a)
}

// BeginAddressAttempt is BeginAttempt without an account, for a token or a registration.
func (g *Guard) BeginAddressAttempt(ctx context.Context, from netip.Addr) (*Attempt, error) {
	a := &Attempt{g: g, counters: []counter{addressCounter(from)}}
	return a, g.wait(ctx, a)
}

func (g *Guard) isKnown(pair counter) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	until, _ := g.known.Get(pair.key)
	return time.Now().Before(until)
}

// wait blocks until all of the attempt's counters allow it to run, and marks it as running. It returns a *DelayError if
// that takes longer than maxDelay, or an error that wraps ctx's error.
func (g *Guard) wait(ctx context.Context, a *Attempt) error {
	ctx, cancel := context.WithTimeoutCause(ctx, maxDelay, &DelayError{maxDelay})
	defer cancel()
	for {
		busy, changed, after, err := g.start(a)
		if err != nil || (busy == nil && after == 0) {
			return err
		}

		// Wait either for a running attempt to end, or for the delay to pass. The other channel is nil.
		var due <-chan time.Time
		if busy == nil {
			due = time.After(after)
		}

		select {
		case <-due:
		case <-changed:
		case <-ctx.Done():
		}

		// start counted this attempt as waiting.
		if busy != nil {
			g.mu.Lock()
			busy.waiting--
			g.mu.Unlock()
		}

		if ctx.Err() == nil {
			continue
		}

		if late := new(DelayError); errors.As(context.Cause(ctx), &late) {
			return late
		}

		return fmt.Errorf("waiting to try a login: %w", ctx.Err())
	}
}

// start tries to mark the attempt as running, without blocking. If it succeeds, all results are zero. Otherwise one of
// these applies:
//
//   - busy is a counter with too many running attempts, and changed is closed when one of them ends. The caller must
//     decrement busy.waiting when it stops waiting.
//   - after is the remaining delay from an earlier failure.
//   - err is a *DelayError, because the delay or the queue is too long.
func (g *Guard) start(a *Attempt) (busy *failures, changed <-chan struct{}, after time.Duration, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := time.Now()
	for _, c := range a.counters {
		failed := g.stateOf(c, now)
		after = max(after, failed.next.Sub(now))
		if busy == nil && !failed.hasCapacity(c) {
			busy = failed
		}
	}

	switch {
	case after > maxDelay:
		return nil, nil, 0, &DelayError{after}
	case busy != nil && busy.waiting >= guardWaiting:
		return nil, nil, 0, &DelayError{time.Second}
	case busy != nil:
		busy.waiting++
		return busy, busy.changed, 0, nil
	case after > 0:
		return nil, nil, after, nil
	}

	for _, c := range a.counters {
		failed := g.stateOf(c, now)
		failed.running++
		g.failed.Add(c.key, failed)
	}

	return nil, nil, 0, nil
}

// stateOf returns the state of a counter, after resetting it if its last failure is older than guardForget. A new state
// is not added to the cache. The caller must hold g.mu.
func (g *Guard) stateOf(c counter, now time.Time) *failures {
	f, ok := g.failed.Get(c.key)
	if !ok {
		return &failures{changed: make(chan struct{})}
	}

	if now.Sub(f.last) >= guardForget {
		f.count = 0
		f.next = time.Time{}
	}

	return f
}

// Cancel ends the attempt without a result. It does nothing after Done.
func (a *Attempt) Cancel() { a.end(func(*failures, counter, time.Time) {}) }

// Done ends the attempt, and records whether the credentials were correct. A success marks the address as known for the
// account. It does not reset the account's or the address's own counter.
func (a *Attempt) Done(right bool) {
	a.end(func(f *failures, c counter, now time.Time) {
		switch {
		case !right:
			f.count++
			f.last = now
			f.next = now.Add(c.delay(f.count))
		case a.pair != nil && c.key == a.pair.key:
			f.count = 0
			f.next = time.Time{}
		}
	})

	if right && a.pair != nil {
		a.g.mu.Lock()
		defer a.g.mu.Unlock()
		a.g.known.Add(a.pair.key, time.Now().Add(knownFor))
	}
}

// end records the result at each counter, and wakes the attempts that wait for it.
func (a *Attempt) end(record func(*failures, counter, time.Time)) {
	g := a.g
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()

	if a.ended {
		return
	}

	a.ended = true
	for _, c := range a.counters {
		f := g.stateOf(c, now)
		f.running = max(f.running-1, 0) // the counter may have been forgotten meanwhile
		record(f, c, now)
		close(f.changed)
		f.changed = make(chan struct{})
		if f.count == 0 && f.running == 0 && f.waiting == 0 {
			g.failed.Remove(c.key)
		} else {
			g.failed.Add(c.key, f)
		}
	}
}

// Len returns the number of entries.
func (g *Guard) Len() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.failed.Len() + g.known.Len()
}
