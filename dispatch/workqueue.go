package dispatch

import (
	"context"
	"sync"

	"github.com/muster-hq/muster/internal/limits"
)

// workQueues runs the handlers of messages in the background, fairly. Functions with the same key run one at a time, in
// the order in which they were added. Organizations receive workers round-robin. Each sender may only have a limited
// amount of work waiting, and add refuses more instead of blocking, so one sender cannot stall a consumer.
type workQueues struct {
	slots  *limits.Slots  // of organizations
	places *limits.Shares // of organizations, and the senders in them

	mu     sync.Mutex
	queues map[string][]func() // by key; a goroutine runs each of them
	ended  bool
	wg     sync.WaitGroup
}

// sender identifies the agent or enrolling user that a message came from. organization is "" if it is unknown.
type sender struct{ organization, id string }

// placeBytes is the message size that takes up one place in the work queues. Larger messages take several.
const placeBytes = 16 << 10

func newWorkQueues(workers, places int) *workQueues {
	return &workQueues{
		slots:  limits.NewSlots(workers, max(1, workers*3/4), places),
		places: limits.NewShares(places),
		queues: map[string][]func(){},
	}
}

// run waits until ctx ends, stops accepting work, and then waits for the work that was already queued.
func (w *workQueues) run(ctx context.Context) error {
	<-ctx.Done()
	w.mu.Lock()
	w.ended = true
	w.mu.Unlock()
	w.wg.Wait()
	return nil
}

// add queues work for a message of size bytes behind earlier work with the same key. It returns false if the sender
// already has too much work waiting. work must call done once the message is acknowledged or requeued, which frees its
// place.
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

	// A key is in the map exactly while a goroutine runs its queue. Queued work also runs after ctx has ended, so that its
	// messages are settled.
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

// runQueue runs the functions with a key until none are left. Each of them first waits for one of its organization's
// slots.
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
		release, err := w.slots.Acquire(ctx, organization)
		if err != nil { // only if more wait than there are places
			release = func() {}
		}

		queue[0]()
		release()
	}
}
