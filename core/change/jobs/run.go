package jobs

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// World provides the functions from other packages that running a job requires.
type World struct {
	Actions rollout.World
	// Compare compares the permissions of the user who edits a job with the permissions of the job's actor.
	Compare func(r state.Reader, orgID string, editor, actor model.Actor) Comparison
}

// Comparison is the result of World.Compare.
type Comparison struct {
	Orphaned    bool // the actor may no longer edit jobs
	MayTakeOver bool // the editor may take over an orphaned job
	// Covers is true if the editor has all of the actor's permissions on hosts, including hosts created later.
	Covers bool
}

// Due returns the IDs of the jobs that are due, and the time of the earliest run that is not due yet, or the zero time
// if there is none.
func Due(r state.Reader, now time.Time) (due []string, next time.Time) {
	for _, j := range state.List[model.JobRow](r, model.ScheduledJobs) {
		switch {
		case !lookup.OrganizationExists(r, j.OrgID): // it is being deleted
		case lookup.Suspended(r, j.OrgID):
		case !j.Next.After(now):
			due = append(due, j.ID)
		case next.IsZero() || j.Next.Before(next):
			next = j.Next
		}
	}

	return due, next
}

// Postponed returns the ids of the cron jobs whose next run is later than their schedule says, because it was computed
// before the cluster's time was set back.
func Postponed(r state.Reader, now time.Time) (ids []string) {
	for _, j := range state.List[model.JobRow](r, model.ScheduledJobs) {
		if next := j.NextRun(now); j.Document.Cron != "" && !next.IsZero() && next.Before(j.Next) {
			ids = append(ids, j.ID)
		}
	}

	return ids
}

// ScheduleEarlier corrects the next run of a job that Postponed has returned.
func ScheduleEarlier(tx *state.Tx, id string) error {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok {
		return nil
	}

	next := j.NextRun(tx.Now())
	if next.IsZero() || !next.Before(j.Next) {
		return nil
	}

	j.Next = next
	return state.Put(tx, j)
}

// RunDue runs a job and schedules its next run in one transaction, so that each run happens once. It does nothing if
// the job is not due, and only records a run whose deadline has passed. Several overdue runs count as one. After an
// error, call FailDue in another transaction.
func RunDue(tx *state.Tx, id string, w World) error {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok || !isDue(j, tx.Now()) || !lookup.OrganizationExists(tx, j.OrgID) || lookup.Suspended(tx, j.OrgID) {
		return nil
	}

	tx.SetActor(j.Title())
	if isMissed(j, tx.Now()) {
		reason := fmt.Sprintf("it was due at %s, and could not start within its deadline of %s",
			model.FormatTime(j.Next), cmp.Or(j.Document.Deadline, model.DefaultDeadline))
		return reschedule(tx, j, model.RolloutMissed, reason)
	}

	held, err := w.runBlindfolded(tx, j)
	switch {
	case err != nil:
		return err
	case held != "":
		return reschedule(tx, j, model.RolloutPending, held)
	}

	result, reason := resultOf(j)
	return reschedule(tx, j, result, reason)
}

// isMissed reports whether it is too late for every run of a job that has become due.
func isMissed(j *model.JobRow, now time.Time) bool {
	earliest := now.Add(-j.Deadline())
	if !j.Next.Before(earliest) {
		return false
	}

	return j.Document.Cron == "" || j.NextRun(earliest).After(now)
}

// resultOf returns the result to record for a job that has just run without an error.
func resultOf(j *model.JobRow) (result model.RolloutState, reason string) {
	if j.Document.RunsProcedure() && j.Rollout == "" && j.StagedRun == "" {
		return model.RolloutSkipped, "no host matched"
	}

	return model.RolloutRunning, ""
}

// FailDue records why a job that is due could not run, and schedules its next run.
func FailDue(tx *state.Tx, id string, cause error) error {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok || !isDue(j, tx.Now()) {
		return nil
	}

	failure := "the server could not do it; its log says why"
	if model.CodeOf(cause) != model.Internal {
		failure = model.PlainText(cause.Error())
	}

	return reschedule(tx, j, model.RolloutFailed, failure)
}

