// Package jobs holds the rules of jobs: actions on hosts at a date or by a cron expression, with the rights of the person who last edited
// them.
package jobs

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// World answers what a job needs to know when it runs.
type World struct {
	// Driver tells of the driver of a class, false when there is none.
	Driver func(class string) (orchestrate.DriverInfo, bool)
	// May says whether who the job acts for may change a host.
	May func(r state.Reader, m model.JobActor, h *model.HostRow) bool
}

// List lists the jobs of an organization by name.
func List(r state.Reader, orgID string) []*model.JobRow {
	return lookup.All[model.JobRow](r, orgID)
}

// ByName finds a job. Error: NotFound.
func ByName(r state.Reader, orgID, name string) (*model.JobRow, error) {
	return lookup.ByName[model.JobRow](r, orgID, name)
}

// Doc is the document of a job.
func Doc(r state.Reader, j *model.JobRow) model.Job {
	doc := j.Document
	doc.UUID, doc.Version, doc.Organization = j.ID, j.Version, lookup.OrganizationName(r, j.OrgID)
	doc.Next, doc.LastRun, doc.LastError = model.FormatTime(j.Next), model.FormatTime(j.LastRun), j.Error
	return doc
}

func newJob(orgID string, doc model.Job) *model.JobRow {
	doc.Normalize()
	return &model.JobRow{Object: model.NewObject(orgID, orgID, doc.Name), Document: doc}
}

// Create creates a job that acts for maker. Errors: NotFound (the organization), Invalid (also a date that is past, without a table), Conflict (the name is taken).
func Create(tx *state.Tx, orgID string, doc model.Job, maker model.JobActor) (*model.JobRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}
	j := newJob(orgID, doc)
	if err := putJob(tx, j, maker, ""); err != nil {
		return nil, err
	}
	return j, notPast(tx, j, time.Time{})
}

// lateJob is how late the date of a job may come: who asks for now means now.
const lateJob = time.Minute

// notPast refuses a job that would run at once, once, since it was given a date that has passed. was is when it was due
// before. Error: Invalid.
func notPast(tx *state.Tx, j *model.JobRow, was time.Time) error {
	if j.Document.Cron != "" || j.Next.IsZero() || j.Next.Equal(was) || j.Next.After(tx.Now().Add(-lateJob)) {
		return nil
	}
	return model.Errorf(model.Invalid, "date is %s, which is past, and there is no cron: give a time to come, or run the job by hand", j.Document.Date)
}

// Import creates a job of an organization that is being imported, as it was: enabled or not. It runs once the organization is
// there. One that was due once, at a date that has passed, is not made up for: its organization went on elsewhere. Errors: as of
// Create.
func Import(tx *state.Tx, orgID string, doc model.Job, maker model.JobActor) error {
	j := newJob(orgID, doc)
	err := putJob(tx, j, maker, "")
	if err != nil || j.Document.Cron != "" || j.Next.After(tx.Now()) {
		return err
	}
	j.Next = time.Time{}
	return state.Put(tx, j)
}

// putJob checks and writes a job that was made or changed, and says when it is due next.
func putJob(tx *state.Tx, j *model.JobRow, maker model.JobActor, was string) error {
	if err := j.Document.Validate(); err != nil {
		return err
	}
	own := lookup.OrganizationName(tx, j.OrgID)
	if o, ok := state.Get[model.OrganizationRow](tx, j.OrgID); ok && o.Importing != nil {
		own = o.Importing.Name
	}
	if t, err := model.ParseJobInput(j.Document.Input); err == nil && t.Organization != own {
		return model.Errorf(model.Invalid, "input is %q: a job acts within its own organization, %q", j.Document.Input, own)
	}
	if j.Document.Name != was {
		if _, taken := state.Find[model.JobRow](tx, model.ObjectNamed(j.OrgID, j.Document.Name)); taken {
			return model.NameTaken("job", j.Document.Name)
		}
	}
	j.Name, j.Actor = j.Document.Name, maker
	j.Next = j.NextRun(tx.Now())
	return state.Put(tx, j)
}

