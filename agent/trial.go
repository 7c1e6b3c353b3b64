package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// recoverTrial deals with a risky change that was still unconfirmed when the agent stopped. If its order can continue,
// the change is left to the executor. A correction that lacks only its confirmation is confirmed now, because it may
// have restarted the agent itself. Any other change is reverted.
func (a *Agent) recoverTrial(ctx context.Context) error {
	next, _ := a.journal.Next()
	id := next.Order.ID
	last, _ := risky.ReadRecord(a.stateDir)
	correction := last.Pending() && strings.HasPrefix(last.ID, correctionTrial) &&
		len(a.enforcer.restartsOfTrial(last.ID)) == 0
	if correction {
		id = last.ID
	}

	defer func() {
		ended, _ := risky.ReadRecord(a.stateDir) // the guard may have ended it, too
		a.enforcer.trialEnded(ended, true)
	}()

	if err := a.retryWrite(ctx, func() error { return a.risky.Recover(ctx, id) }); err != nil || !correction {
		return err
	}

	return a.endCorrection(ctx, a.risky.Open(id, last.Title, nil), "")
}

// openTrial starts or resumes a trial if the order has risky steps, or may break a service. A trial reverts the whole
// order unless the machine still works afterward. See package risky.
func (ex *execution) openTrial(title string) {
	if ex.steps != nil && !ex.needsTrial() {
		return
	}

	var services []string
	for _, s := range ex.steps {
		if s.Type == "services" && (len(s.Restart) > 0 || s.Verb == wire.VerbAct) &&
			!slices.Contains(services, s.Resource) {
			services = append(services, s.Resource)
		}
	}

	ex.trial = ex.a.risky.Open(ex.order.ID, title, services)
	ex.trial.Canceled = func() bool { return ex.a.journal.Canceled(ex.order.ID) }
	ex.trial.IsSafe = !slices.ContainsFunc(ex.steps, step.isRisky)
	ex.trial.RunsOnce = ex.runsOnce
	ex.failed = ex.trial.Reason != ""
	if !ex.trial.HasBegun() {
		ex.trial.AlreadyDue = ex.a.journal.RestartsDue()
	}
}

// runsOnce reports whether step num is a migration, or a script that cleans up before it is removed, as in _uninstall.
func (ex *execution) runsOnce(num int) bool {
	s := ex.steps[num]
	removesScript := func(later step) bool { return later.ReleasesResource() && later.Resource == s.Resource }
	return s.Once || (!s.IfNotified && slices.ContainsFunc(ex.steps[num:], removesScript))
}

func (s step) isRisky() bool { return s.Risky != nil }

func (ex *execution) needsTrial() bool {
	mayBreakService := ex.a.health != nil && slices.ContainsFunc(ex.steps, ex.mayBreakService)
	hasBuild := slices.ContainsFunc(ex.steps, func(s step) bool { return s.Builds })
	return (mayBreakService && !ex.isPatch()) || hasBuild || slices.ContainsFunc(ex.steps, step.isRisky)
}

// dispatchGuarded wraps dispatchStep for some special cases. A step that stops the agent's own service is left for the
// next agent process to finish. A step that could not be recorded for a rollback fails without running. A new
// service that fails may get a second attempt (port_handover.go).
//
// If the step fails, its error quotes what SELinux denied meanwhile. Programs report that only as "permission denied".
func (ex *execution) dispatchGuarded(ctx context.Context, s step, begun *journal.Begun, r *wire.StepResult) error {
	start := time.Now()
	err := ex.dispatchStep(ctx, s, begun, r)
	if err == nil && r.Status == wire.StatusError {
		err = ex.startAfterRestarts(ctx, s, r)
	}

	r.Changed = r.Changed || slices.Contains(ex.restartedEarly, s.num)
	if r.Status == wire.StatusError {
		// Summaries show the start of an error's last line, and the first denial is the most likely cause.
		if denials := sys.Denials(start); len(denials) > 0 {
			r.Error += "\nSELinux denied " + strings.Join(denials, "; ")
		}
	}

	if ctx.Err() != nil && ex.stopsAgent(s) {
		return errStopping // the next agent ends the step
	}

	if errors.Is(err, risky.ErrNotBegun) {
		fail(r, err)
		return nil
	}

	return err
}

// stopsAgent reports whether a step concerns the agent's own service. Such a step may wait for the agent to exit, so
// the agent must not wait for the step.
func (ex *execution) stopsAgent(s step) bool {
	return !ex.a.local && risky.IsAgent(s.Type, s.Resource)
}

// caller returns the caller for a step.
func (ex *execution) caller(c resource.Type, s step) caller {
	call := caller{log: ex.a.log, c: c, limit: ex.a.applyLimit(c, s.Want), interruptible: ex.stopsAgent(s)}
	if ex.trial != nil {
		call.limit = min(call.limit, cmp.Or(ex.trial.Limit(s.Step), call.limit))
	}

	return call
}

// recordForUndo records what a step of a trial is going to change. In a risky order, errors wrap risky.ErrNotBegun. Any
// other order waits for a full disk, as it does for its journal.
func (ex *execution) recordForUndo(ctx context.Context, s step) error {
	if ex.trial == nil {
		return nil
	}

	previous := ex.a.store.want(s.Type, s.Resource)
	s.Builds = ex.buildsNewCode(s)
	if s.Builds && s.Type == resourcetype.Commands {
		s.Resource, previous = ex.previousBuild(s)
	}

	record := func() error {
		err := risky.ErrNotBegun // remains after a panic
		ex.guard(ctx, func(ctx context.Context) {
			err = ex.trial.Before(ctx, s.num, s.Step, previous)
		})
		return err
	}

	err := record()
	if ex.trial.IsSafe && errors.Is(err, syscall.ENOSPC) {
		return ex.a.retryWrite(ctx, record)
	}

	return err
}