// reschedule records a scheduled run. A job without a cron expression is disabled.
func reschedule(tx *state.Tx, j *model.JobRow, result model.RolloutState, reason string) error {
	if err := record(tx, j, result, reason); err != nil {
		return err
	}

	if j.Document.Cron == "" {
		j.Document.Enabled = json.RawMessage("false")
	}

	j.Next = j.NextRun(tx.Now())
	return state.Put(tx, j)
}

// Run runs a job immediately with the permissions of actor, regardless of its schedule. Fields that are set in waves,
// which limits how many hosts change together, override the orchestration's. It returns the rollout, or nil if there is
// none, and in a dry run the plan of what the job would do.
//
// It returns NotFound only if the job itself does not exist. Other errors are Forbidden, Conflict and Invalid.
func Run(
	tx *state.Tx, id string, actor model.Actor, waves model.Waves, w World,
) (*model.RolloutRow, model.Plan, error) {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok {
		return nil, model.Plan{}, model.Errorf(model.NotFound, "there is no such job")
	}

	ro, planned, err := w.run(tx, j, actor, waves)

	// Something that the job refers to is missing. ComodIT's client would read NotFound as a missing job.
	if model.CodeOf(err) == model.NotFound {
		err = model.Errorf(model.Conflict, "job %q: %s", j.Name, err)
	}

	if err != nil {
		return nil, planned, err
	}

	// This run counts as the single run of a job that is already due, or the scheduler would repeat it.
	if j.Document.Cron == "" && isDue(j, tx.Now()) {
		j.Next = time.Time{}
	}

	result, reason := resultOf(j)
	if err := record(tx, j, result, reason); err != nil {
		return ro, planned, err
	}

	return ro, planned, state.Put(tx, j)
}

// isDue reports whether the time of a job's next run has come.
func isDue(j *model.JobRow, now time.Time) bool {
	return !j.Next.IsZero() && !j.Next.After(now)
}

// run performs a job's action on its target: an orchestration, a pipeline or a single host. It records the resulting
// rollout in j, which the caller writes.
func (w World) run(
	tx *state.Tx, j *model.JobRow, actor model.Actor, waves model.Waves,
) (ro *model.RolloutRow, planned model.Plan, err error) {
	// Gates can make a run wait for approval. Tell them what the job does, so that an approval covers only that work, and
	// who last edited the job, because that person must not approve it.
	gate.Declare(tx, nil, workOf(&j.Document))
	gate.WrittenBy(tx, j.Editors...)
	if j.Document.RunsProcedure() {
		ro, planned, err = w.runProcedure(tx, j, actor, waves)
	} else {
		ro, err = w.runOnInput(tx, j, actor, waves)
	}

	// Replace what the previous run left in j.
	j.Rollout = ""
	if ro != nil {
		j.Rollout = ro.ID
	}

	if model.JobAction(j.Document.Action) != model.JobRunPipeline {
		j.StagedRun = ""
	}

	return ro, planned, err
}

// maxUnstarted is how many runs without a rollout a job remembers.
const maxUnstarted = 10

// record notes a run in j and in the logs. result is running if the run has started. A run that has failed, was missed
// or waits for a gate is also sent to the notification channels.
func record(tx *state.Tx, j *model.JobRow, result model.RolloutState, reason string) error {
	j.LastRun = tx.Now()
	j.Error = ""
	j.Runs++

	// A run that was waiting for approval has either started now, or is replaced by this entry.
	j.Unstarted = slices.DeleteFunc(slices.Clone(j.Unstarted), func(run model.UnstartedRun) bool {
		return run.State == model.RolloutPending
	})
	if result != model.RolloutRunning {
		kept := j.Unstarted[max(len(j.Unstarted)+1-maxUnstarted, 0):]
		j.Unstarted = append(kept, model.UnstartedRun{Time: tx.Now(), State: result, Reason: reason})
	}

	what := j.Title()
	if !j.Document.RunsProcedure() {
		what += ": " + j.Document.Action + " " + model.PlainText(j.Document.Input)
	}

	switch result {
	case model.RolloutFailed:
		what += " failed: "
	case model.RolloutPending:
		what += " has not started: "
	case model.RolloutMissed:
		what += " was missed: "
	default:
		return notify.Log(tx, model.OtherLogOf(j.OrgID), "", "", what+" was run"+notify.AskedBy(tx))
	}

	j.Error = reason
	return notify.Problem(tx, j.OrgID, j.Title(), what+reason)
}
