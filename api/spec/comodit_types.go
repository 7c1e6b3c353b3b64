package spec

import (
	"encoding/json"

	"github.com/muster-hq/muster/fsm/model"
)

// Orchestration is a sequence of operations that runs on a set of hosts, by default one host at a time (contract
// section 3.7).
type Orchestration struct {
	UUID         string             `json:"uuid,omitempty"`
	Version      int                `json:"version,omitempty"`
	Name         string             `json:"name"`
	Description  string             `json:"description"`
	Organization string             `json:"organization"`
	Operations   []model.Operation  `json:"applicationsOperations"` // what it does on each host
	Hostgroups   []OrderedHostgroup `json:"orderedHostGroup"`       // the host groups that it acts on
	Selector     string             `json:"query,omitempty"`        // selector of its hosts, in place of host groups
	// Waves controls how many hosts run concurrently. By default, hosts run one at a time and the first failure stops the
	// run.
	Waves model.Waves `json:"waves,omitzero"`
	model.SiteMark
}

// OrderedHostgroup is a host group of an orchestration. In requests only the name of the group is needed.
type OrderedHostgroup struct {
	Position  int             `json:"position"` // place in the order of host groups
	Hostgroup model.Hostgroup `json:"hostGroup"`
}

// OrchestrationHandler names the settings that trigger an orchestration (contract section 3.7).
type OrchestrationHandler struct {
	UUID     string   `json:"uuid,omitempty"`
	Version  int      `json:"version,omitempty"`
	Name     string   `json:"name"`
	Triggers []string `json:"triggers"` // keys of the settings that trigger it
}

// OrchestrationContext is a run of an orchestration (contract section 3.7). It is a view of a rollout.
type OrchestrationContext struct {
	UUID                 string `json:"uuid"` // the id of its rollout
	Organization         string `json:"organization"`
	Orchestration        string `json:"orchestration"`        // name of the orchestration when the run started
	OrchestrationVersion int    `json:"orchestrationVersion"` // version of the orchestration that the run uses
	CreatedBy            string `json:"createdBy"`            // who started it
	Created              string `json:"created"`
	model.Progress
	Actions    []string          `json:"actions"`    // what the reader can do now: pause, resume, cancel, restart, skip
	HostQueues []model.HostQueue `json:"hostQueues"` // the hosts that the reader may see, in their order
}

// RestartRequest asks a run that has failed to continue.
type RestartRequest struct {
	SkipError bool `json:"skipError"` // skip the host or step that has failed, instead of trying it again
}

// SettingImpact lists what a change of a setting would affect (contract section 3.2).
type SettingImpact struct {
	model.SettingImpact
	// Orchestrations are the orchestrations that would start.
	Orchestrations []OrchestrationImpact `json:"orchestrationHandlerExecution"`
}

// OrchestrationImpact is an orchestration that a change of a setting would start.
type OrchestrationImpact struct {
	Orchestration ImpactedOrchestration `json:"orchestration"`
	Hosts         []model.ImpactedHost  `json:"hosts"` // hosts on which it would run
}

// ImpactedOrchestration is the part of an orchestration that an impact shows.
type ImpactedOrchestration struct {
	Name       string            `json:"name"`
	Operations []model.Operation `json:"applicationsOperations"` // what it does on each host
}

// Pipeline is a sequence of orchestrations and webhooks that run one after another (contract section 3.7).
type Pipeline struct {
	UUID         string  `json:"uuid,omitempty"`
	Version      int     `json:"version,omitempty"`
	Name         string  `json:"name"`
	Description  string  `json:"description"`
	Organization string  `json:"organization"`
	Stages       []Stage `json:"stages"` // the stages, sorted by order
	model.SiteMark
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

// PipelineContext is a run of a pipeline (contract section 3.7).
type PipelineContext struct {
	UUID         string `json:"uuid"`
	Organization string `json:"organization"`
	Pipeline     string `json:"pipeline"`  // name of the pipeline when the run started
	CreatedBy    string `json:"createdBy"` // who started it
	Created      string `json:"created"`
	model.Progress
	Actions []string       `json:"actions"` // what is possible now: pause, resume, cancel, restart, skip
	Stages  []StageContext `json:"stages"`  // those that have steps
}

// StageContext is a stage in a run of a pipeline.
type StageContext struct {
	Position int    `json:"position"` // place in the order of stages
	Name     string `json:"name"`
	model.Progress
	Steps []StepContext `json:"steps"` // the steps, in the order in which they run
}

// StepContext is a step in a run of a pipeline.
type StepContext struct {
	Position int    `json:"position"` // place in its stage
	Name     string `json:"name"`
	model.Progress
	Webhook       string `json:"webhook,omitempty"`       // name of the webhook
	Orchestration string `json:"orchestration,omitempty"` // name of the orchestration
	// OrchestrationContext is the ID of the orchestration run, which is also the ID of its rollout.
	OrchestrationContext string `json:"orchestrationContext,omitempty"`
}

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
	LastResult model.RolloutState `json:"lastResult,omitempty" readonly:"true"`
	model.SiteMark
	model.OwnerMark

	model.Preserved
}

// UnmarshalJSON decodes a job, preserving unknown fields and empty values.
func (j *Job) UnmarshalJSON(data []byte) (err error) {
	*j, err = model.Decode[Job](data)
	return err
}

// MarshalJSON writes the document as it was given, with the fields that every job has.
func (j Job) MarshalJSON() ([]byte, error) {
	return model.MarshalPreserved(&j, map[string]any{"description": "", "cron": "", "date": "", "input": ""})
}

// JobResult is the response to running a job. It has the rollout only for a job with a selector that was run with wait.
type JobResult struct {
	Done    bool   `json:"done"`              // always true: the job was run
	Rollout string `json:"rollout,omitempty"` // id of its rollout
	// Result is the state in which the rollout ended, stopped or paused. It is skipped if no host matched.
	Result model.RolloutState `json:"result,omitempty"`
}
