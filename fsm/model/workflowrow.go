package model

import (
	"cmp"
	"encoding/json"
	"slices"
)

// WorkflowKind says what a workflow consists of. It never changes, even while the workflow is empty.
type WorkflowKind string

// The kinds of workflows.
const (
	WithSteps  WorkflowKind = "steps"
	WithStages WorkflowKind = "stages"
	WithAction WorkflowKind = "action" // such a workflow always has a Schedule, which owns the action
)

// WorkflowRow is the row of a workflow. Except for hosts and the objects in Action, it refers to objects by ID.
type WorkflowRow struct {
	Object
	Kind        WorkflowKind `json:"kind"`
	Description string       `json:"description,omitempty"`
	Editors     []string     `json:"editors,omitempty"` // IDs of the users who last changed its Definition

	Operations []OperationRow `json:"steps,omitempty"`
	Selector   string         `json:"hosts,omitempty"`
	Hostgroups []string       `json:"hostgroups,omitempty"`
	Waves      Waves          `json:"waves,omitzero"`
	Triggers   []string       `json:"on,omitempty"` // sorted keys of the settings that start it

	Stages []StageRow `json:"stages,omitempty"`

	Action   WorkflowAction `json:"action,omitzero"`
	TargetID string         `json:"targetId,omitempty"` // replaces Action.Workflow

	Schedule Schedule `json:"schedule,omitzero"`

	// Alias is its name on ComodIT's routes, if a workflow of another kind already had that name.
	Alias string `json:"alias,omitempty"`
	// Comodit says how ComodIT's routes group and describe its triggers or stages. It has no effect.
	Comodit json.RawMessage `json:"comodit,omitempty"`
}

// StageRow is a stage in the row of its workflow.
type StageRow struct {
	Group      string   `json:"group"` // the part of its name before a slash, or else the same as Name
	Name       string   `json:"name"`
	WebhookID  string   `json:"webhookId,omitempty"`
	WorkflowID string   `json:"workflowId,omitempty"`
	Selector   string   `json:"hosts,omitempty"`
	Hostgroups []string `json:"hostgroups,omitempty"`
}

// Table names the table of workflows.
func (*WorkflowRow) Table() string { return "workflow" }

// Ranges extends Object.Ranges with Namesakes and Naming, and with TriggeredOf and ScheduledWorkflows if they apply.
func (w *WorkflowRow) Ranges() []string {
	named := append([]string{w.TargetID}, w.Hostgroups...)
	for _, op := range w.Operations {
		named = append(named, op.AppID)
	}

	for _, stage := range w.Stages {
		named = slices.Concat(named, []string{stage.WebhookID, stage.WorkflowID}, stage.Hostgroups)
	}

	ranges := append(w.Object.Ranges(), Namesakes(w.OrgID, w.ComoditName()))
	for _, id := range Union(named) {
		if id != "" {
			ranges = append(ranges, Naming(id))
		}
	}

	if len(w.Triggers) > 0 {
		ranges = append(ranges, TriggeredOf(w.OrgID))
	}

	if !w.Schedule.Next.IsZero() {
		ranges = append(ranges, ScheduledWorkflows)
	}

	return ranges
}

// ScheduledWorkflows is the range of all workflows with a next run.
const ScheduledWorkflows = "scheduled"

// Namesakes returns the range of an organization's workflows that have a ComoditName.
func Namesakes(orgID, name string) string { return "namesakes/" + orgID + "/" + name }

// Naming returns the range of the workflows that refer to an object.
func Naming(id string) string { return "names/" + id }

// TriggeredOf returns the range of an organization's workflows that settings trigger.
func TriggeredOf(orgID string) string { return "triggered/" + orgID }

// ComoditName returns the workflow's name on ComodIT's routes.
func (w *WorkflowRow) ComoditName() string { return cmp.Or(w.Alias, w.Name) }

// Title names the workflow in logs and notices, and as the actor of its scheduled runs.
func (w *WorkflowRow) Title() string { return "workflow " + w.Name }

// HasSchedule reports whether the workflow has a schedule, even one without future runs. The workflow may be nil.
func (w *WorkflowRow) HasSchedule() bool { return w != nil && w.Schedule.Version > 0 }

// ActsOnOneHost reports whether the workflow's runs have neither steps nor stages.
func (w *WorkflowRow) ActsOnOneHost() bool { return w.Kind == WithAction && w.TargetID == "" }

// Permission returns the permission that a run requires on each host.
func (w *WorkflowRow) Permission() Permission {
	if w.Waves.Check != "" || slices.ContainsFunc(w.Operations, func(op OperationRow) bool { return op.Executes() }) {
		return PermShell
	}

	return PermOperate
}

// Definition encodes everything but the schedule, so that callers can tell an edit of steps or stages from a pause or a
// run. It returns "" if the workflow is nil or has an action, which ScheduleTerms covers.
func (w *WorkflowRow) Definition() string {
	if w == nil || w.Kind == WithAction {
		return ""
	}

	// Any field that is added later counts.
	row := *w
	row.Schedule = Schedule{}
	return string(ToJSON(row))
}

// ScheduleTerms encodes what only those may change who have the permissions of the schedule's owner. It omits whether
// the schedule is disabled. It returns "" if the workflow is nil or has no schedule.
func (w *WorkflowRow) ScheduleTerms() string {
	if !w.HasSchedule() {
		return ""
	}

	terms := []any{w.Schedule.Cron, w.Schedule.At, w.Schedule.Deadline, w.Schedule.Comodit}
	if w.Kind == WithAction {
		terms = append(terms, w.Name, w.Alias, w.Description, w.Action, w.TargetID)
	}

	return string(ToJSON(terms))
}
