package model

import (
	"cmp"
	"slices"
	"time"
)

// Pipeline is a sequence of orchestrations and webhooks that run one after another (contract section 3.7).
type Pipeline struct {
	UUID         string  `json:"uuid,omitempty"`
	Version      int     `json:"version,omitempty"`
	Name         string  `json:"name"`
	Description  string  `json:"description"`
	Organization string  `json:"organization"`
	Stages       []Stage `json:"stages"` // the stages, sorted by order
	SiteMark
}

// Stage is a part of a pipeline.
type Stage struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	// Order determines when the stage runs, lowest first. Stages with the same order run as listed.
	Order    int    `json:"order"`
	Pipeline string `json:"pipeline,omitempty" readonly:"true"` // the pipeline's name, if the stage is returned alone
	Steps    []Step `json:"steps"`                              // the steps, sorted by order
}

// Step runs an orchestration or calls a webhook.
type Step struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	// Order determines when the step runs, lowest first. Steps with the same order run as listed.
	Order int `json:"order"`
	// Stage is the name of the step's stage. It is set only when the step is returned on its own.
	Stage string `json:"stage,omitempty" readonly:"true"`
	// Webhook is the name of the webhook to call. The step fails unless the response has a 2xx status.
	Webhook       string             `json:"webhook,omitempty"`
	Orchestration string             `json:"orchestration,omitempty"`     // name of the orchestration to run
	Hostgroups    []OrderedHostgroup `json:"orderedHostGroups,omitempty"` // overrides the orchestration's hosts
	// Selector is a selector that overrides the orchestration's hosts. Not in the contract.
	Selector string `json:"query,omitempty"`
}

// MaxStages limits the stages of a pipeline, and their steps in all. A run creates a rollout for each step at
// once.
const MaxStages = 50

// Validate checks the pipeline's size and names, and that each step either runs an orchestration or calls a webhook. It
// returns an Invalid error with one message per problem. It doesn't check that the referenced objects exist.
func (p *Pipeline) Validate() error {
	var c checker
	c.check(CheckName("pipeline", p.Name))
	steps := 0
	for _, stage := range p.Stages {
		steps += len(stage.Steps)
	}

	if max(steps, len(p.Stages)) > MaxStages {
		c.fail("a pipeline has at most %d stages, and %[1]d steps in all: divide it", MaxStages)
		return c.err()
	}

	for _, stage := range p.Stages {
		c.check(CheckName("stage", stage.Name))
		c.unique("stage name", stage.Name)
		for _, step := range stage.Steps {
			c.check(CheckName("step", step.Name))
			c.unique("step name", stage.Name+"/"+step.Name)
			switch {
			case (step.Webhook == "") == (step.Orchestration == ""):
				c.fail("step %.80q: specify either orchestration or webhook", step.Name)
			case step.Webhook != "" && (len(step.Hostgroups) > 0 || step.Selector != ""):
				c.fail("step %.80q: a webhook has no hosts: omit orderedHostGroups and query", step.Name)
			case step.Selector != "" && len(step.Hostgroups) > 0:
				c.fail("step %.80q: specify the hosts in query or in orderedHostGroups, not in both", step.Name)
			}

			c.check(validateHosts("query", step.Selector, nil))
			c.orderedGroups(step.Hostgroups)
		}
	}

	return c.err()
}

// PipelineRow is the row of a pipeline, with its stages. It refers to other objects by id.
type PipelineRow struct {
	Object
	Description string     `json:"description,omitempty"`
	Stages      []StageRow `json:"stages,omitempty"`
	Editors     []string   `json:"editors,omitempty"` // IDs of the users behind its last edit
}

// StageRow is a stage in the row of its pipeline.
type StageRow struct {
	Name        string    `json:"name"`
	Description string    `json:"description,omitempty"`
	Order       int       `json:"order,omitempty"`
	Steps       []StepRow `json:"steps,omitempty"`
}

// StepRow is a step in the row of its pipeline.
type StepRow struct {
	Name        string   `json:"name"`
	Description string   `json:"description,omitempty"`
	Order       int      `json:"order,omitempty"`
	WebhookID   string   `json:"webhookId,omitempty"`
	WorkflowID  string   `json:"orchestrationId,omitempty"`
	Hostgroups  []string `json:"hostgroups,omitempty"` // ids, in the order of their positions
	Selector    string   `json:"query,omitempty"`
}

