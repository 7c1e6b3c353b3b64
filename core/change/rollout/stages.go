package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxOpenStagedRuns is how many staged runs an organization may have open.
const maxOpenStagedRuns = 50

// StagedRequest asks for a staged run.
type StagedRequest struct {
	Workflow  *model.WorkflowRow
	Author    model.Actor
	Scheduled bool // a schedule starts the run, so it skips unreachable hosts
}

// StartStages stores a new staged run, which is a sequence of workflows and webhook calls, and returns it
// with a preview. It also creates the rollout of each workflow step right away, waiting for its turn, so that the
// permissions and hosts of all steps are checked as part of the request. An earlier run that has failed is canceled.
//
// The preview lists hosts only in a dry run. It can fail with an Invalid or Forbidden error, or a Conflict error if the
// workflow is already running, or too many runs are open.
func (w World) StartStages(
	tx *state.Tx, req StagedRequest,
) (*model.StagedRunRow, model.Plan, error) {
	flow := req.Workflow
	run := &model.StagedRunRow{
		ID:         delivery.NewRolloutID(tx, flow.OrgID),
		OrgID:      flow.OrgID,
		WorkflowID: flow.ID,
		Name:       flow.Name,
		Author:     req.Author,
		Scheduled:  req.Scheduled,
		Actor:      tx.Actor(),
		Created:    tx.Now(),
		Epoch:      tx.Epoch(),
	}

	preview := model.Plan{Description: "Workflow " + flow.Name, Selected: []string{}}
	if err := endEarlierRun(tx, flow); err != nil {
		return nil, preview, err
	}

	// If the run needs approval, whoever last edited the workflow may not be the one who approves it.
	gate.WrittenBy(tx, flow.Editors...)
	for _, stage := range flow.Stages {
		planned, err := w.addStep(tx, run, stage)
		if err != nil {
			return nil, preview, err
		}

		addToPlan(&preview, planned, run.Steps[len(run.Steps)-1].Title())
	}

	if len(run.Steps) == 0 {
		return nil, preview, model.Errorf(model.Invalid, "workflow %q has no stages: add some", flow.Name)
	}

	return run, preview, state.Put(tx, run)
}

// ErrStagedWaves returns the error for a request that specifies waves for a workflow with stages.
func ErrStagedWaves() error {
	return model.Errorf(model.Invalid,
		"a workflow with stages takes no batch, max_failures, canary, check or soak: "+
			"set waves in the workflows that it runs; nothing was done")
}

// CheckMayRun returns a Forbidden error if author may not run the steps or stages of a workflow. It ignores webhooks.
// Matching hosts may not exist yet, so other errors are left to each run.
func (w World) CheckMayRun(r state.Reader, flow *model.WorkflowRow, author model.Actor) error {
	stages := flow.Stages
	if flow.Kind == model.WithSteps {
		stages = []model.StageRow{{WorkflowID: flow.ID}}
	}

	for _, stage := range stages {
		if err := w.checkStep(r, flow.OrgID, stage, author); model.CodeOf(err) == model.Forbidden {
			return err
		}
	}

	return nil
}

// checkStep returns the error with which a step would fail to start.
func (w World) checkStep(r state.Reader, orgID string, step model.StageRow, author model.Actor) error {
	req, err := stepRequest(r, orgID, step, author)
	if err != nil {
		return err
	}

	_, err = w.planRun(r, &model.RolloutRow{}, req)
	return err
}

// stepRequest returns the request for the workflow of a step.
func stepRequest(r state.Reader, orgID string, step model.StageRow, author model.Actor) (req RunRequest, err error) {
	req.Author = author
	req.Selector = step.Selector
	if len(step.Hostgroups) > 0 {
		req.Hosts = groupedHosts(r, orgID, step.Hostgroups)
	}

	req.Workflow, err = lookup.ByID[model.WorkflowRow](r, orgID, step.WorkflowID)
	return req, err
}

