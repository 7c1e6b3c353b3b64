package model

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"
)

// TaskStatus is the status of a task (contract section 3.3).
type TaskStatus string

// The statuses of a task.
const (
	TaskPending TaskStatus = "PENDING"
	TaskOK      TaskStatus = "OK"
	TaskError   TaskStatus = "ERROR"
)

// Task is one step of a change. It holds both the status that users see and the instructions for the agent.
//
// Agents receive the result of Planned, and refuse a field that dispatch/wire.Step lacks. A new field therefore needs
// omitempty and a since tag. If only the server needs it, put it into an object named "notes", which agents ignore.
type Task struct {
	OrderNum    int         `json:"orderNum,omitempty"` // from 0 without gaps
	Description string      `json:"description"`
	Outcome     TaskOutcome `json:"outcome,omitempty"`
	Error       string      `json:"error,omitempty"`    // never empty when the status is ERROR
	Resolved    bool        `json:"resolved,omitempty"` // it failed, and a later change, which may be deleted, repaired it
	Changed     bool        `json:"changed,omitempty"`
	Output      string      `json:"output,omitempty"`
	// Reported is true if Error and Output come from the machine, and therefore may contain secrets.
	Reported bool    `json:"reported,omitempty"`
	Remarks  Remarks `json:"remarks,omitzero"`

	// The following fields are sent to the agent. See dispatch/wire.Step.
	Type     string          `json:"collection"`
	Resource string          `json:"resource"`
	Verb     string          `json:"verb"`
	Want     json.RawMessage `json:"want,omitempty"`
	Content  string          `json:"content,omitempty"` // digest of the rendered file
	// Inputs is set for a file that may contain the time at which it was rendered. It is a digest of everything else that
	// the file depends on. For a command with once that reads secrets, it is a digest of everything but their values.
	Inputs     string          `json:"inputs,omitempty"`
	Action     string          `json:"action,omitempty"`
	Args       json.RawMessage `json:"args,omitempty"`
	Restart    []int           `json:"restart,omitempty"`
	Notifies   []string        `json:"notifies,omitempty"`
	Handles    string          `json:"handles,omitempty"`
	IfNotified bool            `json:"ifNotified,omitempty"`
	Builds     bool            `json:"builds,omitempty"`
	Monitor    *bool           `json:"monitor,omitempty"` // see KeepsResource and ReleasesResource
	Watch      json.RawMessage `json:"watch,omitempty"`
	Purge      bool            `json:"purge,omitempty"`
	Dropped    bool            `json:"dropped,omitempty"`
	Successor  string          `json:"successor,omitempty"`
	Risky      *Risky          `json:"risky,omitempty"` // with a timeout
	Origin     Origin          `json:"origin"`
	AppID      string          `json:"appId,omitempty"` // ID of the application, whose name may change
	// Predecessors has the IDs of the applications that give up the resource in the same change.
	Predecessors []string `json:"predecessors,omitempty"`
	// Fail is the error from planning the task, for example from a template. The task fails with this error.
	Fail   string `json:"fail,omitempty"`
	Secret bool   `json:"secret,omitempty"` // Fail, Want or the content depends on secrets
	Place  Place  `json:"place,omitempty"`  // place of the entry that the task applies
	Placed Place  `json:"placed,omitempty"` // the place that its file or directory declares
	// Triggers has, for an action of a handler, the entries of the handler's on list that have caused it.
	Triggers []string `json:"triggers,omitempty"`
	// Once marks the tasks of a command with once. Only the task that applies the command is planned. The task that runs
	// it is added when the change is sent to the chosen host.
	Once bool `json:"once,omitempty"`
	// Guard marks the task of a command with guard, which runs before all other tasks of its change.
	Guard bool `json:"guard,omitempty"`
}

// Origin says which part of which application a task comes from (contract section 4.4).
type Origin struct {
	Application string `json:"application,omitempty"`
	Type        string `json:"type,omitempty"`
	Name        string `json:"name,omitempty"`
}

// Planned returns the task as it was planned: without its number, which depends on its change, and without results.
func (t *Task) Planned() Task {
	out := *t
	out.OrderNum = 0
	out.Outcome = OutcomePending
	out.Error = ""
	out.Output = ""
	out.Resolved = false
	out.Changed = false
	out.Reported = false
	out.Remarks = Remarks{}
	return out
}

// KeepsResource reports whether the task applies a declared resource, which the agent watches from then on.
func (t *Task) KeepsResource() bool { return t.Monitor != nil && *t.Monitor }

