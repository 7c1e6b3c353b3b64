package model

import "time"

// StagedRunRow is a staged run: a run of a workflow with stages. Later edits of the workflow do not change it.
type StagedRunRow struct {
	ID         string    `json:"id"`
	OrgID      string    `json:"orgId"`
	WorkflowID string    `json:"workflowId"`
	Name       string    `json:"name"` // name of the workflow
	Author     Actor     `json:"author"`
	Actor      string    `json:"actor"`
	Created    time.Time `json:"created"`
	Epoch      uint64    `json:"epoch,omitempty"` // epoch in which a user last started or controlled it
	Steps      []RunStep `json:"steps"`
	Scheduled  bool      `json:"scheduled,omitempty"` // a schedule has started it

	At      int          `json:"at,omitempty"` // index of the step whose turn it is
	Paused  bool         `json:"paused,omitempty"`
	Outcome RolloutState `json:"outcome,omitempty"` // succeeded or canceled; "" while it is open, also after a failure
	Ended   time.Time    `json:"ended,omitzero"`
}

// RunStep is a stage in a staged run. While its workflow is running, its rollout has the state.
type RunStep struct {
	Stage     string       `json:"stage"`
	Name      string       `json:"name"`
	Workflow  string       `json:"workflow,omitempty"` // name of the workflow
	Rollout   string       `json:"rollout,omitempty"`  // ID of its rollout
	Webhook   string       `json:"webhook,omitempty"`  // name of the webhook
	WebhookID string       `json:"webhookId,omitempty"`
	Call      string       `json:"call,omitempty"` // id of the last call of the webhook
	State     RolloutState `json:"state"`
	Started   time.Time    `json:"started,omitzero"`
	Ended     time.Time    `json:"ended,omitzero"`
	Error     string       `json:"error,omitempty"`
}

// Title returns the name of the step as a stage of a workflow.
func (s RunStep) Title() string {
	if s.Stage == s.Name {
		return s.Name
	}

	return s.Stage + "/" + s.Name
}

// Table names the table of staged runs.
func (*StagedRunRow) Table() string { return "stagedrun" }

// Key returns a key in the format of RolloutKey.
func (p *StagedRunRow) Key() string { return RolloutKey(p.OrgID, p.ID) }

// Ranges returns the runs of the organization and of the workflow, and the open ones under the names for active
// rollouts.
func (p *StagedRunRow) Ranges() []string {
	if p.Outcome == "" {
		return []string{ObjectsOf(p.OrgID), RunsOf(p.WorkflowID), ActiveRollouts, ActiveRolloutsOf(p.OrgID)}
	}

	return []string{ObjectsOf(p.OrgID), RunsOf(p.WorkflowID)}
}

// Parent returns the organization.
func (p *StagedRunRow) Parent() (table, key string) { return "organization", p.OrgID }