// endEarlierRun cancels the open staged run of a workflow if it has failed. It returns a Conflict error if that run has
// not failed, or if the organization has too many open runs.
func endEarlierRun(tx *state.Tx, p *model.WorkflowRow) error {
	open := state.List[model.StagedRunRow](tx, model.ActiveRolloutsOf(p.OrgID))
	i := slices.IndexFunc(open, func(run *model.StagedRunRow) bool { return run.WorkflowID == p.ID })
	switch {
	case i < 0 && len(open) >= maxOpenStagedRuns:
		return model.Errorf(model.Conflict, "the organization has %d open runs with stages: wait for some, or cancel them",
			len(open))
	case i < 0:
		return nil
	}

	if now := stagedState(tx.Before(), open[i]); now != model.RolloutFailed {
		return model.Errorf(model.Conflict, "run %s of workflow %q is still %s: let it end, or cancel it",
			open[i].ID, p.Name, now)
	}

	_, err := ControlStages(tx, open[i], VerbCancel)
	return err
}

// addStep appends a pending step to a staged run, and returns a preview of the step. For a webhook, it checks that
// the author may call it. For a workflow, it creates the rollout, which waits until the StageRunner reaches
// the step.
func (w World) addStep(
	tx *state.Tx, run *model.StagedRunRow, step model.StageRow,
) (preview model.Plan, err error) {
	added := model.RunStep{Stage: step.Group, Name: step.Name, State: model.RolloutPending}
	if step.WebhookID != "" {
		hook, err := w.webhookOf(tx.Untracked(), run, step.WebhookID)
		if err != nil {
			return preview, err
		}

		added.Webhook = hook.Name
		added.WebhookID = hook.ID
		run.Steps = append(run.Steps, added)
		return model.Plan{Operations: []model.PlanOperations{{Webhook: hook.Name}}}, nil
	}

	req, err := stepRequest(tx, run.OrgID, step, run.Author)
	if err != nil {
		return preview, err
	}

	// This makes the rollout wait until the run reaches the step.
	req.stagedRun = run.ID
	req.Scheduled = run.Scheduled
	ro, preview, err := w.StartRun(tx, req)
	if err != nil {
		return preview, err
	}

	added.Workflow = req.Workflow.Name
	added.Rollout = ro.ID
	run.Steps = append(run.Steps, added)
	return preview, nil
}

// webhookOf returns a webhook that the author of a run may call. It can fail with a Forbidden or Conflict error.
func (w World) webhookOf(r state.Reader, run *model.StagedRunRow, id string) (*model.WebhookRow, error) {
	// For a host without an environment and an ID, May checks the permissions on the organization.
	organization := &model.HostRow{Object: model.Object{OrgID: run.OrgID}}
	if !w.May(r, run.Author, organization, model.PermOperate) {
		return nil, model.Errorf(model.Forbidden, "%s may not call the webhooks of the organization", run.Author.Name)
	}

	hook, err := lookup.ByID[model.WebhookRow](r, run.OrgID, id)
	if err != nil {
		return nil, model.Errorf(model.Conflict, "the webhook was deleted")
	}

	return hook, nil
}

// addToPlan merges the plan of one step into the plan of its run.
func addToPlan(all *model.Plan, one model.Plan, step string) {
	for _, operations := range one.Operations {
		operations.Step = step
		all.Operations = append(all.Operations, operations)
	}

	for _, groups := range [][]model.PlanGroup{one.Skipped, one.Missed, one.Refused} {
		for i := range groups {
			groups[i].Reason = step + ": " + groups[i].Reason
		}
	}

	all.Skipped = append(all.Skipped, one.Skipped...)
	all.Missed = append(all.Missed, one.Missed...)
	all.Refused = append(all.Refused, one.Refused...)
	all.Selected = append(all.Selected, one.Selected...)
	slices.Sort(all.Selected)
	all.Selected = slices.Compact(all.Selected)
	all.Count = min(all.Count+one.Count, len(all.Selected))
	all.LeftOut = min(all.LeftOut+one.LeftOut, all.Count)
}

