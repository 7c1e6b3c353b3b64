package rollout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// maxConcurrentSteps is how many organizations can take a step at the same time. Each step may render templates, which
	// takes memory.
	maxConcurrentSteps = 8
	// maxSlotTime is how long a step counts toward that limit, so that slow organizations can't hold up the others.
	maxSlotTime = 250 * time.Millisecond
)

// The pause after an idle step while a deferred plan runs is a multiple of that step's duration, up to a limit.
const (
	planningPauseFactor = 10
	maxPlanningPause    = 3 * time.Second
)

// organizationLoops are the goroutines that advance rollouts, one for each organization with work. Its methods must not
// be called concurrently.
type organizationLoops struct {
	runner Runner
	slots  chan struct{}                // holds a value for each step in progress
	latest map[string]*organizationLoop // by organization ID
}

// organizationLoop is the handle of one goroutine.
type organizationLoop struct {
	stop      context.CancelFunc // ends the goroutine after its current step
	isStopped bool
	done      chan struct{} // closed when the goroutine has ended
}

func newOrganizationLoops(runner Runner) organizationLoops {
	return organizationLoops{
		runner: runner,
		slots:  make(chan struct{}, maxConcurrentSteps),
		latest: map[string]*organizationLoop{},
	}
}

// runOnly starts the missing loops of the organizations with the specified sorted IDs, and stops all others. It doesn't
// wait for any step, so that a slow organization cannot delay the start of another. All loops end with ctx.
func (l organizationLoops) runOnly(ctx context.Context, orgIDs []string) {
	for _, id := range orgIDs {
		if previous := l.latest[id]; previous == nil || previous.isStopped {
			l.latest[id] = l.start(ctx, id, previous)
		}
	}

	for id, loop := range l.latest {
		if _, isWanted := slices.BinarySearch(orgIDs, id); isWanted {
			continue
		}

		loop.stop()
		loop.isStopped = true
		select {
		case <-loop.done:
			delete(l.latest, id)
		default: // a later call forgets it
		}
	}
}

// start advances the rollouts of one organization in a new goroutine. previous is the organization's stopped loop, or
// nil.
func (l organizationLoops) start(ctx context.Context, orgID string, previous *organizationLoop) *organizationLoop {
	step := func(untilStopped context.Context, ws *state.WatchSet) (time.Duration, error) {
		select {
		case l.slots <- struct{}{}:
		case <-untilStopped.Done():
			return 0, untilStopped.Err()
		}

		release := sync.OnceFunc(func() { <-l.slots })
		defer time.AfterFunc(maxSlotTime, release).Stop()

		// Stopping doesn't cancel a step. The organization may have new work by now, and the next loop must know the
		// outcome of every commit for it.
		idle, pause, err := l.step(ctx, orgID, ws)
		release()
		sleep.For(untilStopped, pause)
		return idle, err
	}

	untilStopped, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)

		// Two loops could each fill the same batch.
		if previous != nil {
			<-previous.done
		}

		repeatSteps(untilStopped, step, l.runner.report)
	}()

	return &organizationLoop{stop: stop, done: done}
}

// step is like Runner.stepOrganization, and also returns how long to ignore changes afterward. Each commit of a
// deferred plan wakes the loop, which would otherwise keep reading all hosts of a large rollout that has nothing to do.
func (l organizationLoops) step(
	ctx context.Context, orgID string, ws *state.WatchSet,
) (idle, pause time.Duration, err error) {
	view, err := l.runner.Store.View(ctx)
	if err != nil {
		return errorDelay, 0, err
	}

	start := time.Now()
	idle = panics.MinDelay
	view.Guard().Visit("advance rollouts", orgID, func() {
		idle, err = l.runner.stepOrganization(ctx, view.Watched(ws), orgID)
		if state.Any[model.DeferredPlan](view, model.DeferredPlansOf(orgID)) {
			pause = min(planningPauseFactor*time.Since(start), idle, maxPlanningPause)
		}
	})

	return idle, pause, err
}

// wait returns when all goroutines have ended, which they do once the context of runOnly has.
func (l organizationLoops) wait() {
	for _, loop := range l.latest {
		<-loop.done
	}
}
