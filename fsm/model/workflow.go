package model

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Workflow is a named sequence of steps that hosts perform, or of stages that run other workflows. It runs on request,
// on a schedule, or when a setting changes.
//
// It has no table of its own. Package workflow stores it as ComodIT's orchestrations, pipelines and jobs.
type Workflow struct {
	UUID         string `json:"uuid,omitempty"`
	Version      int    `json:"version,omitempty"`
	Name         string `json:"name"`
	Description  string `json:"description,omitempty"`
	Organization string `json:"organization,omitempty"`

	Hosts      string         `json:"hosts,omitempty"`      // selector of the hosts that perform the steps
	Hostgroups []string       `json:"hostGroups,omitempty"` // ComodIT host groups to use instead of a selector, in order
	Steps      []WorkflowStep `json:"steps,omitempty"`      // what each host does, in order
	// Waves controls how many hosts work concurrently. By default, hosts go one at a time and the first failure stops the
	// run.
	Waves Waves    `json:"waves,omitzero"`
	On    []string `json:"on,omitempty"` // keys of the settings whose change starts the workflow

	Stages     []WorkflowStage `json:"stages,omitempty"`     // workflows and webhooks to run in order, instead of steps
	ComoditJob *ComoditJob     `json:"comoditJob,omitempty"` // what a job of ComodIT's client does, instead of steps

	// Schedule says when the workflow runs, such as "sat 03:00 Europe/Brussels", "second tue 22:00" or "0 3 * * sat".
	Schedule string `json:"schedule,omitempty"`
	// At is the time of a single run, such as 2030-01-31T22:00:00Z. With a schedule, it is when the schedule starts.
	At string `json:"at,omitempty"`
	// Deadline is how late a scheduled run may start before it counts as missed. The default is 1h.
	Deadline string `json:"deadline,omitempty"`
	Paused   bool   `json:"paused,omitempty"` // the schedule starts no runs

	NextRuns []string     `json:"nextRuns,omitempty" readonly:"true"` // the next times at which it runs
	LastRun  *WorkflowRun `json:"lastRun,omitempty" readonly:"true"`  // its latest run, without hosts and stages
	SiteMark
	OwnerMark
}

// WorkflowStage runs a workflow that has steps, or calls a webhook.
type WorkflowStage struct {
	Name       string   `json:"name,omitempty"`       // optional name; STAGE/STEP in a pipeline of ComodIT's client
	Workflow   string   `json:"workflow,omitempty"`   // name of the workflow to run
	Hosts      string   `json:"hosts,omitempty"`      // selector that replaces that workflow's hosts
	Hostgroups []string `json:"hostGroups,omitempty"` // ComodIT host groups that replace that workflow's hosts
	Webhook    string   `json:"webhook,omitempty"`    // name of the webhook to call, which must respond with 2xx
}

// ComoditJob is what a job does that ComodIT's client has created.
type ComoditJob struct {
	Action string `json:"action"`          // such as STOP_HOST
	Input  string `json:"input,omitempty"` // path of its target below the organization: environments/ENV/hosts/HOST
}

// maxTriggers is how many settings a workflow can name in On.
const maxTriggers = 100

// WorkflowType describes workflows. It is not among Types, because workflows have no table.
func WorkflowType() Type {
	return Type{
		Name:      "workflow",
		Title:     "workflow",
		Owner:     "organization",
		Path:      "workflows",
		Route:     "workflows",
		Param:     "workflow",
		NameField: "name",
		New:       func() any { return &Workflow{} },
		Computed:  []string{"nextRuns", "lastRun", "owner", "ownerProblem"},
	}
}

// SiteTypes is like Types, but has the workflow type in place of the types that store workflows.
func SiteTypes() []Type {
	types := slices.DeleteFunc(Types(), func(t Type) bool {
		return slices.Contains([]string{"orchestration", "orchestrationhandler", "pipeline", "job"}, t.Name)
	})

	return append(types, WorkflowType())
}

