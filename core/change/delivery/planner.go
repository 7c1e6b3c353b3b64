package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// Limits of the batches in which a deferred plan is run. Each batch is one commit. Larger commits cost less in total,
// but delay other writes for longer.
const (
	firstBatch       = 8   // hosts
	maxBatch         = 128 // hosts
	targetBatchBytes = 192 << 10
	maxBatchTime     = time.Second // after this, a batch takes no more hosts, because other organizations are waiting
)

// Store gives the leader's background tasks access to the replicated state.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Planner is the leader's background task that runs deferred plans, a batch of hosts at a time. It stores its progress
// with each batch, so the next leader can continue. It is not safe for concurrent use.
type Planner struct {
	store Store
	plans sync.Map           // *planCursor by key of the deferred plan
	slow  *limits.Background // nil outside of Work
}

// planCursor is a Planner's position in one deferred plan.
type planCursor struct {
	hosts   []string // sorted ids of all hosts that the plan may affect
	next    int      // index of the first host that has not been planned
	size    int      // number of hosts in the next batch
	maxSize int      // upper limit of size, lowered when a commit is too large
}

// newPlanCursor lists the hosts of a deferred plan, and skips the ones that an earlier leader has already planned.
func newPlanCursor(view *state.View, p *model.DeferredPlan) (*planCursor, error) {
	cursor := &planCursor{size: firstBatch, maxSize: maxBatch}

	// The dry run caches what the hosts share, and turns a damaged row into an error.
	err := state.DryRun(view, "").Try(func(tx *state.Tx) error {
		cursor.hosts = deferredHosts(tx.Untracked(), p)
		return nil
	})

	if progress, ok := state.Get[model.DeferredProgress](view, p.Key()); ok {
		// Appending a zero byte finds the first id that is greater than After.
		cursor.next, _ = slices.BinarySearch(cursor.hosts, progress.After+"\x00")
	}

	return cursor, err
}

// advance moves past the hosts that a commit has planned, and adapts the batch size to the commit's size in bytes.
func (c *planCursor) advance(requested, planned, bytes int) {
	if planned < requested { // the batch ran out of time
		c.size = planned
	}

	c.next += planned
	switch {
	case planned == c.size && bytes < targetBatchBytes/2:
		c.size = min(c.size*2, c.maxSize)
	case bytes > targetBatchBytes && c.size > 1:
		c.size = c.size * 3 / 4
	}
}

// NewPlanner returns a Planner for one term of leadership.
func NewPlanner(s Store) *Planner { return &Planner{store: s} }

// HasDeferredPlans reports whether a Planner has anything to do. Use it with a watched view.
func HasDeferredPlans(r state.Reader) bool {
	return state.Any[model.DeferredPlan](r, model.AllDeferredPlans)
}

// Step runs one batch of each organization's oldest deferred plan. It returns the number of hosts that it planned, and
// whether it found any plan, in which case it should be called again. It returns an error only if the store fails.
func (e *Planner) Step(ctx context.Context) (hosts int, more bool, err error) {
	view, err := e.store.View(ctx)
	if err != nil {
		return 0, false, err
	}

	const work = "run deferred plan"
	guard := view.Guard()
	visited := map[string]bool{} // by organization id
	for _, deferred := range state.List[model.DeferredPlan](view, model.AllDeferredPlans) {
		if visited[deferred.OrgID] {
			continue
		}

		// Later plans must not overtake one that is postponed.
		visited[deferred.OrgID] = true
		key := deferred.Key()
		if guard.IsPostponed(work, key) {
			continue
		}

		more = true
		var n int
		batch := func() (err error) {
			n, err = e.batch(ctx, view, deferred)
			return err
		}

		err := e.slow.Do(deferred.OrgID, func() error {
			return guard.Isolate(work, key, func() error { return PauseOnPanic(ctx, e.store, guard, deferred.Rollout, batch) })
		})
		if errors.Is(err, limits.ErrPending) { // the batch is slow, and continues in the background
			continue
		}

		hosts += n
		if err != nil {
			return hosts, true, fmt.Errorf("carry out deferred plan %s: %w", key, err)
		}
	}

	return hosts, more, nil
}

