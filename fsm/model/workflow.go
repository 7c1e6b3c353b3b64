package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Workflow is a named sequence of steps that hosts perform, or of stages that run other workflows. It runs on request,
// on a schedule, or when a setting changes.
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

	Stages []WorkflowStage `json:"stages,omitempty"` // workflows and webhooks to run in order, instead of steps
	Action *WorkflowAction `json:"action,omitempty"` // a single action, instead of steps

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
	Name       string   `json:"name,omitempty"`       // optional name; consecutive stages can be named GROUP/NAME
	Workflow   string   `json:"workflow,omitempty"`   // name of the workflow to run
	Hosts      string   `json:"hosts,omitempty"`      // selector that replaces that workflow's hosts
	Hostgroups []string `json:"hostGroups,omitempty"` // ComodIT host groups that replace that workflow's hosts
	Webhook    string   `json:"webhook,omitempty"`    // name of the webhook to call, which must respond with 2xx
}

// WorkflowAction acts on one host, or runs another workflow. Unlike steps, only the owner of the schedule decides it.
type WorkflowAction struct {
	// Do is provision, start, pause, resume, stop, off, destroy, delete, reapply or handler.
	Do       string `json:"do,omitempty"`
	Host     string `json:"host,omitempty"`     // ENVIRONMENT/HOST
	App      string `json:"app,omitempty"`      // application of the handler
	Handler  string `json:"handler,omitempty"`  // name of the handler
	Workflow string `json:"workflow,omitempty"` // name of the workflow to run, instead of the other fields
}

// validate returns an Invalid error for the first problem with the action, which may be nil.
func (a *WorkflowAction) validate() error {
	if a == nil || (a.Workflow != "" && *a == WorkflowAction{Workflow: a.Workflow}) {
		return nil
	}

	names := strings.Split(a.Host, "/")
	switch {
	case a.Do == "" || a.Workflow != "":
		return InvalidAt("action", "action: specify either do and host, or only workflow")
	case a.Host != "" && (len(names) != 2 || slices.Contains(names, "")):
		return InvalidAt("action.host", "action: host is %.80q: write it as ENVIRONMENT/HOST", a.Host)
	case (a.App == "") != (a.Handler == "") || strings.Contains(a.App+a.Handler, "/"):
		return InvalidAt("action", "action: specify the names of both app and handler, or neither")
	}

	return InField("action.do", CheckName("action", a.Do))
}

// MaxStages limits the stages of a workflow, because a run creates the rollouts of all stages when it starts.
const MaxStages = 50

// maxTriggers is how many settings a workflow can name in On.
const maxTriggers = 100

// WorkflowType describes workflows.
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

// StageName returns the two parts of the name of the stage with an index. They are equal if the name has no slash.
func (w *Workflow) StageName(i int) (group, name string) {
	group, name, _ = strings.Cut(cmp.Or(w.Stages[i].Name, defaultStageNames(w.Stages)[i]), "/")
	return group, cmp.Or(name, group)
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
	c.checkAt("name", CheckName("workflow", w.Name))
	switch {
	case len(w.Stages) > 0 && w.UsesSteps():
		c.fail("a workflow with stages can't have steps, hosts, waves or on: put those in the workflows that it runs")
	case w.Action != nil && (w.UsesSteps() || len(w.Stages) > 0):
		c.fail("a workflow with an action can't have steps, stages, hosts, waves or on: create another workflow for those")
	case len(w.Steps) > maxOperations || len(w.Stages) > MaxStages:
		c.fail("a workflow has at most %d steps or %d stages: split it", maxOperations, MaxStages)
	case len(w.On) > maxTriggers || slices.Contains(w.On, ""):
		c.failAt("on", "on: specify the keys of up to %d settings", maxTriggers)
	case w.Waves.Canary != "":
		c.failAt("waves.canary",
			"waves: a workflow has no canary: its first host goes alone by default, or pass --canary when you run it")
	}

	if err := c.err(); err != nil {
		return err
	}

	c.check(validateHosts("hosts", w.Hosts, w.Hostgroups))
	c.check(w.Waves.Validate())
	for i, step := range w.Steps {
		if err := step.validate(); err != nil {
			c.failAt(joinPath(ItemPath("steps", i), FieldAtFault(err)), "steps[%d]: %s", i, err)
		}
	}

	c.stages(w)
	c.check(w.Action.validate())
	c.check(ValidateSchedule("schedule", w.Schedule, "at", w.At, w.Deadline))
	return c.err()
}

// stages checks the stages of a workflow, and that the stages of each group are consecutive.
func (c *checker) stages(w *Workflow) {
	var lastGroup string
	for i, stage := range w.Stages {
		item := ItemPath("stages", i)
		group, name := w.StageName(i)
		switch {
		case (stage.Workflow == "") == (stage.Webhook == ""):
			c.failField(item, "specify either workflow or webhook")
		case stage.Webhook != "" && (stage.Hosts != "" || len(stage.Hostgroups) > 0):
			c.failField(item, "a webhook has no hosts: remove them")
		default:
			c.check(validateHosts(item+".hosts", stage.Hosts, stage.Hostgroups))
			c.checkAt(item+".name", CheckName("stage", name))
			c.unique(item+".name", "stage name", group+"/"+name)
		}

		if group != lastGroup {
			c.checkAt(item+".name", CheckName("stage", group))
			c.unique(item+".name", "stage name", group)
			lastGroup = group
		}
	}
}

// validateHosts checks how a workflow or a stage chooses its hosts. field names the selector in errors.
func validateHosts(field, selector string, groups []string) error {
	switch {
	case selector != "" && len(groups) > 0:
		return InvalidAt(field, "%s: specify either a selector or host groups", field)
	case len(groups) > maxHostgroups || len(Union(groups)) < len(groups):
		return InvalidAt(field, "%s: specify at most %d host groups, and none of them twice", field, maxHostgroups)
	case (selector != "" && strings.TrimSpace(selector) == "") || len(selector) > maxRunQuery:
		return InvalidAt(field, `%s: specify a selector of at most %d bytes; "*" selects all hosts`, field, maxRunQuery)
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
