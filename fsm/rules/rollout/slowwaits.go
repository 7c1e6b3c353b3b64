package rollout

import (
	"maps"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	// slowStep is the duration from which a step may outlast the Runner's loop. It is below the time for which
	// limits.Background waits.
	slowStep = 100 * time.Millisecond
	// maxSlowWait is how long the result of a slow step is used at most.
	maxSlowWait = time.Minute
)

// slowWaits remembers the rollouts whose last step took long, only to find that they have to wait. Such a step finishes
// in the background, where the Runner's loop gets neither its result nor its reads. The loop would therefore repeat it
// forever, and a large rollout whose hosts are offline would keep a core busy.
//
// It is safe for concurrent use. A nil value remembers nothing.
type slowWaits struct {
	mu    sync.Mutex
	waits map[string]slowWait // by the rollout's key
}

// slowWait is the result of a slow step.
type slowWait struct {
	reads   *state.WatchSet // nil if the step was not expected to be slow, so that they went to the loop's set
	pause   time.Duration   // between two checks of reads
	restEnd time.Time       // the step is not repeated before this time
	expires time.Time
}

// isCurrent reports whether the step need not be repeated yet.
func (w slowWait) isCurrent(now time.Time) bool {
	return now.Before(w.restEnd) || (now.Before(w.expires) && w.reads != nil && !w.reads.Changed())
}

// step calls advance, unless the rollout's last step was slow and nothing that it read has changed. Both return how
// long to wait, like Runner.advance.
func (s *slowWaits) step(
	view *state.View, key string, advance func(*state.View) (time.Duration, error),
) (time.Duration, error) {
	if s == nil {
		return advance(view)
	}

	start := time.Now()
	last, wasSlow := s.take(key, start)
	if wasSlow && last.isCurrent(start) {
		s.put(key, last)
		return last.pause, nil
	}

	var reads *state.WatchSet
	if wasSlow {
		reads = state.NewWatchSet()
		view = view.Watched(reads)
		state.Get[model.RolloutRow](view, key) // the caller has read it through the loop's set
	}

	wait, err := advance(view)
	end := time.Now()
	pause := min(idlePauseFactor*end.Sub(start), maxPause, wait)
	if err == nil && wait > 0 && end.Sub(start) >= slowStep {
		s.put(key, slowWait{reads: reads, pause: pause, restEnd: end.Add(pause), expires: end.Add(min(wait, maxSlowWait))})
		return pause, nil
	}

	// The loop doesn't watch what this step has read, so it must come back by itself.
	if wasSlow {
		wait = min(wait, maxPause)
	}

	return wait, err
}

// take removes and returns the wait of a rollout. It also forgets the rollouts that the Runner no longer visits.
func (s *slowWaits) take(key string, now time.Time) (slowWait, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	wait, ok := s.waits[key]
	maps.DeleteFunc(s.waits, func(other string, w slowWait) bool {
		return other == key || now.After(w.expires.Add(maxSlowWait))
	})

	return wait, ok
}

func (s *slowWaits) put(key string, wait slowWait) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waits[key] = wait
}
