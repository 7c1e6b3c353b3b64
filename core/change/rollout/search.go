package rollout

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A running rollout searches for new hosts when it has no others left. A paused or stopped rollout never gets that far,
// so it searches while it waits, and again when it is resumed. A host that enrolls or moves in the meantime would
// otherwise seem to be up to date, and be missing from the plan of the resume.

// findNewHosts returns the hosts that need a turn in an open rollout and are not listed in it yet.
func findNewHosts(tx *state.Tx, ro *model.RolloutRow) ([]string, error) {
	unreleased, ok := state.Get[model.UnreleasedRow](tx, ro.Key())
	if !ok || !unreleased.Open || ro.Unlisted > 0 {
		return nil, nil
	}

	return delivery.FindHosts(tx, unreleased)
}

// listFound is a step.finish that adds the hosts to the rollout, or waits if there are none.
func listFound(found []string) func(*state.Tx, *model.RolloutRow) error {
	if len(found) == 0 {
		return nil
	}

	return func(tx *state.Tx, ro *model.RolloutRow) error { return delivery.ListHosts(tx, ro, found) }
}

// searchWhileHalted adds the new hosts to a paused or stopped rollout. It returns how long to wait, like advance.
func (u Runner) searchWhileHalted(ctx context.Context, view *state.View, ro *model.RolloutRow) (time.Duration, error) {
	start := time.Now()
	if delay := u.searches.delay(ro.Key(), start); delay > 0 {
		return delay, nil
	}

	defer func() { u.searches.record(ro.Key(), start, time.Now()) }()
	return u.finish(ctx, view, step{rollout: ro, finish: listFound})
}

// searchBackoffFactor is the time between two searches of a halted rollout, as a multiple of the last one's duration.
const searchBackoffFactor = 50

// searchSchedule limits how often halted rollouts search for hosts, because a search may match every host, and any
// change can wake the Runner. It is safe for concurrent use. A nil schedule delays nothing.
type searchSchedule struct {
	mu   sync.Mutex
	next map[string]time.Time // by the rollout's key
}

// delay returns how long a rollout must wait for its next search. It is 0 if the search may start now.
func (s *searchSchedule) delay(key string, now time.Time) time.Duration {
	if s == nil {
		return 0
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	maps.DeleteFunc(s.next, func(_ string, next time.Time) bool { return !next.After(now) })
	if next, ok := s.next[key]; ok {
		return next.Sub(now)
	}

	return 0
}

// record delays a rollout's next search in proportion to the duration of the last one.
func (s *searchSchedule) record(key string, start, end time.Time) {
	if s == nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.next[key] = end.Add(searchBackoffFactor * end.Sub(start))
}