// Normalize rewrites the fields that have several spellings to the one that the server returns.
func (w *Workflow) Normalize() {
	w.Schedule = strings.Join(strings.Fields(w.Schedule), " ")
	w.On = Union(w.On)
	for _, step := range w.Steps {
		if step.Service != nil {
			step.Service.Action = strings.ToLower(step.Service.Action)
		}
	}

	for i, defaultName := range defaultStageNames(w.Stages) {
		name := w.Stages[i].Name
		if stage, step, _ := strings.Cut(name, "/"); stage == step {
			name = stage
		}

		if name == defaultName {
			name = ""
		}

		w.Stages[i].Name = name
	}
}

// defaultStageNames names each stage after what it runs, with a number from the second use on.
func defaultStageNames(stages []WorkflowStage) (names []string) {
	uses := map[string]int{}
	for _, stage := range stages {
		name := cmp.Or(stage.Workflow, stage.Webhook)
		uses[name]++
		if uses[name] > 1 {
			name = fmt.Sprint(name, " ", uses[name])
		}

		names = append(names, name)
	}

	return names
}

// PipelineStages converts the stages to the form of a pipeline. Consecutive stages whose names have the same part
// before a slash become the steps of one pipeline stage.
func (w *Workflow) PipelineStages() (stages []Stage) {
	for i, defaultName := range defaultStageNames(w.Stages) {
		stage := w.Stages[i]
		stageName, stepName, _ := strings.Cut(cmp.Or(stage.Name, defaultName), "/")
		if len(stages) == 0 || stages[len(stages)-1].Name != stageName {
			stages = append(stages, Stage{Name: stageName, Order: len(stages)})
		}

		last := &stages[len(stages)-1]
		last.Steps = append(last.Steps, Step{
			Name:          cmp.Or(stepName, stageName),
			Order:         len(last.Steps),
			Webhook:       stage.Webhook,
			Orchestration: stage.Workflow,
			Selector:      stage.Hosts,
			Hostgroups:    OrderedHostgroups(stage.Hostgroups),
		})
	}

	return stages
}

// OrderedHostgroups converts the names of host groups to the form that orchestrations and pipelines use.
func OrderedHostgroups(names []string) []OrderedHostgroup {
	groups := []OrderedHostgroup{}
	for i, name := range names {
		groups = append(groups, OrderedHostgroup{Position: i, Hostgroup: Hostgroup{Name: name}})
	}

	return groups
}

// HasSchedule reports whether the workflow has a schedule or a time for a single run.
func (w *Workflow) HasSchedule() bool { return w.Schedule != "" || w.At != "" }

// UsesSteps reports whether any of the fields are set that only a workflow with steps has.
func (w *Workflow) UsesSteps() bool {
	return w.Hosts != "" || len(w.Hostgroups)+len(w.Steps)+len(w.On) > 0 || w.Waves != (Waves{})
}

