package model

import (
	"slices"
	"strconv"
)

// Table names the table of changes.
func (*Change) Table() string { return "change" }

// Key returns the change's id.
func (c *Change) Key() string { return c.ID }

// Ranges lists the change under its host and its number. An open change is also listed among the open changes of the
// cluster and of the host. A finished change with a failed task is listed among the host's failed changes.
func (c *Change) Ranges() []string {
	r := []string{ChangesOf(c.HostID), ChangeNumbered(c.HostID, c.OrderNum)}
	if !c.Done && (c.Waits != "" || (c.Held && len(c.Removals) > 0)) {
		r = append(r, WaitingChanges, WaitingChangesOf(c.OrgID))
	}

	if !c.Done {
		return append(r, OpenChanges, OpenChangesOf(c.HostID))
	}

	if c.Failed() {
		r = append(r, FailedChangesOf(c.HostID))
	}

	if !c.RetryAt.IsZero() {
		r = append(r, ChangesToRetry)
	}

	return r
}

// Parent returns the host.
func (c *Change) Parent() (table, key string) { return "host", c.HostID }

// OpenChanges is the range of all changes that are not done.
const OpenChanges = "open"

// ChangesOf returns the range of a host's changes.
func ChangesOf(hostID string) string { return ObjectsOf(hostID) }

// ChangeNumbered returns the unique range of a host's change by orderNum.
func ChangeNumbered(hostID string, num int) string { return "num/" + hostID + "/" + strconv.Itoa(num) }

// OpenChangesOf returns the range of a host's changes that are not done.
func OpenChangesOf(hostID string) string { return "openhost/" + hostID }

// FailedChangesOf returns the range of a host's done changes with a failed task.
func FailedChangesOf(hostID string) string { return "failed/" + hostID }

// IsUnsentConfiguration reports whether the change leads to the host's desired state and can still be planned again.
func (c *Change) IsUnsentConfiguration() bool { return c.From != "" }

// IsUnsentRetry reports whether the change only finishes failed work, and can still be planned again.
func (c *Change) IsUnsentRetry() bool { return c.From == "" && !c.Finishes.IsZero() }

// Removes reports whether an application is among the change's Removals.
func (c *Change) Removes(appID string) bool {
	return slices.ContainsFunc(c.Removals, func(removal Removal) bool { return removal.AppID == appID })
}

// Freeze keeps the change from being planned again, because it was sent or has ended.
func (c *Change) Freeze() {
	c.From = ""
	c.Options = nil
	c.Finishes = FailedWork{}
}

// ChangeCounter numbers a host's changes. It is a separate row because it changes with each of them.
type ChangeCounter struct {
	OrgID  string `json:"orgId"`
	HostID string `json:"hostId"`
	Next   int    `json:"next"` // orderNum of the next change
	// Oldest is a number below which the host has no changes.
	Oldest int `json:"oldest,omitempty"`
	// Target is the digest of what the host was last planned to have (plan.Target), or "" if it has no machine.
	Target string `json:"target,omitempty"`
	// Planned is the sequence of the last deferred plan whose changes the host has.
	Planned uint64 `json:"planned,omitempty"`
	// Secrets are the owners of all secrets that files rendered for the host have read. A program may print them long
	// after.
	Secrets []Owner `json:"secrets,omitempty"`
}

// Table names the table of counters.
func (*ChangeCounter) Table() string { return "changecounter" }

// Key returns the host's id.
func (c *ChangeCounter) Key() string { return c.HostID }

// Ranges returns none.
func (*ChangeCounter) Ranges() []string { return nil }

// Parent returns the host.
func (c *ChangeCounter) Parent() (table, key string) { return "host", c.HostID }

// ChangeView is a change: a numbered list of tasks that one host has to run (contract section 3.3).
type ChangeView struct {
	UUID         string `json:"uuid"`
	OrderNum     int    `json:"orderNum"`
	Key          string `json:"key"` // identifies it in the response that queued it
	Description  string `json:"description"`
	Organization string `json:"organization"`
	Environment  string `json:"environment"`
	Host         string `json:"host"`
	Created      string `json:"created"`
	Started      string `json:"started,omitempty"`
	Ended        string `json:"ended,omitempty"`
	Rollout      string `json:"rollout,omitempty"` // id of its rollout
	Actor        string `json:"actor,omitempty"`
	Cause        string `json:"cause,omitempty"`   // the message of the audit record of the request that caused it
	Request      string `json:"request,omitempty"` // id of this request, as in the audit record
	// From is the source of Cause and Request, which are filled in only for callers who may see them.
	From     Cause      `json:"-"`
	Done     bool       `json:"done"`               // all its tasks have ended
	Waiting  string     `json:"waiting,omitempty"`  // while it is open: why it is not done yet
	Canceled bool       `json:"canceled,omitempty"` // while it is open: it ends as soon as the agent knows
	Warnings []string   `json:"warnings,omitempty"` // resources that other applications declare differently
	Tasks    []TaskView `json:"tasks"`              // the tasks, in the order in which they run
	// Abridged is true in long lists, where only the first failed task and the first pending task are included.
	Abridged bool `json:"abridged,omitempty"`
	// RetryAt is the earliest time of its automatic retry, if it has failed in a download or a command with retry.
	RetryAt string `json:"retryAt,omitempty"`
}

// Pending reports whether a task is not done yet.
func (c ChangeView) Pending() bool {
	return slices.ContainsFunc(c.Tasks, func(t TaskView) bool { return t.Status == TaskPending })
}

// Failed reports whether a task failed.
func (c ChangeView) Failed() bool {
	return slices.ContainsFunc(c.Tasks, func(t TaskView) bool { return t.Status == TaskError })
}

// TaskView is one step of a change (contract section 3.3).
type TaskView struct {
	OrderNum    int        `json:"orderNum"`
	Description string     `json:"description"`
	Status      TaskStatus `json:"status"`
	Error       string     `json:"error"` // "" unless Status is ERROR
	// Outcome says in which way the task has not succeeded, if Status is ERROR.
	Outcome TaskOutcome `json:"outcome,omitempty" enum:"error,interrupted,skipped,undone,canceled,expired,abandoned"`
	// UndoReport is true if Error is the agent's report about undoing the whole change.
	UndoReport bool `json:"undoReport,omitempty"`

	Interrupted bool   `json:"interrupted,omitempty"` // it was cut off, and its effect is unknown
	Changed     bool   `json:"changed,omitempty"`     // it changed the machine
	Output      string `json:"output,omitempty"`      // what its program printed
	Started     string `json:"started,omitempty"`
	Ended       string `json:"ended,omitempty"`
	Application string `json:"application,omitempty"` // the application that the task belongs to
	Diff        string `json:"diff,omitempty"`        // if requested, a diff from the previously written file
	Waiting     string `json:"waiting,omitempty"`     // while it is pending: why it is not done yet
}

// Rollouts returns the keys of all rollouts that wait for the change.
func (c *Change) Rollouts() []string {
	if c.Rollout == "" {
		return slices.Clone(c.OtherRollouts)
	}

	return append([]string{c.Rollout}, c.OtherRollouts...)
}
