package agent

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// rechecker is the executor for wire.ExecuteHealth.
type rechecker struct{ a *Agent }

// Execute implements once.Executor.
func (r rechecker) Execute(ctx context.Context, _ once.Work) wire.ExecutionResult {
	refs := r.a.listDeclarers()
	failures := make([]error, len(refs))
	var checks sync.WaitGroup
	for i, ref := range refs {
		checks.Go(func() { failures[i] = r.recheck(ctx, ref) })
	}

	checks.Wait()

	// The server reads the host's drift when it gets the result, which must therefore not overtake an alert.
	const pollInterval = 100 * time.Millisecond
	for len(r.a.journal.Outstanding()) > 0 && ctx.Err() == nil {
		sleep.For(ctx, pollInterval)
	}

	if err := errors.Join(append(failures, context.Cause(ctx))...); err != nil {
		return wire.ExecutionResult{Failure: err.Error()}
	}

	return wire.ExecutionResult{}
}

// recheck runs the health checks of a resource, if it has any, and reports its drift.
func (r rechecker) recheck(ctx context.Context, ref resource.Ref) error {
	a := r.a
	services := a.declaredBy(ctx, ref.Type, ref.ID, a.store.want(ref.Type, ref.ID))
	if !slices.ContainsFunc(slices.Collect(maps.Values(services)), func(s health.Service) bool { return s.Check != nil }) {
		return nil
	}

	if err := a.health.Recheck(ctx, journal.Key(ref.Type, ref.ID), services); err != nil {
		return err
	}

	_ = a.health.Save() // without it, the next agent process only needs three probes to find out again

	// An order is changing the resource, and judges it afterward. Its unfinished work must not count as drift.
	if w := a.watches.get(ref.Type); !w.take(ref.ID) {
		w.scheduleCheck(ref.ID, 0)
		return errors.New("another change is in progress")
	}

	a.checkNow(context.WithoutCancel(ctx), ref.Type, ref.ID) // it also puts the resource back on the schedule
	return nil
}