// Validate returns an Invalid error with one message per problem. It doesn't check that the objects which the workflow
// names exist.
func (w *Workflow) Validate() error {
	var c checker
	c.check(CheckName("workflow", w.Name))
	switch {
	case len(w.Stages) > 0 && w.UsesSteps():
		c.fail("a workflow with stages can't have steps, hosts, waves or on: put those in the workflows that it runs")
	case w.ComoditJob != nil && (w.UsesSteps() || len(w.Stages) > 0):
		c.fail("a workflow with comoditJob can't have steps, stages, hosts, waves or on: create another workflow for those")
	case len(w.Steps) > maxOperations || len(w.Stages) > MaxStages:
		c.fail("a workflow has at most %d steps or %d stages: split it", maxOperations, MaxStages)
	case len(w.On) > maxTriggers || slices.Contains(w.On, ""):
		c.fail("on: specify the keys of up to %d settings", maxTriggers)
	case w.Waves.Canary != "":
		c.fail("waves: a workflow has no canary: its first host goes alone by default, or pass --canary when you run it")
	}

	if err := c.err(); err != nil {
		return err
	}

	c.check(validateHosts("hosts", w.Hosts, w.Hostgroups))
	c.check(w.Waves.Validate())
	for i, step := range w.Steps {
		if err := step.validate(); err != nil {
			c.fail("steps[%d]: %s", i, err)
		}
	}

	for i, stage := range w.Stages {
		switch {
		case (stage.Workflow == "") == (stage.Webhook == ""):
			c.fail("stages[%d]: specify either workflow or webhook", i)
		case stage.Webhook != "" && (stage.Hosts != "" || len(stage.Hostgroups) > 0):
			c.fail("stages[%d]: a webhook has no hosts: remove them", i)
		default:
			c.check(validateHosts(fmt.Sprintf("stages[%d].hosts", i), stage.Hosts, stage.Hostgroups))
		}
	}

	c.check(ValidateSchedule(w.Schedule, "at", w.At, w.Deadline))
	return c.err()
}

// validateHosts checks how a workflow or a stage chooses its hosts. field names the selector in errors.
func validateHosts(field, selector string, groups []string) error {
	switch {
	case selector != "" && len(groups) > 0:
		return Errorf(Invalid, "%s: specify either a selector or host groups", field)
	case (selector != "" && strings.TrimSpace(selector) == "") || len(selector) > maxRunQuery:
		return Errorf(Invalid, `%s: specify a selector of at most %d bytes; "*" selects all hosts`, field, maxRunQuery)
	}

	return nil
}

// WorkflowRun is one run of a workflow.
type WorkflowRun struct {
	// ID works with the routes that show and control rollouts. It is missing if a scheduled run has not started.
	ID       string        `json:"id,omitempty"`
	Workflow string        `json:"workflow"` // name of the workflow when the run started
	Actor    string        `json:"actor"`
	Created  string        `json:"created"`
	Ended    string        `json:"ended,omitempty"`
	State    RolloutState  `json:"state"`
	Reason   string        `json:"reason,omitempty"` // why it is in this state
	Counts   RolloutCounts `json:"counts"`           // of its hosts, in all stages
	// Actions are the actions that the caller can take now: pause, resume, cancel, retry or skip.
	Actions []string `json:"actions,omitempty"`

	Hosts  []HostQueue        `json:"hosts,omitempty"`  // the steps of each host; missing in a list of runs
	Stages []WorkflowStageRun `json:"stages,omitempty"` // missing in a list of runs
}

// WorkflowStageRun is a stage in a run of a workflow.
type WorkflowStageRun struct {
	Name     string `json:"name"`
	Workflow string `json:"workflow,omitempty"` // name of the workflow that it runs
	Webhook  string `json:"webhook,omitempty"`  // name of the webhook that it calls
	Rollout  string `json:"rollout,omitempty"`  // ID of its rollout
	Progress
	Hosts []HostQueue `json:"hosts,omitempty"` // the steps of each host, once the stage has started
}

// ShownKind translates a table, or a kind of event such as "job.created", to the words that users know. They see
// ComodIT's orchestrations and pipelines as workflows, and its jobs as the schedules of workflows.
func ShownKind(kind string) string {
	table, _, _ := strings.Cut(kind, ".")
	switch table {
	case "orchestration", "pipeline":
		return "workflow" + kind[len(table):]
	case "job":
		return "schedule" + kind[len(table):]
	}

	return kind
}

// ShownPath returns the path of the workflow to which a row belongs, or else rowPath. kind is as for ShownKind.
func ShownPath(kind, rowPath string) string {
	if ShownKind(kind) == kind || rowPath == "" {
		return rowPath
	}

	return path.Join(path.Dir(path.Dir(rowPath)), WorkflowType().Path, path.Base(rowPath))
}
