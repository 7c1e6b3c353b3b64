package limits

import (
	"errors"
	"sync"
	"time"
)

// ErrPending is returned by Background.Do while the party's work goes on, and once more after it has ended.
var ErrPending = errors.New("earlier work of this party goes on in the background")

// Limits of a Background.
const (
	foregroundFor = 200 * time.Millisecond // how long Do waits for new work
	pendingFor    = 10 * time.Millisecond  // and for earlier work, so that no loop spins
	maxBackground = 8                      // works at once; each may be a rendering with its memory
)

// Background lets a loop over all organizations go on while the work of one takes long. The zero value is ready. Only
// one goroutine may use it.
type Background struct {
	wg      sync.WaitGroup
	results map[string]chan error // of the work that Do has not waited for, by party
	slots   chan struct{}
}

// Do runs work and returns its error. If that takes long, it returns ErrPending, and the work goes on. Then further
// calls for the party run nothing, up to the one that finds the work ended: what they would do was decided before. That
// call returns the error of the work, or else ErrPending. On a nil Background, Do always waits.
func (b *Background) Do(party string, work func() error) error {
	if b == nil {
		return work()
	}

	if b.results == nil {
		b.results = map[string]chan error{}
		b.slots = make(chan struct{}, maxBackground)
	}

	if result := b.results[party]; result != nil {
		select {
		case err := <-result:
			delete(b.results, party)
			if err != nil {
				return err
			}
		case <-time.After(pendingFor):
		}

		return ErrPending
	}

	result := make(chan error, 1)
	b.slots <- struct{}{}
	b.wg.Go(func() {
		defer func() { <-b.slots }()
		result <- work()
	})

	select {
	case err := <-result:
		return err
	case <-time.After(foregroundFor):
		b.results[party] = result
		return ErrPending
	}
}

// Wait waits until all work has ended.
func (b *Background) Wait() { b.wg.Wait() }
