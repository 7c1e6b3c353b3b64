// Package jobs creates, validates and runs jobs, which perform an action at a date or on a cron schedule.
//
// A job acts on the one host, orchestration or pipeline that its input names. The schedule of a workflow is a job. It
// runs with the permissions of its "actor": the user or API key that last changed what it does.
package jobs

import (
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ByName returns the job with the given name, or a NotFound error.
func ByName(r state.Reader, orgID, name string) (*model.JobRow, error) {
	return lookup.ByName[model.JobRow](r, orgID, name)
}

// Doc returns a job as the API shows it, including its next run and the result of its last one. The result is computed
// from the current state of the rollout or pipeline run that the job started, so the two cannot disagree.
func Doc(r state.Reader, j *model.JobRow) model.Job {
	doc := j.Document
	doc.UUID = j.ID
	doc.Version = j.Version
	doc.Organization = lookup.OrganizationName(r, j.OrgID)
	doc.Next = model.FormatTime(j.Next)
	doc.LastRun = model.FormatTime(j.LastRun)
	doc.LastError = j.Error
	doc.LastRollout = j.Rollout
	switch last := len(j.Unstarted) - 1; {
	case last >= 0 && j.Unstarted[last].Time.Equal(j.LastRun):
		doc.LastResult = j.Unstarted[last].State
	// state.Committed makes these reads cause no conflicts if r is a transaction.
	case j.StagedRun != "":
		doc.LastResult, _ = rollout.StagedStateOf(state.Committed(r), j.OrgID, j.StagedRun)
		if doc.LastResult == model.RolloutFailed {
			doc.LastError = "run " + j.StagedRun + " of its pipeline has failed"
		}
	case j.Rollout != "":
		doc.LastResult = rollout.StateOf(state.Committed(r), j.OrgID, j.Rollout)
		if doc.LastResult == model.RolloutFailed || doc.LastResult == model.RolloutStopped {
			// Do not name the hosts, because some readers of the job may not see them.
			doc.LastError = "the state of its rollout is " + string(doc.LastResult) + ": see muster rollout show " + j.Rollout
		}
	}

	return doc
}

func newJob(orgID string, doc model.Job) *model.JobRow {
	doc.Normalize()
	return &model.JobRow{Object: model.NewObject(orgID, orgID, doc.Name), Document: doc}
}

// Create creates a job. Call Check afterwards. It can return a NotFound error if the organization does not exist, an
// Invalid error, or a Conflict error if the name is taken.
func Create(tx *state.Tx, orgID string, doc model.Job, actor model.Actor) (*model.JobRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	j := newJob(orgID, doc)
	if err := putJob(tx, j, actor, ""); err != nil {
		return nil, err
	}

	return j, checkNotPast(tx, j, time.Time{})
}

// dateTolerance is how far in the past the date of a job may be, so that a client can ask for the current time.
const dateTolerance = time.Minute

// checkNotPast returns an Invalid error if a job without a cron expression got a date in the past. wasDue is its next
// run before the write.
func checkNotPast(tx *state.Tx, j *model.JobRow, wasDue time.Time) error {
	if j.Document.Cron != "" || j.Next.IsZero() || j.Next.Equal(wasDue) || j.Next.After(tx.Now().Add(-dateTolerance)) {
		return nil
	}

	return model.Errorf(model.Invalid,
		"the time %s is in the past, and there is no recurring schedule: specify a future time, or run it by hand",
		j.Document.Date)
}

// putJob validates j, sets its actor (whose permissions it runs with) and next run, and writes it. oldName is the job's
// name before this change, or "" for a new job. It returns an Invalid error for a bad job or an input (the path of the
// job's target) in another organization, and a Conflict error if the name is taken.
func putJob(tx *state.Tx, j *model.JobRow, actor model.Actor, oldName string) error {
	if err := j.Document.Validate(); err != nil {
		return err
	}

	if err := validateAction(&j.Document); err != nil {
		return err
	}

	orgName := lookup.OrganizationName(tx, j.OrgID)
	if t, err := model.ParseJobInput(j.Document.Input); err == nil && t.Organization != orgName {
		return model.Errorf(model.Invalid, "input is %q: a job acts within its own organization, %q",
			j.Document.Input, orgName)
	}

	if j.Document.Name != oldName {
		if _, taken := state.Find[model.JobRow](tx, model.ObjectNamed(j.OrgID, j.Document.Name)); taken {
			return model.NameTaken("job", j.Document.Name)
		}
	}

	j.Name = j.Document.Name
	j.Actor = actor
	j.Next = j.NextRun(tx.Now())
	return state.Put(tx, j)
}

// validateAction refuses Muster's own names for actions, which only workflows can schedule. A job may have any other
// unknown action, as in ComodIT.
func validateAction(doc *model.Job) error {
	if _, err := rollout.ActionNamed(doc.Action); err == nil {
		return model.Errorf(model.Invalid, "a job can't run the action %s: create a workflow with a schedule instead",
			doc.Action)
	}

	return nil
}

// Update merges the JSON patch into a job on behalf of actor, and recomputes its next run. The caller must then call
// Check, which decides whose permissions the job runs with. It returns a NotFound error if the job does not exist, and
// otherwise the same errors as Create.
func Update(tx *state.Tx, orgID, name string, patch []byte, actor model.Actor) (*model.JobRow, error) {
	stored, err := ByName(tx, orgID, name)
	if err != nil {
		return nil, err
	}

	doc, err := model.Merge(stored.Document, patch)
	if err != nil {
		return nil, err
	}

	return Replace(tx, stored, doc, actor)
}

// Replace is like Update, but keeps nothing of the stored job's document.
func Replace(tx *state.Tx, stored *model.JobRow, doc model.Job, actor model.Actor) (*model.JobRow, error) {
	j, _ := state.Edit[model.JobRow](tx, stored.ID)
	doc.Normalize()
	if doc.Date != j.Document.Date {
		j.LastRun = time.Time{} // the job runs again at the new date
	}

	previousNext := j.Next
	j.Document = doc
	j.Version++

	// j.Name is still the old name here. putJob updates it from the document.
	if err := putJob(tx, j, actor, j.Name); err != nil {
		return nil, err
	}

	return j, checkNotPast(tx, j, previousNext)
}

// Delete deletes a job. It returns a NotFound error if there is no such job.
func Delete(tx *state.Tx, orgID, id string) error {
	j, err := lookup.ByID[model.JobRow](tx, orgID, id)
	if err != nil {
		return err
	}

	state.Delete[model.JobRow](tx, j.ID)
	return nil
}