// ReleasesResource reports whether the task gives up its resource, so that the agent stops watching it.
func (t *Task) ReleasesResource() bool { return t.Monitor != nil && !*t.Monitor }

// ManagesResource reports whether the task keeps or releases its resource. Other tasks, such as a restart, don't change
// what the agent watches.
func (t *Task) ManagesResource() bool { return t.Monitor != nil }

// Attempted reports whether the task failed on the machine or was interrupted there, so that it may have had an effect.
func (t *Task) Attempted() bool {
	return t.Status() == TaskError && t.Fail == "" && t.Outcome != OutcomeUndone && (t.Reported || t.IsInterrupted())
}

// Catalog refers to a list of planned tasks, which is kept in the content store as a JSON array of Task. Hosts with
// identical tasks share one copy.
type Catalog struct {
	Digest string `json:"digest"`
	Tasks  int    `json:"tasks"` // number of tasks
}

// TaskResult holds the error and output shared by one or more consecutive tasks. Their outcomes are in Change.Outcomes.
type TaskResult struct {
	From     int     `json:"from"`            // orderNum of the first
	Count    int     `json:"count,omitempty"` // number of tasks; 0 means 1
	Error    string  `json:"error,omitempty"`
	Output   string  `json:"output,omitempty"`
	Resolved bool    `json:"resolved,omitempty"`
	Reported bool    `json:"reported,omitempty"`
	Remarks  Remarks `json:"remarks,omitzero"`
}

// TaskTime says when a task ran, in Unix milliseconds of the machine's clock.
type TaskTime struct {
	Task    int   `json:"task"`
	Started int64 `json:"started"`
	Ended   int64 `json:"ended"`
}

