package workflow

import (
	"bytes"
	"slices"

	"github.com/muster-hq/muster/core/change/jobs"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// triggerHandler is the name of the orchestration handler that receives the keys which a user adds to Workflow.On.
const triggerHandler = "on"

// Editor creates and updates workflows for one caller. It writes only the rows whose part of the workflow changes, so
// the permissions that depend on written rows apply as they do on ComodIT's routes.
type Editor struct {
	Actor model.Actor
	Jobs  jobs.World

	// An update by an administrator or by a site takes over a schedule that has stopped because of its owner.
	IsAdmin, IsSite bool
}

// Create creates a workflow. It can return an Invalid or Forbidden error, or a Conflict error if the name is taken.
func (e Editor) Create(tx *state.Tx, orgID string, doc model.Workflow) (w Rows, err error) {
	doc.Normalize()
	if err := checkDocument(tx, orgID, doc, ""); err != nil {
		return w, err
	}

	switch {
	case doc.ComoditJob != nil:
	case len(doc.Stages) > 0:
		pipeline := model.Pipeline{Name: doc.Name, Description: doc.Description, Stages: doc.PipelineStages()}
		w.Pipeline, err = orchestrate.CreatePipeline(tx, orgID, pipeline)
	default:
		w.Orchestration, err = orchestrate.CreateOrchestration(tx, orgID, orchestrationOf(doc, nil))
		if err != nil {
			return w, err
		}

		err = setTriggers(tx, w.Orchestration, doc.On)
	}

	if err != nil {
		return w, err
	}

	if err := e.createJob(tx, orgID, w, doc); err != nil {
		return w, err
	}

	return Find(tx, orgID, doc.Name)
}

// checkDocument validates a workflow, and checks that it can have its name. oldName is "" for a new workflow.
func checkDocument(r state.Reader, orgID string, doc model.Workflow, oldName string) error {
	if err := doc.Validate(); err != nil {
		return err
	}

	if _, err := Find(r, orgID, doc.Name); err == nil && doc.Name != oldName {
		return model.NameTaken("workflow", doc.Name)
	}

	for i, stage := range doc.Stages {
		if stage.Workflow == "" {
			continue
		}

		if target, err := Find(r, orgID, stage.Workflow); err != nil || target.Orchestration == nil {
			return model.Errorf(model.Invalid, "stages[%d]: there is no workflow %.80q with steps: create it first",
				i, stage.Workflow)
		}
	}

	return nil
}

// Update applies a JSON patch to a workflow. It keeps everything in the rows that a workflow's document doesn't show.
// It returns the same errors as Create.
func (e Editor) Update(tx *state.Tx, w Rows, patch []byte) (Rows, error) {
	orgID := w.Object().OrgID
	old := Doc(tx, w)
	doc, err := model.Merge(old, patch)
	if err != nil {
		return w, err
	}

	doc.Normalize()
	if err := checkKind(w, doc); err != nil {
		return w, err
	}

	if err := checkDocument(tx, orgID, doc, old.Name); err != nil {
		return w, err
	}

	// A suffix that only distinguishes the workflow from another one must not end up in its rows.
	if doc.Name == old.Name {
		doc.Name = w.Object().Name
	}

	old.Name = w.Object().Name
	switch {
	case w.Orchestration != nil:
		err = updateOrchestration(tx, w.Orchestration, old, doc)
	case w.Pipeline != nil:
		err = updatePipeline(tx, w.Pipeline, old, doc)
	}

	if err != nil {
		return w, err
	}

	if err := e.updateJob(tx, w, old, doc); err != nil {
		return w, err
	}

	// A job that now runs the orchestration or pipeline with its name has become the schedule of that workflow.
	id := w.Object().ID
	isUpdated := func(rows Rows) bool { return rows.Object().ID == id || (rows.Job != nil && rows.Job.ID == id) }
	all := storedAs(tx, orgID, doc.Name)
	return all[slices.IndexFunc(all, isUpdated)], nil
}

// checkKind returns an Invalid error if an update would turn a workflow into another kind of row, which would lose its
// history and its place in other workflows.
func checkKind(w Rows, doc model.Workflow) error {
	isSameKind := (doc.ComoditJob != nil) == w.isOnlyJob() &&
		(len(doc.Stages) == 0 || w.Pipeline != nil) && (!doc.UsesSteps() || w.Orchestration != nil)
	if isSameKind {
		return nil
	}

	kind := "a comoditJob"
	switch {
	case w.Orchestration != nil:
		kind = "steps"
	case w.Pipeline != nil:
		kind = "stages"
	}

	return model.Errorf(model.Invalid, "workflow %q has %s, and can't be changed to another kind: "+
		"create a workflow with another name, or delete this one first", w.Name, kind)
}

func isSame(a, b any) bool { return bytes.Equal(model.ToJSON(a), model.ToJSON(b)) }

// orchestrationOf returns the orchestration for a workflow with steps. A step that stands for one of the existing
// operations keeps that operation as it is.
func orchestrationOf(doc model.Workflow, existing []model.Operation) model.Orchestration {
	out := model.Orchestration{
		Name:        doc.Name,
		Description: doc.Description,
		Hostgroups:  model.OrderedHostgroups(doc.Hostgroups),
		Selector:    doc.Hosts,
		Waves:       doc.Waves,
	}

	for position, step := range doc.Steps {
		op := step.Operation()
		if i := slices.IndexFunc(existing, func(op model.Operation) bool { return isSame(op.Step(), step) }); i >= 0 {
			op = existing[i]
		}

		op.Position = position
		out.Operations = append(out.Operations, op)
	}

	return out
}

func updateOrchestration(tx *state.Tx, row *model.OrchestrationRow, old, doc model.Workflow) (err error) {
	existing := operationsOf(tx, row)
	if updated := orchestrationOf(doc, existing); !isSame(orchestrationOf(old, existing), updated) {
		if row, err = orchestrate.ReplaceOrchestration(tx, row.OrgID, row.ID, updated); err != nil {
			return err
		}
	}

	return setTriggers(tx, row, doc.On)
}

// setTriggers makes the handlers of an orchestration name exactly the specified keys. A key stays in its handler.
func setTriggers(tx *state.Tx, row *model.OrchestrationRow, keys []string) error {
	added := slices.DeleteFunc(slices.Clone(keys), row.TriggeredBy)
	isRemoved := func(key string) bool { return !slices.Contains(keys, key) }
	for _, handler := range row.Handlers {
		kept := slices.DeleteFunc(slices.Clone(handler.Triggers), isRemoved)
		if handler.Name == triggerHandler {
			kept = append(kept, added...)
			added = nil
		}

		if slices.Equal(kept, handler.Triggers) {
			continue
		}

		patch := model.ToJSON(map[string]any{"triggers": kept})
		if _, err := orchestrate.PutOrchestrationHandler(tx, row.OrgID, row.ID, handler.Name, patch); err != nil {
			return err
		}
	}

	if len(added) == 0 {
		return nil
	}

	handler := model.ToJSON(model.OrchestrationHandler{Name: triggerHandler, Triggers: added})
	_, err := orchestrate.PutOrchestrationHandler(tx, row.OrgID, row.ID, "", handler)
	return err
}

func updatePipeline(tx *state.Tx, row *model.PipelineRow, old, doc model.Workflow) error {
	hasSameStages := isSame(old.PipelineStages(), doc.PipelineStages())
	if hasSameStages && old.Name == doc.Name && old.Description == doc.Description {
		return nil
	}

	_, err := orchestrate.EditPipeline(tx, row.OrgID, row.ID, func(pipeline *model.Pipeline) error {
		pipeline.Name = doc.Name
		pipeline.Description = doc.Description
		if !hasSameStages {
			pipeline.Stages = withHiddenParts(doc.PipelineStages(), pipeline.Stages)
		}

		return nil
	})

	return err
}

// withHiddenParts adds to a pipeline's new stages what a workflow doesn't show of the old ones: descriptions, and
// stages without steps.
func withHiddenParts(stages, old []model.Stage) []model.Stage {
	for position, oldStage := range old {
		i := slices.IndexFunc(stages, func(stage model.Stage) bool { return stage.Name == oldStage.Name })
		if i < 0 {
			if len(oldStage.Steps) == 0 {
				stages = slices.Insert(stages, min(position, len(stages)), oldStage)
			}

			continue
		}

		stages[i].Description = oldStage.Description
		for _, oldStep := range oldStage.Steps {
			if j := slices.IndexFunc(stages[i].Steps, func(step model.Step) bool { return step.Name == oldStep.Name }); j >= 0 {
				stages[i].Steps[j].Description = oldStep.Description
			}
		}
	}

	for i := range stages {
		stages[i].Order = i
	}

	return stages
}

// jobOf returns the job for a workflow's schedule. w has the workflow's orchestration or pipeline.
func jobOf(org string, w Rows, doc model.Workflow) model.Job {
	job := model.Job{
		Name:     doc.Name,
		Enabled:  model.ToJSON(!doc.Paused),
		Cron:     doc.Schedule,
		Date:     doc.At,
		Deadline: doc.Deadline,
	}

	switch {
	case w.Orchestration != nil:
		job.Action = string(model.JobRunOrchestration)
		job.Input = model.JobTarget{Organization: org, Orchestration: doc.Name}.String()
	case w.Pipeline != nil:
		job.Action = string(model.JobRunPipeline)
		job.Input = model.JobTarget{Organization: org, Pipeline: doc.Name}.String()
	default:
		job.Description = doc.Description
		job.Action = doc.ComoditJob.Action
		if doc.ComoditJob.Input != "" {
			job.Input = inputPrefix(org) + doc.ComoditJob.Input
		}
	}

	return job
}

// createJob creates the job of a workflow that has none, if it needs one.
func (e Editor) createJob(tx *state.Tx, orgID string, w Rows, doc model.Workflow) error {
	switch _, err := jobs.ByName(tx, orgID, doc.Name); {
	case doc.ComoditJob != nil:
	case !doc.HasSchedule() && (doc.Paused || doc.Deadline != ""):
		return model.Errorf(model.Invalid, "paused and deadline apply to a schedule: set schedule or at, or remove them")
	case !doc.HasSchedule():
		return nil
	case w.Orchestration != nil && doc.Hosts == "" && len(doc.Hostgroups) == 0:
		return model.Errorf(model.Invalid, `a scheduled workflow needs hosts: specify a selector, or "*" for all hosts`)
	case err == nil:
		return model.Errorf(model.Conflict, "a job that ComodIT's client has created is also named %q, "+
			"so this workflow can't have a schedule: rename one of them", doc.Name)
	}

	job, err := jobs.Create(tx, orgID, jobOf(lookup.OrganizationName(tx, orgID), w, doc), e.Actor)
	if err != nil {
		return err
	}

	return jobs.Check(tx, job, e.Jobs)
}

// updateJob creates, updates or deletes the job of a workflow whose document changes from old to doc.
func (e Editor) updateJob(tx *state.Tx, w Rows, old, doc model.Workflow) error {
	orgID := w.Object().OrgID
	switch {
	case w.Job == nil:
		return e.createJob(tx, orgID, w, doc)
	case !w.isOnlyJob() && old.HasSchedule() && !doc.HasSchedule():
		return jobs.Delete(tx, orgID, w.Job.ID)
	}

	job, err := renameJob(tx, w.Job.ID, doc.Name)
	if err != nil {
		return err
	}

	old.Name = doc.Name
	org := lookup.OrganizationName(tx, orgID)
	wanted := jobOf(org, w, doc)
	changes := changedFields(jobOf(org, w, old), wanted)
	hasLostOwner := access.JobReason(tx, job) != ""

	// The permissions for an orchestration or a pipeline cover renaming its schedule. Renaming another job is an edit.
	isEdited := len(changes) > 0 || (w.isOnlyJob() && w.Job.Name != doc.Name)
	switch {
	case hasLostOwner && e.IsSite:
		// Nothing that the old owner has written may run with the permissions of whoever applies the site.
		job, err = jobs.Replace(tx, job, wanted, e.Actor)
	case isEdited || (hasLostOwner && e.IsAdmin):
		job, err = jobs.Update(tx, orgID, job.Name, model.ToJSON(changes), e.Actor)
	default:
		return nil
	}

	if err != nil {
		return err
	}

	return jobs.Check(tx, job, e.Jobs)
}

// renameJob gives a job a name that is known to be free, and keeps its owner.
func renameJob(tx *state.Tx, id, name string) (*model.JobRow, error) {
	job, _ := state.Edit[model.JobRow](tx, id) // the caller has found it
	if job.Name == name {
		return job, nil
	}

	job.Name = name
	job.Document.Name = name
	return job, state.Put(tx, job)
}

// changedFields returns the patch that turns one result of jobOf into another.
func changedFields(old, job model.Job) map[string]any {
	patch := map[string]any{}
	for name, values := range map[string][2]string{
		"description": {old.Description, job.Description},
		"action":      {old.Action, job.Action},
		"input":       {old.Input, job.Input},
		"cron":        {old.Cron, job.Cron},
		"date":        {old.Date, job.Date},
		"deadline":    {old.Deadline, job.Deadline},
	} {
		if values[0] != values[1] {
			patch[name] = values[1]
		}
	}

	// A job is disabled after its single run, so a new time must enable it again.
	if !bytes.Equal(old.Enabled, job.Enabled) || old.Cron != job.Cron || old.Date != job.Date {
		patch["enabled"] = job.Enabled
	}

	return patch
}

// Delete deletes a workflow with its schedule. Runs of its steps that have started continue. It returns a Conflict
// error if another workflow runs it as a stage, or if it has stages and an open run.
func Delete(tx *state.Tx, w Rows) error {
	object := w.Object()
	if w.Job != nil {
		if err := jobs.Delete(tx, object.OrgID, w.Job.ID); err != nil {
			return err
		}
	}

	switch {
	case w.Orchestration != nil:
		return orchestrate.DeleteOrchestration(tx, object.OrgID, object.ID)
	case w.Pipeline != nil:
		return orchestrate.DeletePipeline(tx, object.OrgID, object.ID)
	}

	return nil
}
