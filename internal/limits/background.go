package limits

import (
	"errors"
	"sync"
	"time"
)

// ErrPending is returned by Background.Do while the party's work is still running, and once more after it has
// succeeded.
var ErrPending = errors.New("earlier work of this party goes on in the background")

// Limits of a Background.
const (
	foregroundFor = 200 * time.Millisecond // how long Do waits for new work
	pendingFor    = 10 * time.Millisecond  // and for earlier work, so that no loop spins
)

// Background keeps slow organizations from stalling a loop over all organizations. Each has at most one piece of work
// in the background, and at most one is added every foregroundFor. The zero value is ready to use. Only one
// goroutine may use it.
type Background struct {
	wg      sync.WaitGroup
	results map[string]chan error // of the work that Do has not waited for, by party
}

// Do runs work on behalf of a party, such as an organization, and returns its error. If work takes longer than
// foregroundFor, Do returns ErrPending and lets it continue in the background.
//
// Later calls for the same party do not run their work, up to and including the call that finds the earlier work
// finished, because the caller prepared that work without seeing the earlier result. That last call returns the earlier
// work's error, or ErrPending if it succeeded. On a nil Background, Do simply calls work.
func (b *Background) Do(party string, work func() error) error {
	if b == nil {
		return work()
	}

	if b.results == nil {
		b.results = map[string]chan error{}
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
	b.wg.Go(func() { result <- work() })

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
