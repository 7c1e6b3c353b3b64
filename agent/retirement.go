package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
)

// hasEmptiedHost reports whether the order has given up the last watched resource. The agent is never told that its
// host was deleted, and retiring a host without applications sends no order, so this may be the last order it gets.
func (ex *execution) hasEmptiedHost() bool {
	givesUp := func(s step) bool { return s.Verb == wire.VerbRelease || s.Verb == wire.VerbForget }
	return slices.ContainsFunc(ex.steps, givesUp) && len(ex.a.store.all()) == 0
}

// deleteHistory deletes the records of earlier work that may contain secrets, if the last order has emptied the host.
// The journal keeps that order's own output until it is confirmed, so each receipt calls deleteHistory again.
func (a *Agent) deleteHistory() {
	if !a.isEmptied.Load() {
		return
	}

	err := errors.Join(a.journal.ForgetConfirmed(), os.RemoveAll(filepath.Join(a.stateDir, expectedFile+damagedSuffix)))
	if err != nil {
		a.log.Warn("could not delete the records of earlier changes", "error", err)
	}
}

// retiredAfter is how many refused logins in a row make an agent without resources assume that its host was retired.
const retiredAfter = 5

// handleRefusal is called when the bus refuses the agent. For a host without applications, that is the only sign of its
// retirement.
func (a *Agent) handleRefusal(ctx context.Context) error {
	if a.refusals.Add(1) == retiredAfter && len(a.store.all()) == 0 {
		a.edits.DeleteAll()
	}

	if a.refused == nil {
		return nil
	}

	return a.refused(ctx)
}

// hasRetiredHost reports whether the order is the last one of a retirement. After a failure, the host stays.
func (ex *execution) hasRetiredHost() bool {
	hasFailed := func(r wire.StepResult) bool { return r.Status != wire.StatusOK }
	return ex.order.Teardown && !slices.ContainsFunc(ex.results, hasFailed)
}
