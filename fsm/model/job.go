package model

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strings"
	"time"
)

// JobAction is what a job does to its target.
type JobAction string

// The known actions. Others are stored, and fail when the job runs.
const (
	JobDeleteHost     JobAction = "DELETE_HOST" // and its machine
	JobProvisionHost  JobAction = "PROVISION_HOST"
	JobDeleteInstance JobAction = "DELETE_INSTANCE" // the host stays
	JobStartHost      JobAction = "START_HOST"
	JobPauseHost      JobAction = "PAUSE_HOST"
	JobResumeHost     JobAction = "RESUME_HOST"
	JobStopHost       JobAction = "STOP_HOST" // an orderly shutdown
	JobOffHost        JobAction = "POWEROFF_HOST"
	JobRebuildHost    JobAction = "REBUILD_HOST" // apply the whole expected state again
	JobRunHandler     JobAction = "RUN_HANDLER"  // the input continues with applications/APP/handlers/NAME

	JobRunOrchestration JobAction = "RUN_ORCHESTRATION" // the input is organizations/ORG/orchestrations/NAME
	JobRunPipeline      JobAction = "RUN_PIPELINE"      // the input is organizations/ORG/pipelines/NAME
)

// Job is an action that runs once at a given date, or repeatedly on a cron schedule (contract section 3.6).
type Job struct {
	UUID         string          `json:"uuid"`
	Version      int             `json:"version"`
	Name         string          `json:"name"`
	Description  string          `json:"description"`
	Organization string          `json:"organization"`
	Enabled      json.RawMessage `json:"enabled"` // a boolean or its text, stored as given
	Cron         string          `json:"cron"`    // when it runs, as a cron expression
	Date         string          `json:"date"`    // when it runs, once
	Action       string          `json:"action"`  // what it does
	Input        string          `json:"input"`   // path of the host that it acts on, or of what it runs

	Operation json.RawMessage `json:"operation" secret:"arguments"` // an object, stored as given

	// Deadline is how late a scheduled run may start before it counts as missed. The default is 1h. Not in the contract.
	Deadline string `json:"deadline,omitempty"`

	// Results. Not in the contract.
	Next        string `json:"nextRun,omitempty" readonly:"true"`     // when it runs next
	LastRun     string `json:"lastRun,omitempty" readonly:"true"`     // when it last ran
	LastError   string `json:"lastError,omitempty" readonly:"true"`   // why its last run failed
	LastRollout string `json:"lastRollout,omitempty" readonly:"true"` // id of the rollout of its last run
	// LastResult is the state of the last run's rollout. It is failed if the rollout could not start, skipped if no
	// host matched, and missed if the deadline had passed.
	LastResult RolloutState `json:"lastResult,omitempty" readonly:"true"`
	SiteMark
	OwnerMark

	preserved
}

// UnmarshalJSON decodes a job, preserving unknown fields and empty values.
func (j *Job) UnmarshalJSON(data []byte) error { return decode(data, j) }

// MarshalJSON writes the document as it was given, with the fields that every job has.
func (j Job) MarshalJSON() ([]byte, error) {
	return marshalPreserved(&j, map[string]any{"description": "", "cron": "", "date": "", "input": ""})
}

// Normalize sets defaults, and removes the fields that only the server sets.
func (j *Job) Normalize() {
	j.UUID = ""
	j.Version = 0
	j.Organization = ""
	j.Site = ""
	j.Next = ""
	j.LastRun = ""
	j.LastError = ""
	j.LastRollout = ""
	j.LastResult = ""
	j.OwnerMark = OwnerMark{}
	if len(j.Enabled) == 0 || string(j.Enabled) == "null" {
		j.Enabled = json.RawMessage("true")
	}

	if len(j.Operation) == 0 || string(j.Operation) == "null" {
		j.Operation = json.RawMessage(`{"operation":"NONE","description":"","arguments":[]}`)
	}

	j.Cron = strings.Join(strings.Fields(j.Cron), " ")
}

