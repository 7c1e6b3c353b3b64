package rollout

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MaxListedRuns is how many runs of a workflow the API lists.
const MaxListedRuns = 100

// WorkflowRuns returns up to limit runs of a workflow, newest first. It omits their stages and the steps of their
// hosts, and lists the hosts only if withHosts is true.
func (v Viewer) WorkflowRuns(id string, limit int, withHosts bool) (docs []model.WorkflowRun) {
	stagedRuns := newestRunsFirst(state.List[model.StagedRunRow](v.State, model.RunsOf(id)))
	for _, run := range stagedRuns[:min(len(stagedRuns), limit)] {
		docs = append(docs, v.StagedSummary(run))
	}

	for _, ro := range newestFirst(state.List[model.RolloutRow](v.State, model.RunsOf(id))) {
		if len(docs) == limit {
			break
		}

		all := v.load(ro)
		if visible, ok := v.visible(all); ok {
			doc := v.runSummary(all, visible)
			if withHosts {
				doc.Hosts = v.hostQueues(visible, false)
			}

			docs = append(docs, doc)
		}
	}

	return docs
}

// WorkflowRun returns the staged run or the rollout with an ID as a run of a workflow, with the steps of each host.
// It can fail with a NotFound error.
func (v Viewer) WorkflowRun(id string) (model.WorkflowRun, error) {
	if run, ok := v.StagedRun(id); ok {
		doc := v.StagedSummary(run)
		for _, step := range run.Steps {
			doc.Stages = append(doc.Stages, v.stageRun(run, step))
		}

		return doc, nil
	}

	ro, err := v.Get(id)
	if err != nil || ro.ID != id {
		return model.WorkflowRun{}, ErrNoRun()
	}

	return v.DescribeRun(ro), nil
}

// StagedSummary describes a run with stages, but omits the stages.
func (v Viewer) StagedSummary(run *model.StagedRunRow) model.WorkflowRun {
	return summaryOf(v.StagedRollout(run))
}

// DescribeRun describes a rollout as a run of a workflow, with the steps of each host that the caller may see.
func (v Viewer) DescribeRun(ro *model.RolloutRow) model.WorkflowRun {
	all := v.load(ro)
	visible, _ := v.visible(all)
	doc := v.runSummary(all, visible)
	if ro.Workflow != nil {
		doc.Hosts = v.hostQueues(visible, true)
	}

	return doc
}

func (v Viewer) stageRun(run *model.StagedRunRow, step model.RunStep) model.WorkflowStageRun {
	doc := model.WorkflowStageRun{
		Name:     step.Title(),
		Workflow: step.Workflow,
		Webhook:  step.Webhook,
		Rollout:  step.Rollout,
		Progress: v.StageProgress(run, step),
	}

	if ro, err := v.Get(step.Rollout); err == nil && !step.Started.IsZero() {
		described := v.DescribeRun(ro)
		doc.Hosts = described.Hosts
		doc.Reason = described.Reason
	}

	return doc
}

// runSummary describes a rollout as a run. Its state covers all hosts, including the ones that are not visible.
func (v Viewer) runSummary(all, visible status) model.WorkflowRun {
	doc := summaryOf(v.describe(all, visible))
	doc.State = all.runState()
	if all.Workflow != nil {
		doc.Actions = rolloutVerbs(slices.DeleteFunc(all.runVerbs(v.State), func(verb string) bool {
			return !v.may(all, verb)
		}))
	}

	return doc
}

func summaryOf(doc model.Rollout) model.WorkflowRun {
	return model.WorkflowRun{
		ID:       doc.ID,
		Workflow: doc.Workflow,
		Actor:    doc.Actor,
		Created:  doc.Created,
		Ended:    doc.Ended,
		State:    doc.State,
		Reason:   doc.Reason,
		Counts:   doc.Counts,
		Actions:  doc.Actions,
	}
}

// rolloutVerbs renames ComodIT's verb for continuing a failed run to the one that rollouts use. It modifies verbs.
func rolloutVerbs(verbs []string) []string {
	if i := slices.Index(verbs, VerbRestart); i >= 0 {
		verbs[i] = VerbRetry
	}

	return verbs
}

