package comodit

import (
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OrchestrationContext returns a run of a workflow with steps as ComodIT's document. v must have described the run.
func OrchestrationContext(v rollout.Viewer, run model.WorkflowRun) spec.OrchestrationContext {
	ro, _ := state.Get[model.RolloutRow](v.State, model.RolloutKey(v.OrgID, run.ID))
	return spec.OrchestrationContext{
		UUID:                 run.ID,
		Organization:         lookup.OrganizationName(v.State, v.OrgID),
		Orchestration:        nameInRun(v, run.Workflow),
		OrchestrationVersion: ro.Workflow.Version,
		CreatedBy:            run.Actor,
		Created:              run.Created,
		Progress:             progressOf(run),
		Actions:              actionsOf(run),
		HostQueues:           append([]model.HostQueue{}, run.Hosts...),
	}
}

// PipelineContext returns a run of a workflow with stages as ComodIT's document, in which a stage has the state of its
// first unfinished step. The document names no hosts. v must have described the run.
func PipelineContext(v rollout.Viewer, run model.WorkflowRun) spec.PipelineContext {
	doc := spec.PipelineContext{
		UUID:         run.ID,
		Organization: lookup.OrganizationName(v.State, v.OrgID),
		Pipeline:     nameInRun(v, run.Workflow),
		CreatedBy:    run.Actor,
		Created:      run.Created,
		Progress:     progressOf(run),
		Actions:      actionsOf(run),
	}

	if run.State == model.RolloutFailed {
		doc.Error, doc.Reason = doc.Reason, doc.Error
	}

	row, _ := v.StagedRun(run.ID)
	for i, step := range row.Steps {
		stepDoc := spec.StepContext{
			Name:                 step.Name,
			Webhook:              step.Webhook,
			Orchestration:        nameInRun(v, step.Workflow),
			OrchestrationContext: step.Rollout,
			Progress:             v.StageProgress(row, step),
		}

		if i == 0 || row.Steps[i-1].Stage != step.Stage {
			doc.Stages = append(doc.Stages, spec.StageContext{
				Position: len(doc.Stages),
				Name:     step.Stage,
				Progress: stepDoc.Progress,
			})
		}

		stage := &doc.Stages[len(doc.Stages)-1]
		stepDoc.Position = len(stage.Steps)

		// RunStopped is ComodIT's status for "done". If the stage's earlier steps are done, it takes on this step's progress,
		// but keeps its start time and counts as running even if this step has yet to start.
		if stage.Status == model.RunStopped {
			started := stage.Started
			stage.Progress = stepDoc.Progress
			stage.Started = started
			if stepDoc.State == model.RolloutPending {
				stage.State = model.RolloutRunning
				stage.Status = model.RunRunning
			}
		}

		stage.Steps = append(stage.Steps, stepDoc)
	}

	return doc
}

// nameInRun translates the name that a run has recorded, because the client builds the run's address from it.
func nameInRun(v rollout.Viewer, name string) string {
	if w, err := lookup.ByName[model.WorkflowRow](v.State, v.OrgID, name); err == nil {
		return w.ComoditName()
	}

	return name
}

func progressOf(run model.WorkflowRun) model.Progress {
	progress := model.Progress{Started: run.Created, Status: run.State.Status(), State: run.State, Reason: run.Reason}

	// Ended covers only the hosts that the caller may see.
	if !run.State.Open() {
		progress.Finished = run.Ended
	}

	return progress
}

func actionsOf(run model.WorkflowRun) []string {
	actions := append([]string{}, run.Actions...)
	if i := slices.Index(actions, rollout.VerbRetry); i >= 0 {
		actions[i] = rollout.VerbRestart
	}

	return actions
}