// failure says why the order has to be reverted as incomplete, or returns the zero value.
func (ex *execution) failure() risky.Rejection {
	for _, r := range ex.results {
		switch {
		case r.Status == wire.StatusOK:
		case r.Status == wire.StatusSkipped:
			return risky.Rejection{Reason: risky.CanceledReason}
		case r.Status == wire.StatusError && ex.canWaitForRetry(r.Step):
			return risky.Rejection{}
		case ex.steps != nil && !ex.hasUnfinishedRiskyStep():
			return risky.Rejection{}
		default:
			return risky.Rejection{
				Reason:     fmt.Sprintf("task %d failed\n%s", r.Step, r.Error),
				FailedStep: new(r.Step),
				Kept:       ex.keptSteps(r.Step),
			}
		}
	}

	return risky.Rejection{}
}

// canWaitForRetry reports whether the steps before a failed one can stay without it. That is the case for a command
// with retry that ends its application. Such a command waits for something outside the machine, which may in turn need
// the earlier steps: a certificate authority has to reach the web server.
func (ex *execution) canWaitForRetry(num int) bool {
	if num >= len(ex.steps) {
		return false
	}

	failed := ex.steps[num]
	if failed.Risky != nil || resourcetype.RetryInterval(failed.Type, failed.Want) == 0 {
		return false
	}

	// A skipped reload would leave files behind that no service has tried.
	return !slices.ContainsFunc(ex.steps[num+1:], func(s step) bool {
		return s.Origin.Application == failed.Origin.Application && (s.Verb == wire.VerbApply || s.Verb == wire.VerbAct)
	})
}

// endWatches updates the expectations of an order that ran as a trial, except for the steps that were reverted.
func (ex *execution) endWatches(ctx context.Context) error {
	if ex.trial == nil {
		return nil
	}

	for i, s := range ex.steps {
		status := ex.results[i].Status
		switch {
		case slices.Contains(ex.trial.Kept, i):
			// The step is reported as failed, so that a retry repeats it. But correcting drift must not undo it.
			status = wire.StatusOK
		case s.awaitsSuccessor(), ex.isUndone():
			continue
		}

		if err := ex.updateWatch(ctx, s, status); err != nil {
			return err
		}
	}

	return nil
}

func (ex *execution) isUndone() bool { return ex.trial != nil && ex.trial.Report != "" }

// confirm calls Trial.Confirm until the decision is on disk or the agent stops. t may be nil.
func (a *Agent) confirm(
	ctx context.Context, t *risky.Trial, failure risky.Rejection, reach func(context.Context) error,
) error {
	if t == nil {
		return nil
	}

	err := a.retryWrite(ctx, func() error {
		err := t.Confirm(ctx, failure, reach)
		if ctx.Err() == nil {
			return err
		}

		return nil
	})
	if err == nil && t.Pending() {
		return errStopping
	}

	if t.Report != "" {
		a.link.redial() // the rollback may have repaired the network, so reconnect without the backoff
	}

	return err
}

// endTrial calls Trial.End until the decision is on disk or the agent stops. t may be nil.
func (a *Agent) endTrial(ctx context.Context, t *risky.Trial, rejection risky.Rejection) error {
	if t == nil {
		return nil
	}

	return a.retryWrite(ctx, func() error { return t.End(ctx, rejection) })
}

// dropUndoneRestarts drops the restarts and notifications that a reverted order has made due. The files that needed
// them are gone, and the rollback has repeated the ones that the order had tried.
func (ex *execution) dropUndoneRestarts(ctx context.Context) error {
	// A partial rollback may have left a file or failed to restart a service. After a reboot, any program may have read
	// the new files.
	if ex.trial.Partial || ex.trial.Rebooted {
		return nil
	}

	for _, key := range ex.a.journal.RestartsDue() {
		if slices.Contains(ex.trial.AlreadyDue, key) {
			continue
		}

		if err := ex.a.retryWrite(ctx, func() error { return ex.a.journal.DropRestart(key) }); err != nil {
			return err
		}
	}

	return nil
}

// markUndone replaces the results of an order that was reverted. Steps that could not be reverted get an error, and one
// step carries the report of the rollback. aftermath is added to the report's first line.
func (ex *execution) markUndone(aftermath string) {
	ex.mu.Lock()
	defer ex.mu.Unlock()

	for i := range ex.results {
		r := &ex.results[i]
		r.Remarks.Ran = i < len(ex.steps) && ex.steps[i].Verb == wire.VerbAct && r.Status == wire.StatusOK && r.Changed
		r.Status = wire.StatusUndone
		r.Changed = false
		r.Error = ""
		r.Remarks.UndoReport = i == ex.trial.Step
		r.Remarks.UndoCause = ex.trial.FailedStep != nil && i == *ex.trial.FailedStep
		r.Remarks.EditNote = joinNotes(r.Remarks.EditNote, ex.trial.EditNotes[i])
		if why, left := ex.trial.Left[i]; left {
			r.Status = wire.StatusError
			r.Error = "not undone: " + why
		}
	}

	summary, _, _ := strings.Cut(ex.trial.Report, "\n")
	ex.results[ex.trial.Step].Error = summary + aftermath + strings.TrimPrefix(ex.trial.Report, summary)
	ex.a.log.Warn("a change failed", "change", ex.order.ChangeNum, "outcome", summary+aftermath)
}