// Update changes the fields that are given; the job acts for maker from then on. Errors: as of Create.
func Update(tx *state.Tx, orgID, name string, patch []byte, maker model.JobActor) (*model.JobRow, error) {
	found, err := ByName(tx, orgID, name)
	if err != nil {
		return nil, err
	}
	j, _ := state.Edit[model.JobRow](tx, found.ID)
	doc, err := model.Merge(j.Document, patch)
	if err != nil {
		return nil, err
	}
	doc.Normalize()
	if doc.Date != j.Document.Date {
		j.LastRun = time.Time{} // another date is another run
	}
	due := j.Next
	j.Document = doc
	j.Version++
	if err := putJob(tx, j, maker, j.Name); err != nil {
		return nil, err
	}
	return j, notPast(tx, j, due)
}

// Delete deletes a job. Error: NotFound.
func Delete(tx *state.Tx, orgID, id string) error {
	j, err := lookup.ByID[model.JobRow](tx, orgID, id)
	if err != nil {
		return err
	}
	state.Delete[model.JobRow](tx, j.ID)
	return nil
}

// Due are the ids of the jobs that are due, and when the next of the others is; zero when none is.
func Due(r state.Reader, now time.Time) (due []string, next time.Time) {
	for _, j := range state.List[model.JobRow](r, model.ScheduledJobs) {
		switch {
		case !lookup.OrganizationThere(r, j.OrgID): // it is being imported
		case !j.Next.After(now):
			due = append(due, j.ID)
		case next.IsZero() || j.Next.Before(next):
			next = j.Next
		}
	}
	return due, next
}

// RunDue does what a job is due for, and says when it is due next, in one transaction: once, also if several callers try. It does nothing
// when the job is not due any more. What it missed meanwhile is not made up for. The error is of the action, and then nothing
// was done; FailDue writes it down.
func RunDue(tx *state.Tx, id string, w World) error {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok || j.Next.IsZero() || j.Next.After(tx.Now()) || !lookup.OrganizationThere(tx, j.OrgID) {
		return nil
	}
	if err := act(tx, j, j.Actor, w); err != nil {
		return err
	}
	if changes := orchestrate.OwnChanges(tx); len(changes) > 0 {
		ro := orchestrate.NewRollout(tx, j.OrgID)
		ro.Actor = "job " + j.Name
		if h, ok := state.Get[model.HostRow](tx, changes[0].HostID); ok {
			ro.Cause = model.Cause{EnvID: h.EnvID(), HostID: h.ID}
		}
		if _, err := orchestrate.BeginRollout(tx, ro, model.Waves{}); err != nil {
			return err
		}
	}
	return ranJob(tx, j, "")
}

// FailDue writes down why a job that is due could not run, and when it is due next.
func FailDue(tx *state.Tx, id string, failed error) error {
	j, ok := state.Edit[model.JobRow](tx, id)
	if !ok || j.Next.IsZero() || j.Next.After(tx.Now()) {
		return nil
	}
	text := "the server could not do it; its log says why"
	if code := model.CodeOf(failed); code != model.Internal {
		text = model.PlainText(failed.Error())
	}
	return ranJob(tx, j, text)
}

func ranJob(tx *state.Tx, j *model.JobRow, failed string) error {
	if _, there := state.Get[model.JobRow](tx, j.ID); !there {
		return nil // it deleted what it belongs to
	}
	if err := tellJob(tx, j, failed); err != nil {
		return err
	}
	j.LastRun, j.Error, j.Runs = tx.Now(), failed, j.Runs+1
	if j.Document.Cron == "" {
		j.Document.Enabled = json.RawMessage("false") // once
	}
	j.Next = j.NextRun(tx.Now())
	return state.Put(tx, j)
}

// tellJob tells that a job ran, in the log of all else, and that it failed, to whom it concerns.
func tellJob(tx *state.Tx, j *model.JobRow, failed string) error {
	what := fmt.Sprintf("job %s: %s %s", j.Name, j.Document.Action, j.Document.Input)
	if failed == "" {
		return notify.Log(tx, model.OtherLogOf(j.OrgID), "", "", what+" was run"+orchestrate.AskedBy(tx))
	}
	what += " failed: " + failed
	if err := notify.Log(tx, model.OtherLogOf(j.OrgID), "", "", what); err != nil {
		return err
	}
	if err := notify.Log(tx, model.NotificationLogOf(j.OrgID), "", "", what); err != nil {
		return err
	}
	return notify.Organization(tx, model.NoticeError, j.OrgID, "job "+j.Name, what)
}