// rolloutOf returns the rollout of a step with its hosts, if it has one.
func rolloutOf(r state.Reader, run *model.StagedRunRow, step model.RunStep) (status, bool) {
	ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(run.OrgID, step.Rollout))
	if !ok {
		return status{}, false
	}

	return load(r, ro), true
}

// stepState returns the state of a step. A running workflow step has the state of its rollout.
func stepState(r state.Reader, run *model.StagedRunRow, step model.RunStep) model.RolloutState {
	if step.State != model.RolloutRunning {
		return step.State
	}

	if step.Rollout == "" {
		return cmp.Or(run.Outcome, step.State)
	}

	if s, ok := rolloutOf(r, run, step); ok {
		return s.runState()
	}

	return model.RolloutFailed
}

// stagedState returns the state of a run. A restore pauses it, because its next steps may have run after the
// snapshot.
func stagedState(r state.Reader, run *model.StagedRunRow) model.RolloutState {
	if run.Outcome != "" {
		return run.Outcome
	}

	switch now := stepState(r, run, run.Steps[run.At]); {
	case now.Status() == model.RunError:
		return model.RolloutFailed
	case now == model.RolloutPaused || run.Paused || run.Epoch < r.Epoch():
		return model.RolloutPaused
	}

	return model.RolloutRunning
}

// StagedStateOf returns the state of a staged run, and whether it can still go on. The state is "" if the run
// does not exist.
func StagedStateOf(r state.Reader, orgID, id string) (now model.RolloutState, open bool) {
	run, ok := state.Get[model.StagedRunRow](r, model.RolloutKey(orgID, id))
	if !ok {
		return "", false
	}

	return stagedState(r, run), run.Outcome == ""
}

// stagedVerbs returns what can be done with a run now.
func stagedVerbs(r state.Reader, run *model.StagedRunRow) []string {
	switch now := stagedState(r, run); {
	case run.Outcome != "":
		return []string{}
	case now == model.RolloutRunning:
		return []string{VerbPause, VerbCancel}
	case now == model.RolloutPaused:
		return []string{VerbResume, VerbCancel}
	}

	step := run.Steps[run.At]
	if s, ok := rolloutOf(r, run, step); step.Rollout != "" && (!ok || !s.canContinue()) {
		return []string{VerbCancel, VerbSkip}
	}

	return []string{VerbCancel, VerbRestart, VerbSkip}
}

// canContinue reports whether the rollout of a failed step has hosts to continue with.
func (s status) canContinue() bool { return s.Outcome == "" && (!s.allSkipped || s.planning) }

// ControlStages applies a verb, such as pause or cancel, to a staged run, and returns the updated run. If the
// current step is a workflow that can continue, the verb is passed on to ControlRun. Otherwise VerbSkip skips the
// failed step, and VerbRestart calls a failed webhook again.
//
// It returns a Conflict error if the verb is not possible in the run's state.
func ControlStages(tx *state.Tx, old *model.StagedRunRow, verb string) (*model.StagedRunRow, error) {
	view := tx.Before()
	if verbs := stagedVerbs(view, old); !slices.Contains(verbs, verb) {
		return nil, errVerb(verb, old.ID, stagedState(view, old), verbs)
	}

	// The epoch counts restores of the cluster. A run from an earlier one counts as paused, so bring it up to date.
	run, _ := state.Edit[model.StagedRunRow](tx, old.Key())
	run.Epoch = tx.Epoch()
	run.Paused = verb == VerbPause
	if err := controlStep(tx, run, verb); err != nil {
		return nil, err
	}

	// When the run continues, the environments' gates (approvals and maintenance windows) must see the hosts of all
	// remaining steps.
	continues := verb != VerbPause && verb != VerbCancel
	for _, step := range old.Steps[old.At:] {
		if s, ok := rolloutOf(view, old, step); ok && continues {
			if err := s.declareRemainingHosts(tx); err != nil {
				return nil, err
			}
		}
	}

	return run, state.Put(tx, run)
}

