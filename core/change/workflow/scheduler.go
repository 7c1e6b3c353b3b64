package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// DueWork is the name under which a panics.Guard postpones a scheduled workflow.
const DueWork = "run scheduled workflow"

// Due returns the IDs of the workflows that are due, and the time of the earliest run that is not due yet, or the zero
// time if there is none.
func Due(r state.Reader, now time.Time) (due []string, next time.Time) {
	guard := state.Committed(r).Guard()
	for _, w := range state.List[model.WorkflowRow](r, model.ScheduledWorkflows) {
		// DueWork covers the run too, so a workflow whose run has panicked is not due for a while.
		guard.Visit(DueWork, w.ID, func() {
			switch {
			case !lookup.OrganizationExists(r, w.OrgID): // it is being deleted
			case lookup.Suspended(r, w.OrgID):
			case !w.Schedule.Next.After(now):
				due = append(due, w.ID)
			case next.IsZero() || w.Schedule.Next.Before(next):
				next = w.Schedule.Next
			}
		})

		if retry := now.Add(panics.MinDelay); guard.IsPostponed(DueWork, w.ID) && (next.IsZero() || retry.Before(next)) {
			next = retry
		}
	}

	return due, next
}

// Postponed returns the ids of the recurring workflows whose next run is later than their schedule says, because it was
// computed before the cluster's time was set back.
func Postponed(r state.Reader, now time.Time) (ids []string) {
	for _, w := range state.List[model.WorkflowRow](r, model.ScheduledWorkflows) {
		if next := w.Schedule.NextRun(now); w.Schedule.Cron != "" && !next.IsZero() && next.Before(w.Schedule.Next) {
			ids = append(ids, w.ID)
		}
	}

	return ids
}

// ScheduleEarlier corrects the next run of a workflow that Postponed has returned.
func ScheduleEarlier(tx *state.Tx, id string) error {
	w, ok := state.Edit[model.WorkflowRow](tx, id)
	if !ok {
		return nil
	}

	next := w.Schedule.NextRun(tx.Now())
	if next.IsZero() || !next.Before(w.Schedule.Next) {
		return nil
	}

	w.Schedule.Next = next
	return state.Put(tx, w)
}

// RunDue runs a workflow and schedules its next run in one transaction, so that each run happens once. It does nothing
// if the workflow is not due, and only records a run whose deadline has passed. Several overdue runs count as one.
// After an error, call FailDue in another transaction.
func RunDue(tx *state.Tx, id string, world rollout.World) error {
	w, ok := state.Edit[model.WorkflowRow](tx, id)
	if !ok || !w.Schedule.IsDue(tx.Now()) ||
		!lookup.OrganizationExists(tx, w.OrgID) || lookup.Suspended(tx, w.OrgID) {
		return nil
	}

	tx.SetActor(w.Title())
	if w.Schedule.IsMissed(tx.Now()) {
		reason := fmt.Sprintf("it was due at %s, and could not start within its deadline of %s",
			model.FormatTime(w.Schedule.Next), cmp.Or(w.Schedule.Deadline, model.DefaultDeadline))
		return reschedule(tx, w, model.RolloutMissed, reason)
	}

	held, err := runBlindfolded(tx, w, world)
	switch {
	case err != nil:
		return err
	case held != "":
		return reschedule(tx, w, model.RolloutPending, held)
	}

	result, reason := resultOf(w)
	return reschedule(tx, w, result, reason)
}

// resultOf returns the result to record for a workflow that has just run without an error.
func resultOf(w *model.WorkflowRow) (result model.RolloutState, reason string) {
	if !w.ActsOnOneHost() && w.Schedule.LastRunID() == "" {
		return model.RolloutSkipped, "no host matched"
	}

	return model.RolloutRunning, ""
}

// FailDue records why a workflow that is due could not run, and schedules its next run.
func FailDue(tx *state.Tx, id string, cause error) error {
	w, ok := state.Edit[model.WorkflowRow](tx, id)
	if !ok || !w.Schedule.IsDue(tx.Now()) {
		return nil
	}

	failure := "the server could not do it; its log says why"
	if model.CodeOf(cause) != model.Internal {
		failure = model.PlainText(cause.Error())
	}

	return reschedule(tx, w, model.RolloutFailed, failure)
}

// reschedule records a scheduled run. A schedule without a cron expression is disabled.
func reschedule(tx *state.Tx, w *model.WorkflowRow, result model.RolloutState, reason string) error {
	if err := record(tx, w, result, reason); err != nil {
		return err
	}

	if w.Schedule.Cron == "" {
		w.Schedule.Disabled = true
	}

	w.Schedule.Next = w.Schedule.NextRun(tx.Now())
	return state.Put(tx, w)
}

// maxUnstarted is how many runs without a rollout a workflow remembers.
const maxUnstarted = 10

// record notes a run in w and in the logs. result is running if the run has started. A run that has failed, was missed
// or waits for a gate is also sent to the notification channels.
func record(tx *state.Tx, w *model.WorkflowRow, result model.RolloutState, reason string) error {
	w.Schedule.LastRun = tx.Now()
	w.Schedule.Error = ""
	w.Schedule.Runs++

	// A run that was waiting for approval has either started now, or is replaced by this entry.
	w.Schedule.Unstarted = slices.DeleteFunc(slices.Clone(w.Schedule.Unstarted), func(run model.UnstartedRun) bool {
		return run.State == model.RolloutPending
	})
	if result != model.RolloutRunning {
		kept := w.Schedule.Unstarted[max(len(w.Schedule.Unstarted)+1-maxUnstarted, 0):]
		w.Schedule.Unstarted = append(kept, model.UnstartedRun{Time: tx.Now(), State: result, Reason: reason})
	}

	what := w.Title()
	if w.ActsOnOneHost() {
		what += ": " + w.Action.Do + " " + model.PlainText(w.Action.Host)
	}

	switch result {
	case model.RolloutFailed:
		what += " failed: "
	case model.RolloutPending:
		what += " has not started: "
	case model.RolloutMissed:
		what += " was missed: "
	default:
		return notify.Log(tx, model.OtherLogOf(w.OrgID), "", "", what+" was run"+notify.AskedBy(tx))
	}

	w.Schedule.Error = reason
	return notify.Problem(tx, w.OrgID, w.Title(), what+reason)
}