// Run does what a job is for now, for maker, whatever its time table says. Errors: NotFound (the job), Conflict and Invalid
// of the action.
func Run(tx *state.Tx, orgID, name string, maker model.JobActor, w World) error {
	found, err := ByName(tx, orgID, name)
	if err != nil {
		return err
	}
	j, _ := state.Edit[model.JobRow](tx, found.ID)
	if err := act(tx, j, maker, w); err != nil {
		if model.CodeOf(err) == model.NotFound { // the job is there: of a 404 the published client says that it is not
			return model.Errorf(model.Conflict, "job %q: %s", j.Name, err)
		}
		return err
	}
	if err := tellJob(tx, j, ""); err != nil {
		return err
	}
	j.LastRun, j.Error, j.Runs = tx.Now(), "", j.Runs+1
	if j.Document.Cron == "" && !j.Next.IsZero() && !j.Next.After(tx.Now()) {
		j.Next = time.Time{}
	}
	return state.Put(tx, j)
}

// Target is the host that a job acts on; nil when it is not there.
func Target(r state.Reader, j *model.JobRow) *model.HostRow {
	t, err := model.ParseJobInput(j.Document.Input)
	if err != nil {
		return nil
	}
	e, err := lookup.ByName[model.EnvironmentRow](r, j.OrgID, t.Environment)
	if err != nil {
		return nil
	}
	h, err := lookup.HostByName(r, j.OrgID, e.ID, t.Host)
	if err != nil {
		return nil
	}
	return h
}

// act does a job's action. A host that who it acts for may not change is told as one that is not there.
func act(tx *state.Tx, j *model.JobRow, maker model.JobActor, w World) error {
	t, err := model.ParseJobInput(j.Document.Input)
	if err != nil {
		return err
	}
	if own := lookup.OrganizationName(tx, j.OrgID); t.Organization != own {
		return model.Errorf(model.Conflict, "input names organization %q: a job acts within its own, %q", t.Organization, own)
	}
	h := Target(tx, j)
	if h == nil || !w.May(tx, maker, h) {
		return model.Errorf(model.NotFound, "there is no host %s/%s that %s may change", t.Environment, t.Host, maker.Name)
	}
	switch do := model.JobAction(j.Document.Action); do {
	case model.JobDeleteHost:
		if _, ok := state.Get[model.InstanceRow](tx, h.ID); ok {
			if err := orchestrate.Destroy(tx, j.OrgID, h.ID); err != nil {
				return err
			}
		}
		return orchestrate.DeleteHost(tx, j.OrgID, h.ID)
	case model.JobProvisionHost:
		return orchestrate.Provision(tx, j.OrgID, h.ID, w.Driver)
	case model.JobDeleteInstance:
		return orchestrate.Destroy(tx, j.OrgID, h.ID)
	case model.JobStartHost, model.JobPauseHost, model.JobResumeHost, model.JobStopHost, model.JobOffHost:
		return orchestrate.Power(tx, j.OrgID, h.ID, jobPower(do), w.Driver)
	case model.JobRebuildHost:
		_, err := orchestrate.Rebuild(tx, j.OrgID, h.ID)
		return err
	case model.JobRunHandler:
		if t.Handler == "" {
			return model.Errorf(model.Conflict, "input names no handler: let it end in /applications/APP/handlers/NAME")
		}
		_, err := orchestrate.RunHandler(tx, j.OrgID, h.ID, t.Application, t.Handler)
		return err
	}
	var known []string
	for _, a := range model.JobActions() {
		known = append(known, string(a))
	}
	return model.Errorf(model.Conflict, "this server does not know the action %q: use one of %s", j.Document.Action, strings.Join(known, ", "))
}

func jobPower(do model.JobAction) model.MachineAction {
	switch do {
	case model.JobStartHost:
		return model.ActionStart
	case model.JobPauseHost:
		return model.ActionPause
	case model.JobResumeHost:
		return model.ActionResume
	case model.JobStopHost:
		return model.ActionStop
	}
	return model.ActionOff
}

// Busy says whether something is under way on a host: its machine is being made or turned, or changes are open.
func Busy(r state.Reader, hostID string) bool {
	i, ok := state.Get[model.InstanceRow](r, hostID)
	if !ok {
		return false
	}
	if w, ok := state.Get[model.MachineWork](r, i.ID); ok && w.Blocks() {
		return true
	}
	return len(state.Keys[model.Change](r, model.OpenChangesOf(hostID))) > 0
}