// Sort puts the stages, and the steps of each, in the order in which they run.
func (p *PipelineRow) Sort() {
	slices.SortStableFunc(p.Stages, func(a, b StageRow) int { return cmp.Compare(a.Order, b.Order) })
	for _, stage := range p.Stages {
		slices.SortStableFunc(stage.Steps, func(a, b StepRow) int { return cmp.Compare(a.Order, b.Order) })
	}
}

// Table names the table of pipelines.
func (*PipelineRow) Table() string { return "pipeline" }

// Ranges extends Object.Ranges with one range for each orchestration, webhook and host group that the pipeline refers
// to.
func (p *PipelineRow) Ranges() []string {
	var named []string
	for _, stage := range p.Stages {
		for _, step := range stage.Steps {
			for _, id := range append([]string{cmp.Or(step.WebhookID, step.WorkflowID)}, step.Hostgroups...) {
				named = append(named, Naming(id))
			}
		}
	}

	slices.Sort(named)
	return append(p.Object.Ranges(), slices.Compact(named)...)
}

// StagedRunRow is a run of a pipeline. Later edits of the pipeline do not change it.
type StagedRunRow struct {
	ID         string    `json:"id"`
	OrgID      string    `json:"orgId"`
	WorkflowID string    `json:"workflowId"`
	Name       string    `json:"name"` // name of the pipeline
	Author     Actor     `json:"author"`
	Actor      string    `json:"actor"`
	Created    time.Time `json:"created"`
	Epoch      uint64    `json:"epoch,omitempty"` // epoch in which a user last started or controlled it
	Steps      []RunStep `json:"steps"`
	Scheduled  bool      `json:"scheduled,omitempty"` // a job has started it

	At      int          `json:"at,omitempty"` // index of the step whose turn it is
	Paused  bool         `json:"paused,omitempty"`
	Outcome RolloutState `json:"outcome,omitempty"` // succeeded or canceled; "" while it is open, also after a failure
	Ended   time.Time    `json:"ended,omitzero"`
}

// RunStep is a step in a run of a pipeline. While an orchestration is running, its rollout has the state.
type RunStep struct {
	Stage     string       `json:"stage"`
	Name      string       `json:"name"`
	Workflow  string       `json:"workflow,omitempty"` // name of the orchestration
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

// Table names the table of runs of pipelines.
func (*StagedRunRow) Table() string { return "stagedrun" }

// Key returns a key in the format of RolloutKey.
func (p *StagedRunRow) Key() string { return RolloutKey(p.OrgID, p.ID) }

// Ranges returns the runs of the organization and of the pipeline, and the open ones under the names for active
// rollouts.
func (p *StagedRunRow) Ranges() []string {
	if p.Outcome == "" {
		return []string{ObjectsOf(p.OrgID), RunsOf(p.WorkflowID), ActiveRollouts, ActiveRolloutsOf(p.OrgID)}
	}

	return []string{ObjectsOf(p.OrgID), RunsOf(p.WorkflowID)}
}

// Parent returns the organization.
func (p *StagedRunRow) Parent() (table, key string) { return "organization", p.OrgID }

// PipelineContext is a run of a pipeline (contract section 3.7).
type PipelineContext struct {
	UUID         string `json:"uuid"`
	Organization string `json:"organization"`
	Pipeline     string `json:"pipeline"`  // name of the pipeline when the run started
	CreatedBy    string `json:"createdBy"` // who started it
	Created      string `json:"created"`
	Progress
	Actions []string       `json:"actions"` // what is possible now: pause, resume, cancel, restart, skip
	Stages  []StageContext `json:"stages"`  // those that have steps
}

// StageContext is a stage in a run of a pipeline.
type StageContext struct {
	Position int    `json:"position"` // place in the order of stages
	Name     string `json:"name"`
	Progress
	Steps []StepContext `json:"steps"` // the steps, in the order in which they run
}

// StepContext is a step in a run of a pipeline.
type StepContext struct {
	Position int    `json:"position"` // place in its stage
	Name     string `json:"name"`
	Progress
	Webhook       string `json:"webhook,omitempty"`       // name of the webhook
	Orchestration string `json:"orchestration,omitempty"` // name of the orchestration
	// OrchestrationContext is the ID of the orchestration run, which is also the ID of its rollout.
	OrchestrationContext string `json:"orchestrationContext,omitempty"`
}