// OperationArguments reports whether the operation has arguments. It is true if they cannot be read.
func (j *Job) OperationArguments() bool {
	if len(j.Operation) == 0 || string(j.Operation) == "null" {
		return false
	}

	var op struct {
		Arguments json.RawMessage `json:"arguments"`
	}
	if json.Unmarshal(j.Operation, &op) != nil {
		return true
	}

	switch string(bytes.Join(bytes.Fields(op.Arguments), nil)) {
	case "", "null", "[]", "{}", `""`:
		return false
	}

	return true
}

// On reports whether the job is enabled. ok is false if Enabled is invalid.
func (j *Job) On() (on, ok bool) {
	switch strings.ToLower(strings.Trim(string(j.Enabled), `"`)) {
	case "true":
		return true, true
	case "false", "":
		return false, true
	}

	return false, false
}

// Validate checks the job's name, schedule, action and target, and returns an Invalid error with one message per
// problem. It doesn't check that the target exists or that the action is known.
func (j *Job) Validate() error {
	var c checker
	c.check(CheckName("job", j.Name))
	if _, ok := j.On(); !ok {
		c.fail("enabled is %s: specify true or false", j.Enabled)
	}

	c.check(ValidateSchedule(j.Cron, "date", j.Date, j.Deadline))
	if op := bytes.TrimSpace(j.Operation); len(op) > 0 && string(op) != "null" && op[0] != '{' {
		c.fail("operation is not an object: specify one, such as {\"operation\": \"NONE\"}, or leave it out")
	}

	switch {
	case j.Action == "":
		c.fail("action is missing: specify one, such as %s", JobDeleteHost)
	case CheckName("action", j.Action) != nil:
		c.check(CheckName("action", j.Action))
	}

	// The input is the path of the job's target.
	var t JobTarget
	if j.Input != "" {
		var err error
		t, err = ParseJobInput(j.Input)
		c.check(err)
	}

	// The input must name an orchestration or a pipeline exactly when the action runs one.
	action := JobAction(j.Action)
	orchestrationMismatch := (action == JobRunOrchestration) != (t.Orchestration != "")
	pipelineMismatch := (action == JobRunPipeline) != (t.Pipeline != "")
	if orchestrationMismatch || pipelineMismatch {
		c.fail("%s takes the input organizations/ORG/orchestrations/NAME, %s takes organizations/ORG/pipelines/NAME, "+
			"and no other action does", JobRunOrchestration, JobRunPipeline)
	}

	return c.err()
}

// ValidateSchedule checks when a job or a workflow runs, and can return an Invalid error. Each value may be empty.
// dateField names the date in errors.
func ValidateSchedule(cron, dateField, date, deadline string) error {
	var c checker
	if cron != "" {
		_, err := ParseCron(cron)
		c.check(err)
	}

	_, err := ParseTime(dateField, date)
	c.check(err)
	if deadline != "" {
		_, err := commandTime("deadline", deadline)
		c.check(err)
	}

	return c.err()
}

// RunsProcedure reports whether the job runs an orchestration or a pipeline.
func (j *Job) RunsProcedure() bool {
	return JobAction(j.Action) == JobRunOrchestration || JobAction(j.Action) == JobRunPipeline
}

// JobTarget is the target in a job's input.
type JobTarget struct{ Organization, Environment, Host, Application, Handler, Orchestration, Pipeline string }

// ParseJobInput parses the path of a job's target. It returns an Invalid error unless the path has one of these forms:
//
//	organizations/O/environments/E/hosts/H
//	organizations/O/environments/E/hosts/H/applications/A/handlers/N
//	organizations/O/orchestrations/N
//	organizations/O/pipelines/N
func ParseJobInput(input string) (JobTarget, error) {
	var t JobTarget
	parts := strings.Split(strings.Trim(input, "/"), "/")

	// The path alternates between fixed words and names. The name after words[i] is stored in into[i].
	words := []string{"organizations", "environments", "hosts", "applications", "handlers"}
	into := []*string{&t.Organization, &t.Environment, &t.Host, &t.Application, &t.Handler}
	ok := len(parts) == 6 || len(parts) == 10
	if len(parts) == 4 {
		// In the short forms, the second word selects the field.
		words[1] = parts[2]
		into[1] = map[string]*string{"orchestrations": &t.Orchestration, "pipelines": &t.Pipeline}[parts[2]]
		ok = into[1] != nil
	}

	for i := 0; ok && i < len(parts); i += 2 {
		ok = parts[i] == words[i/2] && parts[i+1] != ""
		*into[i/2] = parts[i+1]
	}

	if !ok {
		return JobTarget{}, Errorf(Invalid, "input is %q: specify the path of a host, "+
			"organizations/ORG/environments/ENV/hosts/HOST, followed by /applications/APP/handlers/NAME for %s",
			input, JobRunHandler)
	}

	return t, nil
}

