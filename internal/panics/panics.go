// Package panics limits the effect of a bug to the work that has triggered it.
//
// Code that runs under a Guard must release its locks and slots with defer, and must not wait in a deferred call for
// goroutines that it hasn't stopped.
package panics

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// LogMessage is the message with which a node logs a Report.
const LogMessage = "recovered from a panic"

// Work that has panicked waits for MinDelay, and twice as long after each further panic.
const (
	MinDelay = time.Second
	maxDelay = time.Minute
)

const maxFrames = 100

// ErrRecovered is the error of work that has panicked. Its text may be shown to tenants.
var ErrRecovered = errors.New("a bug in the server stopped this work: ask the cluster's operator to report the panic " +
	"in the log")

// Is reports whether an error was caused by a panic.
func Is(err error) bool { return errors.Is(err, ErrRecovered) }

// Report describes a panic. It has no secrets, because it omits the arguments of calls, and any text that doesn't come
// from the Go runtime.
type Report struct {
	Cause string // the runtime's message, or else the type of the panic's value
	Stack string
}

// Observer receives what a Guard has done. It must be safe for concurrent use.
type Observer interface {
	// Recovered is called once for each panic.
	Recovered(Report)
	// Postponed is called when Isolate starts to skip an item.
	Postponed(work, id string, delay time.Duration)
}

// Guard recovers from panics. It is safe for concurrent use. A nil Guard runs all work and recovers from nothing, so a
// panic can't go unnoticed.
type Guard struct {
	observer Observer

	mu        sync.RWMutex
	postponed map[item]backoff
}

type item struct{ work, id string }

type backoff struct {
	delay time.Duration
	until time.Time
}

// NewGuard returns a Guard that reports to an observer.
func NewGuard(observer Observer) *Guard {
	return &Guard{observer: observer, postponed: map[item]backoff{}}
}

// Recovered reports a value that recover has just returned, and returns ErrRecovered.
func (g *Guard) Recovered(value any) error {
	if g == nil {
		panic(value)
	}

	cause := fmt.Sprintf("a value of type %T", value)
	if err, ok := value.(runtime.Error); ok {
		cause = err.Error()
	}

	g.observer.Recovered(Report{Cause: cause, Stack: stack()})
	return ErrRecovered
}

func stack() string {
	const ownFrames = 3 // Callers, stack and Recovered
	callers := make([]uintptr, maxFrames)
	frames := runtime.CallersFrames(callers[:runtime.Callers(ownFrames, callers)])

	var text strings.Builder
	for {
		frame, more := frames.Next()
		fmt.Fprintf(&text, "%s\n\t%s:%d\n", frame.Function, frame.File, frame.Line)
		if !more {
			return text.String()
		}
	}
}

// Catch turns a panic into ErrRecovered in *err. It works only if it is deferred directly.
func (g *Guard) Catch(err *error) {
	if value := recover(); value != nil {
		*err = g.Recovered(value)
	}
}

// Try returns the error of fn, or ErrRecovered if it panics.
func (g *Guard) Try(fn func() error) (err error) {
	defer g.Catch(&err)

	return fn()
}

// Run calls fn, and reports whether it returned without a panic.
func (g *Guard) Run(fn func()) bool {
	return g.Try(func() error {
		fn()
		return nil
	}) == nil
}

// Supervise calls a loop, and calls it again after each panic, with a growing delay, until ctx ends.
func (g *Guard) Supervise(ctx context.Context, loop func()) {
	for delay := MinDelay; !g.Run(loop) && sleep.For(ctx, delay); {
		delay = NextDelay(delay)
	}
}

// NextDelay returns how long to wait after a panic. previous is the delay after the panic before it, or 0.
func NextDelay(previous time.Duration) time.Duration { return min(max(2*previous, MinDelay), maxDelay) }

// Isolate runs one item of a loop that serves several organizations or hosts. work says what the loop does, and id
// identifies the item. If fn panics or returns ErrRecovered, Isolate returns nil, so that the loop goes on, and skips
// the item for a while. It returns other errors unchanged.
func (g *Guard) Isolate(work, id string, fn func() error) error {
	if g == nil {
		return fn()
	}

	if g.IsPostponed(work, id) {
		return nil
	}

	if err := g.Try(fn); !Is(err) {
		return err
	}

	g.observer.Postponed(work, id, g.postpone(item{work, id}))
	return nil
}

// Visit is Isolate for work that returns no error.
func (g *Guard) Visit(work, id string, fn func()) {
	_ = g.Isolate(work, id, func() error { // it returns only the function's errors
		fn()
		return nil
	})
}

// IsolateBatches is Isolate for items that share a commit. It calls fn with up to size IDs at a time, and repeats a
// batch that panics for each of its IDs alone.
func (g *Guard) IsolateBatches(work string, ids []string, size int, fn func(batch []string) error) error {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return g.IsPostponed(work, id) })
	for batch := range slices.Chunk(ids, size) {
		err := g.Try(func() error { return fn(batch) })
		if err == nil {
			continue
		}

		if !Is(err) {
			return err
		}

		for _, id := range batch {
			if err := g.Isolate(work, id, func() error { return fn([]string{id}) }); err != nil {
				return err
			}
		}
	}

	return nil
}

// IsPostponed reports whether Isolate would skip an item now.
func (g *Guard) IsPostponed(work, id string) bool {
	if g == nil {
		return false
	}

	g.mu.RLock()
	defer g.mu.RUnlock()

	b, ok := g.postponed[item{work, id}]
	return ok && time.Now().Before(b.until)
}

func (g *Guard) postpone(key item) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()

	// An item that hasn't panicked again for this long was repaired or deleted.
	now := time.Now()
	maps.DeleteFunc(g.postponed, func(_ item, b backoff) bool { return now.Sub(b.until) > 10*maxDelay })

	delay := NextDelay(g.postponed[key].delay)
	g.postponed[key] = backoff{delay: delay, until: now.Add(delay)}
	return delay
}
