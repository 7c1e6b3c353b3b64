package workflow

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

// History returns up to limit runs of a workflow without their hosts and stages, newest first. It includes the
// scheduled runs that were missed or did not start for another reason.
func History(v rollout.Viewer, w *model.WorkflowRow, limit int) []model.WorkflowRun {
	runs := v.WorkflowRuns(w.ID, limit, false)

	// A workflow with an action remembers only the run that it has started last.
	if w.Kind == model.WithAction {
		if run, err := v.WorkflowRun(w.Schedule.LastRunID()); err == nil {
			run.Hosts = nil
			run.Stages = nil
			runs = append(runs, run)
		}
	}

	for _, unstarted := range slices.Backward(w.Schedule.Unstarted) {
		runs = append(runs, model.WorkflowRun{
			Workflow: w.Name,
			Actor:    w.Title(),
			Created:  model.FormatTime(unstarted.Time),
			Ended:    model.FormatTime(unstarted.Time),
			State:    unstarted.State,
			Reason:   unstarted.Reason,
		})
	}

	// The times are in UTC, so they sort as strings.
	slices.SortStableFunc(runs, func(a, b model.WorkflowRun) int { return cmp.Compare(b.Created, a.Created) })
	return runs[:min(len(runs), limit)]
}

// GetRun returns a run of a workflow with its hosts and stages. It returns a NotFound error if the workflow has no such
// run, or if the caller may not see it.
func GetRun(v rollout.Viewer, w *model.WorkflowRow, id string) (model.WorkflowRun, error) {
	var err error
	switch {
	case w.Kind == model.WithSteps:
		_, err = v.GetRun(w.ID, id)
	case w.Kind == model.WithStages:
		_, err = v.GetStagedRun(w.ID, id)
	case id != w.Schedule.LastRunID():
		err = rollout.ErrNoRun()
	}

	if err != nil {
		return model.WorkflowRun{}, err
	}

	return v.WorkflowRun(id)
}