// StagedRun returns the staged run with an ID, or false if there is none that the caller may see.
func (v Viewer) StagedRun(id string) (*model.StagedRunRow, bool) {
	run, ok := state.Get[model.StagedRunRow](v.State, model.RolloutKey(v.OrgID, id))
	return run, ok && v.mayRead("", "")
}

// currentRollout returns the ID of the rollout of the last workflow that a staged run has reached, or else of
// its first one.
func currentRollout(run *model.StagedRunRow) (id string) {
	for i, step := range run.Steps {
		if step.Rollout != "" && (i <= run.At || id == "") {
			id = step.Rollout
		}
	}

	return id
}

// StagedRollout describes a staged run as one rollout with the hosts of all its steps, so that users can
// control every run in the same way.
func (v Viewer) StagedRollout(run *model.StagedRunRow) model.Rollout {
	isForbidden := func(verb string) bool { return !v.MayControlStages(run, verb) }
	doc := model.Rollout{
		ID:          run.ID,
		Description: "Workflow " + run.Name,
		Workflow:    run.Name,
		Actor:       run.Actor,
		Created:     model.FormatTime(run.Created),
		Ended:       model.FormatTime(run.Ended),
		State:       stagedState(v.State, run),
		Actions:     rolloutVerbs(slices.DeleteFunc(stagedVerbs(v.State, run), isForbidden)),
	}

	switch current := run.Steps[run.At]; {
	case doc.State == model.RolloutFailed:
		doc.Reason = "stage " + current.Title() + ": " + v.StageProgress(run, current).Error
	case run.Outcome == "" && run.Epoch < v.State.Epoch():
		doc.Reason = "the cluster was restored or began a new epoch: check that its next steps have not run meanwhile"
	}

	for _, ro := range v.stageRollouts(run) {
		stage := v.Describe(ro)
		doc.Hosts += stage.Hosts
		doc.Counts.Pending += stage.Counts.Pending
		doc.Counts.Running += stage.Counts.Running
		doc.Counts.Succeeded += stage.Counts.Succeeded
		doc.Counts.Failed += stage.Counts.Failed
		doc.Counts.Canceled += stage.Counts.Canceled
		doc.Counts.Skipped += stage.Counts.Skipped
	}

	return doc
}

// StagedHosts is like Hosts for a staged run. A host is listed once for each of its stages.
func (v Viewer) StagedHosts(run *model.StagedRunRow, want model.RolloutState) (hosts []model.RolloutHost) {
	for _, ro := range v.stageRollouts(run) {
		hosts = append(hosts, v.Hosts(ro, want)...)
	}

	return hosts
}

// stageRollouts returns the rollouts of a staged run. It omits webhooks, and stages whose hosts are hidden.
func (v Viewer) stageRollouts(run *model.StagedRunRow) (rollouts []*model.RolloutRow) {
	for _, step := range run.Steps {
		if ro, err := v.Get(step.Rollout); err == nil {
			rollouts = append(rollouts, ro)
		}
	}

	return rollouts
}

// StagedProgress is like Progress for a staged run. Its failures and waiting hosts belong to the current
// stage.
func (v Viewer) StagedProgress(run *model.StagedRunRow) model.RolloutProgress {
	var out model.RolloutProgress
	if ro, err := v.Get(currentRollout(run)); err == nil {
		out = v.Progress(ro)
	}

	out.Missed = nil
	for _, ro := range v.stageRollouts(run) {
		visible, _ := v.visible(v.load(ro))
		out.Missed = append(out.Missed, v.missed(visible)...)
	}

	out.Rollout = v.StagedRollout(run)
	out.Failed = out.Counts.Failed
	out.Pending = out.Counts.Pending + out.Counts.Running
	out.Processed = out.Hosts - out.Pending
	out.Blocked = out.Blocked || out.State == model.RolloutPaused

	// A webhook may follow the last host, so the run must not look finished.
	if out.State.Open() {
		out.Pending = max(out.Pending, 1)
	}

	return out
}