// String returns the path for ParseJobInput.
func (t JobTarget) String() string {
	switch {
	case t.Orchestration != "":
		return "organizations/" + t.Organization + "/orchestrations/" + t.Orchestration
	case t.Pipeline != "":
		return "organizations/" + t.Organization + "/pipelines/" + t.Pipeline
	}

	s := "organizations/" + t.Organization + "/environments/" + t.Environment + "/hosts/" + t.Host
	if t.Application == "" {
		return s
	}

	return s + "/applications/" + t.Application + "/handlers/" + t.Handler
}

// Actor is the user or API key in whose name something acts later, such as a job, a token or a webhook.
type Actor struct {
	UserID string `json:"userId,omitempty"`
	KeyID  string `json:"keyId,omitempty"` // set for an API key
	Name   string `json:"name"`
}

// JobRow is the row of a job.
type JobRow struct {
	Object
	Document Job       `json:"document"`
	Actor    Actor     `json:"actor"`
	Next     time.Time `json:"next,omitzero"` // next scheduled run; zero: none
	LastRun  time.Time `json:"lastRun,omitzero"`
	Error    string    `json:"error,omitempty"` // error from the last run
	Runs     int       `json:"runs,omitempty"`
	Rollout  string    `json:"rollout,omitempty"` // id of the rollout that it began last

	Unstarted []UnstartedRun `json:"unstarted,omitempty"` // the latest ones, oldest first

	StagedRun string   `json:"pipelineRun,omitempty"` // id of the run of a pipeline that it began last
	Editors   []string `json:"editors,omitempty"`     // IDs of the users behind its last edit
}

// UnstartedRun is a run of a job that has left no rollout.
type UnstartedRun struct {
	Time   time.Time    `json:"time"`
	State  RolloutState `json:"state"` // failed, missed, skipped, or pending while it waits for a gate
	Reason string       `json:"reason"`
}

// Title names the job in logs and notices, and as the actor of its runs.
func (j *JobRow) Title() string {
	if j.Document.RunsProcedure() {
		return "workflow " + j.Name
	}

	return "job " + j.Name
}

// DefaultDeadline is how late a scheduled run may start if its job sets no deadline.
const DefaultDeadline = "1h"

// Deadline returns how late a scheduled run may start.
func (j *JobRow) Deadline() time.Duration {
	deadline, _ := commandTime("deadline", cmp.Or(j.Document.Deadline, DefaultDeadline)) // it was validated
	return deadline
}

// Table names the table of jobs.
func (*JobRow) Table() string { return "job" }

// Ranges extends Object.Ranges with ScheduledJobs if the job has a next run.
func (j *JobRow) Ranges() []string {
	rs := j.Object.Ranges()
	if !j.Next.IsZero() {
		rs = append(rs, ScheduledJobs)
	}

	return rs
}

// ScheduledJobs is the range of all jobs with a next run.
const ScheduledJobs = "scheduled"

// NextRun returns the time at which the job should run next, or the zero time if it is disabled, invalid or has no more
// runs.
//
// A job with a cron expression runs at the first match after the given time, but not before the job's date. A job
// without one runs once at its date, which is returned even if it has passed, until the job has run.
func (j *JobRow) NextRun(after time.Time) time.Time {
	if on, _ := j.Document.On(); !on {
		return time.Time{}
	}

	date, err := ParseTime("date", j.Document.Date)
	if err != nil {
		return time.Time{}
	}

	if j.Document.Cron == "" {
		if !date.IsZero() && j.LastRun.Before(date) {
			return date
		}

		return time.Time{}
	}

	c, err := ParseCron(j.Document.Cron)
	if err != nil {
		return time.Time{}
	}

	if date.After(after) {
		// Next returns a time strictly after its argument, so step back to let the date itself match.
		after = date.Add(-time.Nanosecond)
	}

	return c.Next(after)
}
