package workflow

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

// History returns up to limit runs of a workflow without their hosts and stages, newest first. It includes the
// scheduled runs that were missed or did not start for another reason.
func History(v rollout.Viewer, w Rows, limit int) []model.WorkflowRun {
	runs := v.WorkflowRuns(w.Object().ID, limit)
	if w.Job == nil {
		return runs
	}

	// A job remembers only the run that it has started last.
	if w.isOnlyJob() {
		if run, err := v.WorkflowRun(cmp.Or(w.Job.StagedRun, w.Job.Rollout)); err == nil {
			run.Hosts = nil
			run.Stages = nil
			runs = append(runs, run)
		}
	}

	for _, unstarted := range slices.Backward(w.Job.Unstarted) {
		runs = append(runs, model.WorkflowRun{
			Workflow: w.Name,
			Actor:    w.Job.Title(),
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
func GetRun(v rollout.Viewer, w Rows, id string) (model.WorkflowRun, error) {
	var err error
	switch {
	case w.Orchestration != nil:
		_, err = v.GetRun(w.Orchestration.ID, id)
	case w.Pipeline != nil:
		_, err = v.GetStagedRun(w.Pipeline.ID, id)
	case w.Job == nil || id != cmp.Or(w.Job.StagedRun, w.Job.Rollout):
		err = rollout.ErrNoRun()
	}

	if err != nil {
		return model.WorkflowRun{}, err
	}

	return v.WorkflowRun(id)
}
