package comodit

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// noOperation is the operation of a job that was submitted without one.
const noOperation = `{"operation":"NONE","description":"","arguments":[]}`

// Job returns the schedule of a workflow as a job, without its owner. The result of its last run is computed from the
// current state of that run, so the two cannot disagree.
func Job(r state.Reader, w *model.WorkflowRow) spec.Job {
	schedule := w.Schedule
	doc := stored[spec.Job](schedule.Comodit)
	doc.UUID = w.ID
	doc.Version = schedule.Version
	doc.Name = w.ComoditName()
	doc.Organization = lookup.OrganizationName(r, w.OrgID)
	doc.Cron = schedule.Cron
	doc.Date = schedule.At
	doc.Deadline = schedule.Deadline
	doc.Action, doc.Input = formatAction(doc.Organization, workflow.Target(r, w))
	if w.Kind == model.WithAction {
		doc.Description = w.Description
	}

	if isMissing(doc.Operation) {
		doc.Operation = json.RawMessage(noOperation)
	}

	doc.Enabled = schedule.ComoditEnabled
	if isEnabled, _ := parseEnabled(doc.Enabled); isMissing(doc.Enabled) || isEnabled == schedule.Disabled {
		doc.Enabled = model.ToJSON(!schedule.Disabled)
	}

	doc.Next = model.FormatTime(schedule.Next)
	doc.LastRun = model.FormatTime(schedule.LastRun)
	doc.LastRollout = schedule.Rollout

	// If r is a transaction, the progress of a run must not conflict with it.
	doc.LastResult, doc.LastError = lastResult(state.Committed(r), w.OrgID, schedule)
	if err := CheckAction(w); err != nil && doc.LastResult == model.RolloutFailed {
		doc.LastError = err.Error()
	}

	return doc
}

// lastResult returns the state of a schedule's last run, and why it has failed.
func lastResult(r state.Reader, orgID string, schedule model.Schedule) (result model.RolloutState, reason string) {
	switch last := len(schedule.Unstarted) - 1; {
	case last >= 0 && schedule.Unstarted[last].Time.Equal(schedule.LastRun):
		result = schedule.Unstarted[last].State
	case schedule.StagedRun != "":
		if result, _ = rollout.StagedStateOf(r, orgID, schedule.StagedRun); result == model.RolloutFailed {
			return result, "run " + schedule.StagedRun + " of its pipeline has failed"
		}
	case schedule.Rollout != "":
		result = rollout.StateOf(r, orgID, schedule.Rollout)
		if result == model.RolloutFailed || result == model.RolloutStopped {
			// Do not name the hosts, because some readers of the job may not see them.
			return result, "the state of its rollout is " + string(result) + ": see muster rollout show " + schedule.Rollout
		}
	}

	return result, schedule.Error
}

// PutJob stores a job as the next version of a workflow's schedule. For a new job, old comes from workflow.New. It can
// return an Invalid, Forbidden or Conflict error.
func PutJob(tx *state.Tx, old *model.WorkflowRow, doc spec.Job, by workflow.Caller) (*model.WorkflowRow, error) {
	isEnabled, err := parseEnabled(doc.Enabled)
	if err != nil {
		return nil, err
	}

	cron := strings.Join(strings.Fields(doc.Cron), " ")
	if err := model.ValidateSchedule("cron", cron, "date", doc.Date, doc.Deadline); err != nil {
		return nil, err
	}

	if !isMissing(doc.Operation) && !bytes.HasPrefix(bytes.TrimSpace(doc.Operation), []byte("{")) {
		return nil, model.Errorf(model.Invalid,
			`operation is not an object: specify one, such as {"operation": "NONE"}, or leave it out`)
	}

	w, err := defineJob(tx, old, doc)
	if err != nil {
		return nil, err
	}

	w.Schedule.Cron = cron
	w.Schedule.At = doc.Date
	w.Schedule.Deadline = doc.Deadline
	w.Schedule.Disabled = !isEnabled
	w.Schedule.ComoditEnabled = doc.Enabled
	w.Schedule.Comodit = inertFields(w, doc)
	return w, workflow.PutScheduled(tx, w, by)
}

// defineJob returns a copy of a workflow with the name, the description and the action of a job.
func defineJob(r state.Reader, old *model.WorkflowRow, doc spec.Job) (*model.WorkflowRow, error) {
	action, err := parseAction(r, old.OrgID, doc)
	if err != nil {
		return nil, err
	}

	if old.Kind != model.WithAction {
		if doc.Name != old.ComoditName() || action.Workflow != old.Name {
			return nil, model.Errorf(model.Invalid, "job %q is the schedule of the %s with that name, "+
				"so its name, action and input can't change: create another job", old.ComoditName(), viewOf(old))
		}

		return new(*old), nil
	}

	w, err := Jobs.nextVersion(r, old, doc.Name)
	if err != nil {
		return nil, err
	}

	return w, workflow.Define(r, w, model.Workflow{Name: w.Name, Description: doc.Description, Action: &action})
}

// inertFields returns the fields of a job for which its workflow has no place, or nil. It omits defaults, so that
// sending a job back only to disable it changes nothing else.
func inertFields(w *model.WorkflowRow, doc spec.Job) json.RawMessage {
	fields := stored[map[string]json.RawMessage](model.ToJSON(spec.Job{Preserved: doc.Preserved}))
	for _, known := range reflect.VisibleFields(reflect.TypeFor[spec.Job]()) {
		name, _, _ := strings.Cut(known.Tag.Get("json"), ",")
		delete(fields, name)
	}

	if w.Kind != model.WithAction && doc.Description != "" {
		fields["description"] = model.ToJSON(doc.Description)
	}

	if !isMissing(doc.Operation) && !model.IsSameJSON(doc.Operation, json.RawMessage(noOperation)) {
		fields["operation"] = doc.Operation
	}

	if len(fields) == 0 {
		return nil
	}

	return model.ToJSON(fields)
}

// DeleteJob deletes a workflow with an action, or only the schedule of another workflow. It can return a NotFound
// error.
func DeleteJob(tx *state.Tx, orgID, id string) error {
	w, ok := state.Edit[model.WorkflowRow](tx, id)
	if !ok || w.OrgID != orgID || w.Kind == model.WithAction {
		return workflow.Delete(tx, orgID, id)
	}

	w.Schedule = model.Schedule{}
	return workflow.Put(tx, w)
}

// Arguments returns the operation that was submitted with a workflow's job as JSON, or "" if it has no arguments.
func Arguments(w *model.WorkflowRow) string {
	operation := stored[spec.Job](w.Schedule.Comodit).Operation
	switch string(stored[struct{ Arguments json.RawMessage }](operation).Arguments) {
	case "", "null", "[]", "{}", `""`:
		return ""
	}

	return string(operation)
}

func isMissing(value json.RawMessage) bool { return len(value) == 0 || string(value) == "null" }

// parseEnabled reads a boolean or its text. A job is enabled by default.
func parseEnabled(value json.RawMessage) (bool, error) {
	switch text := strings.ToLower(strings.Trim(string(value), `"`)); {
	case isMissing(value), text == "true":
		return true, nil
	case text == "false", text == "":
		return false, nil
	}

	return false, model.Errorf(model.Invalid, "enabled is %s: specify true or false", value)
}
