package dispatch

import (
	"context"
	"sync"

	"github.com/muster-hq/muster/internal/limits"
)

// workQueues runs functions in other goroutines: those with the same key one after the other in the order of add, and
// those of different organizations in turns. What waits is limited for each sender, so add never waits.
type workQueues struct {
	turns  *limits.Turns  // of organizations
	places *limits.Shares // of organizations, and the senders in them

	mu     sync.Mutex
	queues map[string][]func() // by key; a goroutine runs each of them
	ended  bool
	wg     sync.WaitGroup
}

// sender is who sent a message. Its organization is "" if that is unknown.
type sender struct{ organization, id string }

// placeBytes is the size up to which a message takes one place. Larger ones take more.
const placeBytes = 16 << 10

func newWorkQueues(workers, places int) *workQueues {
	return &workQueues{
		turns:  limits.NewTurns(workers, max(1, workers*3/4), places),
		places: limits.NewShares(places),
		queues: map[string][]func(){},
	}
}

// run waits for the end of ctx and of the functions that run then.
func (w *workQueues) run(ctx context.Context) error {
	<-ctx.Done()
	w.mu.Lock()
	w.ended = true
	w.mu.Unlock()
	w.wg.Wait()
	return nil
}

// add queues work on a message of size bytes behind earlier work with the same key. It returns false if too much of the
// sender's work waits. The work must call done once the broker no longer holds the message for this process.
func (w *workQueues) add(ctx context.Context, from sender, key string, size int, work func(done func())) bool {
	places := 1 + size/placeBytes
	if !w.places.Take(places, from.organization, from.id) {
		return false
	}

	run := func() { work(func() { w.places.Add(-places, from.organization, from.id) }) }
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.ended {
		return true // the broker delivers the message to the next leader
	}

	queue, running := w.queues[key]
	w.queues[key] = append(queue, run)
	if !running {
		w.wg.Go(func() { w.runQueue(context.WithoutCancel(ctx), from.organization, key) })
	}

	return true
}

// pending returns the number of functions with a key that wait or run.
func (w *workQueues) pending(key string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if queue, running := w.queues[key]; running {
		return len(queue) + 1
	}

	return 0
}

// runQueue runs the functions with a key until there are none. After the end of the term they fail at once.
func (w *workQueues) runQueue(ctx context.Context, organization, key string) {
	for {
		w.mu.Lock()
		queue := w.queues[key]
		if len(queue) == 0 {
			delete(w.queues, key)
			w.mu.Unlock()
			return
		}

		w.queues[key] = queue[1:]
		w.mu.Unlock()
		release, err := w.turns.Acquire(ctx, organization)
		if err != nil { // only if more wait than there are places
			release = func() {}
		}

		queue[0]()
		release()
	}
}
