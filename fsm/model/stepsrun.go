package model

import (
	"slices"
	"time"
)

// StepsRun is the copy of a workflow that its rollout keeps, so that later edits don't affect the run.
type StepsRun struct {
	ID         string         `json:"id"` // ID of the workflow
	Name       string         `json:"name"`
	Version    int            `json:"version"`
	Operations []RunOperation `json:"operations"`
	Author     Actor          `json:"author"` // each operation requires this actor's current permissions

	// After is the ID of the rollout that triggered the run. It is cleared when that rollout ends.
	After     string `json:"after,omitempty"`
	Triggered bool   `json:"triggered,omitempty"` // a setting has started it
	Scheduled bool   `json:"scheduled,omitempty"` // a schedule has started it, so it skips unreachable hosts
	// StagedRun is the ID of the run in which this run is a stage, until that stage starts.
	StagedRun string `json:"stagedRun,omitempty"`
}

// RunOperation is an operation of a run.
type RunOperation struct {
	OperationRow
	Title  string `json:"title"`            // without the arguments of a command
	HostID string `json:"hostId,omitempty"` // ID of the host that Host names
}

// OtherHosts returns the IDs of the hosts that run commands on behalf of other hosts. The run may be nil.
func (r *StepsRun) OtherHosts() (ids []string) {
	if r == nil {
		return nil
	}

	for _, op := range r.Operations {
		if op.HostID != "" && !slices.Contains(ids, op.HostID) {
			ids = append(ids, op.HostID)
		}
	}

	return ids
}

// RunsOf returns the range of the runs of a workflow.
func RunsOf(id string) string { return "runs/" + id }

// Turn tracks one host's progress through the operations of a workflow.
type Turn struct {
	Position int               `json:"position"`           // position of the host in the run
	Left     int               `json:"left"`               // operations that have not begun
	Begun    []OperationResult `json:"begun,omitempty"`    // only the last can be running or failed
	Commands string            `json:"commands,omitempty"` // digest of its commands when it began; only in an approved run
}

// Last returns the operation that has begun last, or nil.
func (t *Turn) Last() *OperationResult {
	if len(t.Begun) == 0 {
		return nil
	}

	return &t.Begun[len(t.Begun)-1]
}

// AwaitsDriver reports whether the driver of the host's platform is working on the current operation.
func (t *Turn) AwaitsDriver() bool {
	last := t.Last()
	return last != nil && last.Driver && last.State == RolloutRunning
}

// OperationResult is an operation that a host has begun.
type OperationResult struct {
	State   RolloutState `json:"state"`
	Started time.Time    `json:"started"`
	Ended   time.Time    `json:"ended,omitzero"`
	Reason  string       `json:"reason,omitempty"`  // explains a result that no change accounts for
	Changes []int        `json:"changes,omitempty"` // numbers of its changes
	Driver  bool         `json:"driver,omitempty"`  // it ends when the driver of the host's platform has done its work
}

// RunStatus is the state of a run as ComodIT names it. The ComodIT client waits while the status is RUNNING, and then
// fails only if it is ERROR.
type RunStatus string

// The statuses of runs and of their parts.
const (
	RunRunning RunStatus = "RUNNING" // also while it waits
	RunPaused  RunStatus = "PAUSED"
	RunError   RunStatus = "ERROR"   // failed or canceled
	RunStopped RunStatus = "STOPPED" // done
	RunWaiting RunStatus = "WAITING" // only of a part of a run, before its turn
)

// Status returns the state in the words of ComodIT.
func (s RolloutState) Status() RunStatus {
	switch s {
	case RolloutPending:
		return RunWaiting
	case RolloutRunning:
		return RunRunning
	case RolloutPaused:
		return RunPaused
	case RolloutSucceeded, RolloutSkipped:
		return RunStopped
	}

	return RunError
}

// Progress describes the state and timing of a run, or of one part of it.
type Progress struct {
	Started  string       `json:"started,omitempty"`
	Finished string       `json:"finished,omitempty"` // when it ended
	Status   RunStatus    `json:"status"`
	State    RolloutState `json:"state"`            // more precise than the status; not in ComodIT's contract
	Reason   string       `json:"reason,omitempty"` // why it waits, has stopped or was left out
	Error    string       `json:"error,omitempty"`
	// AwaitsWindow is true if it can't begin until a maintenance window opens.
	AwaitsWindow bool `json:"awaitsWindow,omitempty"`
}

// HostQueue is a host in a run of a workflow.
type HostQueue struct {
	GroupedHost
	Progress
	Operations []OperationProgress `json:"operations,omitempty"` // missing in a list of runs
}

// OperationProgress is an operation on one host.
type OperationProgress struct {
	Position int    `json:"position"`          // place in the order of operations
	Title    string `json:"title"`             // what it does
	Command  string `json:"command,omitempty"` // with the values of the host; only in a dry run
	Script   string `json:"script,omitempty"`  // the command's script; only in a dry run, for the first host
	Progress
}

// PlanOperations is what a run would do on one host, or the webhook that it would call.
type PlanOperations struct {
	Step       string              `json:"step,omitempty"`       // the stage, or the triggered workflow
	Host       string              `json:"host,omitempty"`       // ENVIRONMENT/HOST
	Webhook    string              `json:"webhook,omitempty"`    // name of the webhook
	Operations []OperationProgress `json:"operations,omitempty"` // pending, skipped or failed
}
