// Package workflow presents ComodIT's orchestrations, pipelines and jobs as one kind of object, the workflow.
//
// A workflow's steps are stored as an orchestration, and its stages as a pipeline. Its schedule is a job that has the
// same name and runs that orchestration or pipeline. Every other job is a workflow by itself. See DESIGN.md.
package workflow

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/jobs"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// shownRuns is how many upcoming runs a workflow's document lists.
const shownRuns = 5

// Rows are the rows that store one workflow. At most one of Orchestration and Pipeline is set. Job is nil if the
// workflow has no schedule.
type Rows struct {
	Name          string // the workflow's name, which differs from the row's if another workflow has that name
	Orchestration *model.OrchestrationRow
	Pipeline      *model.PipelineRow
	Job           *model.JobRow
}

// Object returns the row that gives the workflow its ID.
func (w Rows) Object() model.Object {
	switch {
	case w.Orchestration != nil:
		return w.Orchestration.Object
	case w.Pipeline != nil:
		return w.Pipeline.Object
	}

	return w.Job.Object
}

// isOnlyJob reports whether the workflow is a job that ComodIT's client has created, without steps or stages.
func (w Rows) isOnlyJob() bool { return w.Orchestration == nil && w.Pipeline == nil }

// List returns the workflows of an organization, sorted by name.
func List(r state.Reader, orgID string) (all []Rows) {
	var names []string
	for _, row := range lookup.All[model.OrchestrationRow](r, orgID) {
		names = append(names, row.Name)
	}

	for _, row := range lookup.All[model.PipelineRow](r, orgID) {
		names = append(names, row.Name)
	}

	for _, row := range lookup.All[model.JobRow](r, orgID) {
		names = append(names, row.Name)
	}

	for _, name := range model.Union(names) {
		all = append(all, storedAs(r, orgID, name)...)
	}

	return all
}

// storedAs returns the workflows whose rows have a name. ComodIT's client can give an orchestration, a pipeline and an
// unrelated job the same name. The first of them keeps it, and the others get the start of their ID as a suffix.
func storedAs(r state.Reader, orgID, name string) (all []Rows) {
	if row, ok := state.Find[model.OrchestrationRow](r, model.ObjectNamed(orgID, name)); ok {
		all = append(all, Rows{Orchestration: row})
	}

	if row, ok := state.Find[model.PipelineRow](r, model.ObjectNamed(orgID, name)); ok {
		all = append(all, Rows{Pipeline: row})
	}

	if job, ok := state.Find[model.JobRow](r, model.ObjectNamed(orgID, name)); ok {
		if i := slices.IndexFunc(all, func(w Rows) bool { return w.isRunBy(job) }); i >= 0 {
			all[i].Job = job
		} else {
			all = append(all, Rows{Job: job})
		}
	}

	for i := range all {
		all[i].Name = name
		if i > 0 {
			all[i].Name += "-" + strings.ToLower(all[i].Object().ID[:idSuffix])
		}
	}

	return all
}

// idSuffix is how many characters of its ID distinguish a workflow from another one with the same name.
const idSuffix = 6

// isRunBy reports whether a job runs the workflow's orchestration or pipeline.
func (w Rows) isRunBy(job *model.JobRow) bool {
	target, _ := model.ParseJobInput(job.Document.Input) // a job without an input runs neither
	if w.Orchestration != nil {
		return target.Orchestration == w.Orchestration.Name
	}

	return target.Pipeline == w.Pipeline.Name
}

// Find returns the workflow with a name, or a NotFound error.
func Find(r state.Reader, orgID, name string) (Rows, error) {
	withoutSuffix := name[:max(strings.LastIndex(name, "-"), 0)]
	for _, storedName := range []string{name, withoutSuffix} {
		for _, w := range storedAs(r, orgID, storedName) {
			if w.Name == name {
				return w, nil
			}
		}
	}

	return Rows{}, model.Errorf(model.NotFound, "workflow %.80q not found", name)
}

// Doc returns the document of a workflow, without the fields that depend on the caller or on sites.
func Doc(r state.Reader, w Rows) model.Workflow {
	object := w.Object()
	doc := model.Workflow{
		UUID:         object.ID,
		Version:      object.Version,
		Name:         w.Name,
		Organization: lookup.OrganizationName(r, object.OrgID),
	}

	switch {
	case w.Orchestration != nil:
		addSteps(r, &doc, w.Orchestration)
	case w.Pipeline != nil:
		addStages(r, &doc, w.Pipeline)
	default:
		job := w.Job.Document
		doc.Description = job.Description
		input := strings.TrimPrefix(strings.Trim(job.Input, "/"), inputPrefix(doc.Organization))
		doc.ComoditJob = &model.ComoditJob{Action: job.Action, Input: input}
	}

	if w.Job != nil {
		addSchedule(&doc, w.Job)
	}

	doc.Normalize()
	return doc
}

// inputPrefix returns how the inputs of an organization's jobs start.
func inputPrefix(org string) string { return "organizations/" + org + "/" }

func addSteps(r state.Reader, doc *model.Workflow, row *model.OrchestrationRow) {
	doc.Description = row.Description
	doc.Hosts = row.Selector
	doc.Waves = row.Waves
	for _, id := range row.Hostgroups {
		if group, ok := state.Get[model.HostgroupRow](r, id); ok {
			doc.Hostgroups = append(doc.Hostgroups, group.Name)
		}
	}

	for _, op := range operationsOf(r, row) {
		doc.Steps = append(doc.Steps, op.Step())
	}

	for _, handler := range row.Handlers {
		doc.On = append(doc.On, handler.Triggers...)
	}
}

func operationsOf(r state.Reader, row *model.OrchestrationRow) (all []model.Operation) {
	for i, op := range row.Operations {
		all = append(all, op.Document(i, lookup.ApplicationName(r, op.AppID)))
	}

	return all
}

func addStages(r state.Reader, doc *model.Workflow, row *model.PipelineRow) {
	doc.Description = row.Description
	for _, stage := range document.Pipeline(r, row).Stages {
		for _, step := range stage.Steps {
			flat := model.WorkflowStage{
				Name:     stage.Name + "/" + step.Name,
				Workflow: step.Orchestration,
				Hosts:    step.Selector,
				Webhook:  step.Webhook,
			}

			for _, group := range step.Hostgroups {
				flat.Hostgroups = append(flat.Hostgroups, group.Hostgroup.Name)
			}

			doc.Stages = append(doc.Stages, flat)
		}
	}
}

func addSchedule(doc *model.Workflow, job *model.JobRow) {
	doc.Schedule = job.Document.Cron
	doc.At = job.Document.Date
	doc.Deadline = job.Document.Deadline

	// The scheduler disables a job after its single run, but nobody has paused it.
	isEnabled, _ := job.Document.On()
	at, _ := model.ParseTime("at", doc.At) // it was validated
	hasRunOnce := doc.Schedule == "" && doc.At != "" && !job.LastRun.Before(at)
	doc.Paused = !isEnabled && !hasRunOnce
	for _, next := range jobs.Upcoming(job, shownRuns) {
		doc.NextRuns = append(doc.NextRuns, model.FormatTime(next))
	}
}
