// Package schedule runs scheduled workflows when they are due by the leader's clock.
//
// A workflow's effects and the time of its next run are committed in one transaction, so each run happens exactly once,
// even if the leader dies.
package schedule

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// Store is the part of the cluster that the duty needs. Update fails with state.ErrFenced once a later term
// has begun.
type Store interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	Local() *state.View
}

// Config configures Run.
type Config struct {
	Store Store
	World rollout.World
	Log   *slog.Logger
	Now   func() time.Time // default: time.Now. Transactions use their own time
	Retry time.Duration    // delay after an error of the store; default 1 s
}

// Run runs workflows as they become due, until ctx ends. It returns an error if
// the leader's term has ended, or if it cannot correct a schedule at the start.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}

	cfg.Retry = cmp.Or(cfg.Retry, time.Second)

	// If the cluster's time was set back, the stored next run of a workflow can be later than its schedule says.
	for _, id := range workflow.Postponed(cfg.Store.Local(), cfg.Now()) {
		if err := cfg.Store.Update(ctx, func(tx *state.Tx) error { return workflow.ScheduleEarlier(tx, id) }); err != nil {
			return err
		}
	}

	var slow limits.Background // a workflow with slow templates delays only its own organization
	defer slow.Wait()
	for {
		// runRound adds the workflows to ws, so that wait returns when one is created or changed.
		ws := state.NewWatchSet()
		next, ran, err := runRound(ctx, cfg, ws, &slow)
		if err != nil {
			return err
		}

		if wait(ctx, ws, next, ran, cfg.Now) != nil {
			return nil // ctx has ended, which is the normal way to stop
		}
	}
}

// runRound runs the scheduled workflows that are due, alternating between organizations, and adds the workflows to ws
// so that the caller can wait for changes. It stops after maxRound, so that one organization's backlog cannot delay
// workflows that become due in the meantime.
//
// It returns the time of the next round, which is zero if nothing is scheduled, and whether any workflow was due. The
// only error is state.ErrFenced, which means that this node is no longer the leader. Other failures are retried after
// cfg.Retry.
func runRound(
	ctx context.Context, cfg Config, ws *state.WatchSet, slow *limits.Background,
) (next time.Time, ran bool, err error) {
	view := cfg.Store.Local()
	start := time.Now()
	due, next := workflow.Due(view.Watched(ws), cfg.Now())
	for _, id := range inFairOrder(view, due) {
		if time.Since(start) > maxRound {
			return cfg.Now(), true, nil
		}

		// A slow workflow continues in the background, and Do returns limits.ErrPending for its organization until it has
		// finished.
		err := slow.Do(organizationOf(view, id), func() error {
			return view.Guard().Isolate(workflow.DueWork, id, func() error { return runOne(ctx, cfg, id) })
		})
		switch {
		case ctx.Err() != nil:
			return next, true, nil //nolint:nilerr // Run notices that ctx has ended
		case errors.Is(err, state.ErrFenced):
			return next, true, err
		case err != nil && !errors.Is(err, limits.ErrPending):
			cfg.Log.Warn("a scheduled workflow was not run yet", "workflow", id, "error", err)
			next = cfg.Now().Add(cfg.Retry)
		}
	}

	return next, len(due) > 0, nil
}

// maxRound is how long one round may run workflows before it checks which other workflows have become due.
const maxRound = time.Second

// inFairOrder sorts workflows so that organizations are served round-robin.
func inFairOrder(r state.Reader, due []string) []string {
	return limits.RoundRobin(due, func(id string) string { return organizationOf(r, id) }, nil)
}

func organizationOf(r state.Reader, id string) string {
	if w, ok := state.Get[model.WorkflowRow](r, id); ok {
		return w.OrgID
	}

	return ""
}

// wait waits until the workflows have changed or the time is next. It returns early if workflows have just run, because
// the view lacks their effects. It returns ctx's error.
func wait(ctx context.Context, ws *state.WatchSet, next time.Time, ran bool, now func() time.Time) error {
	const soon = 20 * time.Millisecond
	wctx, cancel := context.WithCancel(ctx)
	switch {
	case ran && (next.IsZero() || next.Sub(now()) > soon):
		wctx, cancel = context.WithTimeout(ctx, soon)
	case !next.IsZero():
		wctx, cancel = context.WithTimeout(ctx, max(next.Sub(now()), time.Millisecond))
	}

	defer cancel()
	_ = ws.Wait(wctx)
	return ctx.Err()
}

// runOne runs a workflow and records its error. It returns only errors of the store.
func runOne(ctx context.Context, cfg Config, id string) error {
	err := cfg.Store.Update(ctx, func(tx *state.Tx) error { return workflow.RunDue(tx, id, cfg.World) })
	switch model.CodeOf(err) {
	case "":
		return nil
	case model.Unavailable, model.Unknown:
		return err
	}

	if ctx.Err() != nil || errors.Is(err, state.ErrFenced) {
		return err
	}

	failed := err
	cfg.Log.Warn("a scheduled workflow failed", "workflow", id, "error", failed)
	return cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("system")
		return workflow.FailDue(tx, id, failed)
	})
}