// batch commits the changes for the next hosts of a deferred plan, and returns how many hosts it planned. If the commit
// is too large, it plans none and halves the batch size for the next call.
func (e *Planner) batch(ctx context.Context, view *state.View, deferred *model.DeferredPlan) (planned int, err error) {
	cached, _ := e.plans.Load(deferred.Key())
	cursor, _ := cached.(*planCursor)
	if cursor == nil {
		if cursor, err = newPlanCursor(view, deferred); err != nil {
			return 0, err
		}

		e.plans.Store(deferred.Key(), cursor)
	}

	remaining := cursor.hosts[cursor.next:]
	hosts := remaining[:min(cursor.size, len(remaining))]
	commitBytes := 0
	err = e.store.Update(ctx, func(tx *state.Tx) (err error) {
		// This commit is the leader's own work. The changes take their actor from the plan.
		tx.SetActor("")
		planned, err = planBatch(tx, deferred, hosts, len(hosts) == len(remaining))
		commitBytes = tx.Size()
		return err
	})
	if model.CodeOf(err) == model.TooLarge && len(hosts) > 1 {
		cursor.size = len(hosts) / 2
		cursor.maxSize = cursor.size
		return 0, nil
	}

	if err != nil {
		return 0, err
	}

	cursor.advance(len(hosts), planned, commitBytes)
	if cursor.next == len(cursor.hosts) {
		e.plans.Delete(deferred.Key())
	}

	return planned, nil
}

// planBatch queues the changes that the given hosts receive from a deferred plan and from all earlier ones. It returns
// how many hosts it planned, which is fewer than requested if that takes longer than maxBatchTime. If isLastBatch is
// set and all hosts were planned, it also finishes the plan.
func planBatch(tx *state.Tx, deferred *model.DeferredPlan, hosts []string, isLastBatch bool) (done int, err error) {
	if _, ok := state.Get[model.DeferredPlan](tx, deferred.Key()); !ok {
		return len(hosts), nil // the organization was deleted
	}

	progress, ok := state.Edit[model.DeferredProgress](tx, deferred.Key())
	if !ok {
		progress = &model.DeferredProgress{Plan: deferred.Key()}
	}

	start := time.Now()
	for _, id := range hosts {
		if done > 0 && time.Since(start) > maxBatchTime {
			break
		}

		// Given counts the planned hosts that have a machine. UpcomingChanges subtracts it from the plan's share of the
		// quota.
		if _, ok := state.Get[model.MachineRow](tx.Before(), id); ok {
			progress.Given++
		}

		if err := CatchUp(tx, id); err != nil {
			return 0, err
		}

		done++
		progress.Done++
		progress.After = id
	}

	// Hosts that link to the planned ones belong to the same rollout.
	if ro, ok := state.Edit[model.RolloutRow](tx, deferred.Rollout); ok && len(OwnChanges(tx))+len(ownPlans(tx)) > 0 {
		if err := EnlistOwn(tx, ro); err != nil {
			return 0, err
		}

		if err := state.Put(tx, ro); err != nil {
			return 0, err
		}
	}

	if isLastBatch && done == len(hosts) {
		return done, finishPlan(tx, deferred, progress.Done)
	}

	return done, state.Put(tx, progress)
}

// finishPlan deletes a deferred plan that has reached all its hosts, and logs the result.
func finishPlan(tx *state.Tx, p *model.DeferredPlan, hosts int) error {
	state.Delete[model.DeferredProgress](tx, p.Key())
	state.Delete[model.DeferredPlan](tx, p.Key())
	line := fmt.Sprintf("plan: %s, asked by %s, is carried out for %d hosts", p.Description, p.Actor, hosts)
	return notify.Log(tx, model.OtherLogOf(p.OrgID), "", "", line)
}

// Work runs Step until ctx ends or the store fails. wait must block until there may be a deferred plan. A batch with
// slow templates delays only its own organization.
func (e *Planner) Work(ctx context.Context, wait func(ctx context.Context) error) error {
	e.slow = &limits.Background{}
	defer e.slow.Wait()
	return limits.WorkLoop(ctx, func(ctx context.Context) (bool, error) {
		_, more, err := e.Step(ctx)
		return more, err
	}, wait)
}