// controlStep applies a verb that is known to be possible to the current step of a staged run. Canceling ends all
// remaining steps. The other verbs are passed on to the step's workflow if it can continue, and otherwise skip or
// reset the failed step. The caller stores run.
func controlStep(tx *state.Tx, run *model.StagedRunRow, verb string) (err error) {
	view := tx.Before()
	step := &run.Steps[run.At]
	s, hasRollout := rolloutOf(view, run, *step)
	switch {
	case verb == VerbCancel:
		err = cancelSteps(tx, run)
	case step.State == model.RolloutPending:
		// Nothing has started, so run.Paused is all that changes.
	case verb == VerbPause || verb == VerbResume:
		if hasRollout && slices.Contains(s.runVerbs(view), verb) {
			_, err = ControlRun(tx, s.RolloutRow, verb)
		}
	case hasRollout && s.canContinue():
		_, err = ControlRun(tx, s.RolloutRow, verb)
	case verb == VerbSkip:
		endStep(tx, run, model.RolloutSkipped)
	default: // restart a webhook
		step.State = model.RolloutPending
		step.Error = ""
		step.Ended = time.Time{}
	}

	return err
}

func cancelSteps(tx *state.Tx, run *model.StagedRunRow) error {
	run.Outcome = model.RolloutCanceled
	run.Ended = tx.Now()
	for i := run.At; i < len(run.Steps); i++ {
		step := &run.Steps[i]
		if step.State == model.RolloutPending {
			step.State = model.RolloutCanceled
		}

		if s, ok := rolloutOf(tx.Before(), run, *step); ok && slices.Contains(s.verbs(tx.Before()), VerbCancel) {
			if _, err := Control(tx, s.RolloutRow, VerbCancel, ""); err != nil {
				return err
			}
		}
	}

	return nil
}

// endStep gives the turn to the next step, or ends the run after the last.
func endStep(tx *state.Tx, run *model.StagedRunRow, result model.RolloutState) {
	run.Steps[run.At].State = result
	run.Steps[run.At].Ended = tx.Now()
	switch {
	case run.Outcome != "":
	case run.At+1 < len(run.Steps):
		run.At++
	case !slices.ContainsFunc(run.Steps, func(step model.RunStep) bool { return step.State != model.RolloutSkipped }):
		run.Outcome = model.RolloutCanceled
		run.Ended = tx.Now()
	default:
		run.Outcome = model.RolloutSucceeded
		run.Ended = tx.Now()
	}
}

// GetStagedRun returns a staged run. It can fail with a NotFound error.
func (v Viewer) GetStagedRun(workflowID, id string) (*model.StagedRunRow, error) {
	run, ok := state.Get[model.StagedRunRow](v.State, model.RolloutKey(v.OrgID, id))
	if !ok || run.WorkflowID != workflowID {
		return nil, ErrNoRun()
	}

	return run, nil
}

// MayControlStages reports whether the caller may apply a verb to a staged run. That requires permission to operate the
// organization, and to apply the verb to the rollout of every remaining step.
func (v Viewer) MayControlStages(run *model.StagedRunRow, verb string) bool {
	mayOperate := v.Grants.At("", "").Has(model.PermOperate)
	return mayOperate && !slices.ContainsFunc(run.Steps[run.At:], func(step model.RunStep) bool {
		ro, ok := state.Get[model.RolloutRow](v.State, model.RolloutKey(run.OrgID, step.Rollout))
		return ok && !v.May(ro, verb)
	})
}

func newestRunsFirst(runs []*model.StagedRunRow) []*model.StagedRunRow {
	slices.SortFunc(runs, func(a, b *model.StagedRunRow) int {
		return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(b.ID, a.ID))
	})
	return runs
}

// StageProgress returns the state and timing of one stage of a run.
func (v Viewer) StageProgress(run *model.StagedRunRow, step model.RunStep) model.Progress {
	doc := progress(stepState(v.State, run, step), step.Started, step.Ended)
	doc.Error = step.Error
	if step.State == model.RolloutRunning && step.Rollout != "" && doc.Status == model.RunError {
		doc.Error = "the state of its rollout is " + string(doc.State) + ": see muster rollout show " + step.Rollout
	}

	return doc
}