// Change is the row for a numbered list of tasks that one host has to run (contract sections 3.3 and 4.2).
type Change struct {
	ID          string       `json:"id"` // also its key in the contract's sense
	OrgID       string       `json:"orgId"`
	HostID      string       `json:"hostId"`
	OrderNum    int          `json:"orderNum"`
	Description string       `json:"description"`
	Created     time.Time    `json:"created"`
	Actor       string       `json:"actor,omitempty"`
	Catalogs    []Catalog    `json:"catalogs"`           // its tasks, in order
	Outcomes    string       `json:"outcomes,omitempty"` // a letter for each task; the missing ones are pending
	Results     []TaskResult `json:"results,omitempty"`
	Order       string       `json:"order,omitempty"` // id of its order, if any
	Epoch       uint64       `json:"epoch,omitempty"` // epoch in which it was created
	Done        bool         `json:"done,omitempty"`
	Rollout     string       `json:"rollout,omitempty"`  // key of its rollout, or else of its deferred plan
	Held        bool         `json:"held,omitempty"`     // it waits for the host's turn, as do later changes
	Retries     []string     `json:"retries,omitempty"`  // IDs of the failed changes whose work it takes over
	Canceled    bool         `json:"canceled,omitempty"` // cancellation was requested; the agent may not know yet
	// Secrets are the owners of the secrets that the host's files had read when the change was planned.
	Secrets  []Owner  `json:"secrets,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // resources that other applications declare differently
	// Conflict is the first of the warnings that says that two applications would undo each other, or "".
	Conflict string `json:"conflict,omitempty"`
	// From is set for a configuration change that has not been sent. It is the digest of the target from which the change
	// starts, the host's baseline, so that the change can be planned again from there.
	From    string        `json:"from,omitempty"`
	Options ChangeOptions `json:"options,omitempty"` // accumulated until it is sent
	// Finishes is, until the change is sent, the failed work that it was asked to finish.
	Finishes FailedWork `json:"finishes,omitzero"`
	Kind     ChangeKind `json:"kind,omitempty"`
	// Installs has the IDs of the applications that it installs.
	Installs []string `json:"installs,omitempty"`
	// Removals has the applications that it uninstalls because the desired state lacks them.
	Removals []Removal `json:"removals,omitempty"`
	// Waits says which role on another host, host list or returning application the change waits for, or is empty.
	Waits string `json:"waits,omitempty"`
	// AwaitedRollout is the key of the rollout that Waits names, which restores an application in Removals, or is empty.
	AwaitedRollout string `json:"awaitedRollout,omitempty"`
	// Once has its commands with once.
	Once []OnceCommand `json:"once,omitempty"`
	// OtherRollouts has the keys of additional rollouts that wait for the change, because it was planned again for them.
	OtherRollouts []string   `json:"otherRollouts,omitempty"`
	Cause         Cause      `json:"cause,omitzero"`
	Started       time.Time  `json:"started,omitzero"` // when its order was created
	Ended         time.Time  `json:"ended,omitzero"`
	Times         []TaskTime `json:"times,omitempty"` // timing of the first tasks that changed something or failed

	// Attempt counts how often a person has had the change's work tried. It is 0 until someone retries it.
	Attempt int `json:"attempt,omitempty"`
	// FirstDescription is, for a retry, the description of the first attempt.
	FirstDescription string `json:"firstDescription,omitempty"`
	// Decided is set once a person has said whether its interrupted actions and its commands with once run again.
	Decided bool `json:"decided,omitempty"`
	// RetryAt is when the leader retries the change, or zero. See NextRetry.
	RetryAt time.Time `json:"retryAt,omitzero"`
	// AutoRetry is n if the change is the nth automatic retry in a row, and otherwise 0.
	AutoRetry int `json:"autoRetry,omitempty"`
	// FailedDownload is the number of the task that has failed because it couldn't download something, or nil.
	FailedDownload *int `json:"failedDownload,omitempty"`

	// Tasks are the tasks with their results, or nil. They are not part of the row: see lookup.WithTasks.
	Tasks []Task `json:"-"`

	// Teardown is set if the change uninstalls all applications for a retirement. The desired state still has them.
	Teardown bool `json:"teardown,omitempty"`

	// Switch is the mode that the change puts its host in, or "" if it leaves the mode as it is.
	Switch HostMode `json:"switch,omitempty"`
	// Observed is set if the change was sent to an observed host, whose agent only compares its resources.
	Observed bool `json:"observed,omitempty"`
}

// ChangeKind says what a person has asked a change to do. It is empty if the change follows from the desired state.
type ChangeKind string

// The kinds of changes.
const (
	ChangeAction  ChangeKind = "action"  // particular tasks, such as a restart or a patch
	ChangeReapply ChangeKind = "reapply" // the host's whole desired state
)

// FailedWork says where to look for work that a host has left unfinished.
type FailedWork struct {
	Changes []string `json:"changes,omitempty"` // IDs of failed changes
	AppIDs  []string `json:"appIds,omitempty"`  // applications that are unfinished without one, as after a dismissal
}

// IsZero reports whether there is no work.
func (w FailedWork) IsZero() bool { return len(w.Changes)+len(w.AppIDs) == 0 }

// With returns the union of w and other.
func (w FailedWork) With(other FailedWork) FailedWork {
	return FailedWork{Changes: Union(w.Changes, other.Changes), AppIDs: Union(w.AppIDs, other.AppIDs)}
}

// observedPrefix starts the description of a change for an observed host.
const observedPrefix = "Observe only: "

// ShownDescription returns the change's description for users, which must not mistake an observation for a change.
func (c *Change) ShownDescription() string {
	if c.Observed {
		return observedPrefix + c.Description
	}

	return c.Description
}

// Mode returns the mode that the change's order puts the agent in, or "" for an ordinary change of a managed host.
func (c *Change) Mode() HostMode {
	if c.Observed {
		return ModeObserved
	}

	return c.Switch
}

// Digest identifies what the change's order tells the agent to do: its tasks and its mode. Unlike the ID, it changes
// when an unsent change is planned again.
func (c *Change) Digest() string {
	sum := sha256.Sum256(append(ToJSON(c.Catalogs), c.Mode()...))
	return hex.EncodeToString(sum[:16])
}

// Cause identifies the request that caused a change, with the values from its audit record. It is empty for changes
// that the cluster starts on its own.
type Cause struct {
	Request string `json:"request,omitempty"`
	Message string `json:"message,omitempty"`
	EnvID   string `json:"env,omitempty"` // who may see these may see the cause
	HostID  string `json:"host,omitempty"`
}

// Title returns the task's description followed by its application, such as "Restart service nginx (web)".
func (t *Task) Title() string {
	if t.Origin.Application == "" {
		return t.Description
	}

	return t.Description + " (" + t.Origin.Application + ")"
}

// Label names the task's resource as it appears on the machine, such as "file /etc/motd" or "command migrate". It
// returns "" for a task that doesn't belong to a resource, such as a reboot.
func (t *Task) Label() string {
	switch {
	case t.Origin.Type == TypeFiles: // the resource type differs if the file is executed
		return "file " + t.Resource
	case IsEntryType(t.Origin.Type) || ListOf(t.Origin.Type) != "":
		return ResourceRef{t.Origin.Type, t.Resource, t.Origin.Name}.Label()
	}

	return ""
}
