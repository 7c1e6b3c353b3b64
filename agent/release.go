package agent

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxReleaseTexts limits how many releases of an order may fail before the rest is skipped, and how many may explain
// why their resource stays.
const maxReleaseTexts = 50

// guard calls f, which may use several resource types, with the step timeout. A panic in f is logged and otherwise
// ignored.
func (ex *execution) guard(ctx context.Context, f func(ctx context.Context)) {
	// A panic is logged.
	_ = caller{log: ex.a.log, limit: ex.a.stepTimeout}.guard(ctx, "record", func(ctx context.Context) error {
		f(ctx)
		return nil
	})
}

func (ex *execution) newChange() *ownership.Change {
	steps := make([]*wire.Step, len(ex.steps))
	for i := range ex.steps {
		steps[i] = &ex.steps[i].Step
	}

	return ex.a.ledger.Change(ex.a.types, ex.a.store.lastApplied, ex.order.ID, steps)
}

// recordOriginals records the current state of the resources that this order is the first to manage, so that an
// uninstall can restore it. The records reach the disk before any step begins.
func (ex *execution) recordOriginals(ctx context.Context, p journal.Progress) {
	journaled := -1
	if p.Begun != nil {
		journaled = p.Begun.Step
	}

	for i := range p.Ended {
		journaled = max(journaled, i)
	}

	ex.owned = ex.newChange()
	ex.guard(ctx, func(ctx context.Context) { ex.owned.Begin(ctx, journaled) })
}

// recordOriginal refreshes the record of a step's resource, which earlier steps may have changed. After a batch, the
// record is final.
func (ex *execution) recordOriginal(ctx context.Context, call caller, s step) error {
	if !ex.owned.Records(s.num) || ex.isBatched(s) {
		return nil
	}

	return call.guard(ctx, "record", func(ctx context.Context) error { return ex.owned.Reach(ctx, s.num) })
}

// recordBrought records the resources that have come with the packages of a step or its batch.
func (ex *execution) recordBrought(ctx context.Context, s step) {
	batch := ex.a.journal.Batch(ex.order.ID, s.num)
	ex.guard(ctx, func(ctx context.Context) { ex.owned.AfterApply(ctx, s.num, batch...) })
}

// saveOriginals updates the records of original states after the last step. If a resource was released to make room for
// a replacement that then failed, it applies that resource again.
func (ex *execution) saveOriginals(ctx context.Context) error {
	releases := ex.markFailedReplacements()

	// This must come before restoreReplaced, while a failed replacement still looks the way it was recorded.
	ex.guard(ctx, func(ctx context.Context) { ex.owned.End(ctx, ex.results) })
	ex.restoreReplaced(ctx, releases)
	if err := ex.endReleases(ctx); err != nil {
		return err
	}

	if err := ex.a.retryWrite(ctx, ex.a.ledger.Sync); err != nil {
		return err
	}

	if err := ex.a.ledger.Collect(); err != nil {
		ex.a.log.Warn("could not delete copies of original files", "error", err)
	}

	return nil
}

// endsOrder reports whether the steps after this result must be skipped. Most failures end the order. A failed release
// does not, because one resource that cannot be restored must not block the rest of an uninstall. It counts failures,
// so call it once per result.
func (ex *execution) endsOrder(r wire.StepResult) bool {
	if r.Status != wire.StatusError || ex.steps == nil || ex.expired {
		return r.Status != wire.StatusOK
	}

	ex.failures++
	s := ex.steps[r.Step]

	// A handler must not prevent an uninstallation.
	if s.IfNotified && !s.Builds && ex.steps[len(ex.steps)-1].Verb == wire.VerbRelease {
		return false
	}

	return s.Verb != wire.VerbRelease || s.Action == wire.ActionStop || ex.failures >= maxReleaseTexts
}

// release runs a step that stops managing a resource, as in an uninstall. It restores the state in which the agent
// first found the resource. If the resource is a service that keeps running and its files have changed, release
// restarts it.
//
// After a crash (begun is non-nil), the release is planned again from the machine's current state. A failure of the
// step goes into r. A returned error means that the step has no outcome, for example because the agent is stopping.
func (ex *execution) release(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	if err := ex.checkMounts(ctx, s); err != nil { // files on the missing mount would be left behind
		fail(r, err)
		return nil
	}

	// This only plans the release. plan.Do is nil if there is nothing to restore.
	var plan resource.Plan
	err := call.guard(ctx, "restore", func(ctx context.Context) (err error) {
		plan, err = ex.owned.Release(ctx, s.num)
		return err
	})

	r.Changed = begun != nil // the interrupted attempt may have done all the work
	if err == nil && plan.Do != nil {
		if err := ex.beginBatch(ctx, call, s, nil, r); err != nil || r.Status != wire.StatusOK {
			return err
		}

		err = ex.keepingEdits(call, s, &r.Remarks.EditNote).change(ctx, "restore", plan.Do)
		r.Changed = r.Changed || err == nil
	}

	if err == nil && plan.Forget != nil {
		err = plan.Forget()
	}

	// After a rename, the old and the new name may refer to the same thing on the machine. Removing the old one has then
	// also removed what an earlier step applied, so apply that again.
	if err == nil && r.Changed {
		err = ex.repairSuccessors(ctx, call, s)
	}

	_, secrets := resourcetype.CutSecrets(ex.a.store.lastApplied(s.Type, s.Resource))
	if err != nil {
		fail(r, secrets.MaskError(err))
		return nil
	}

	// Explain why a resource that is still in use was left in place.
	if plan.InUse && ex.remarks < maxReleaseTexts {
		ex.remarks++
		r.Output = asJSON(resource.Output{Stdout: resourcetype.KeptPrefix + secrets.MaskText(plan.Detail)}, r)
		r.Remarks.Kept = true
	}

	// plan.Running means a service that keeps running. It needs a restart if this order changed its files, or if a restart
	// is still pending from an earlier order.
	if !plan.Running || (!ex.dependencyChanged(s) && !ex.a.journal.RestartDue(journal.Key(s.Type, s.Resource))) {
		return nil
	}

	return ex.restart(ctx, call, s, begun, stepNote{Restarting: begun != nil}, r)
}

// answerPreview predicts the steps of a dry run, with the code that would run them.
func (a *Agent) answerPreview(ctx context.Context, q wire.Question, limit time.Duration) wire.Answer {
	steps, err := wire.Decompress[wire.Step](q.Steps, maxSteps)
	if err != nil {
		return errorAnswer(err)
	}

	defer a.watches.checkAfterPreview(steps)

	var part []byte
	err = caller{log: a.log, limit: limit}.guard(ctx, "preview", func(ctx context.Context) error {
		out, err := a.predict(ctx, steps)
		if err != nil {
			return err
		}

		part, err = wire.Compress(out)
		return err
	})
	if err != nil {
		return errorAnswer(err)
	}

	return wire.Answer{Part: part}
}

// predict returns what each step of a dry run would do to this machine, without changing anything. A step that would
// fail has the error in its prediction. The returned error is from ctx.
func (a *Agent) predict(ctx context.Context, steps []wire.Step) ([]wire.Prediction, error) {
	pointers := make([]*wire.Step, len(steps))
	for i := range steps {
		pointers[i] = &steps[i]
	}

	p := &predictor{
		agent:   a,
		change:  a.ledger.Change(a.types, a.store.lastApplied, "", pointers), // a dry run has no order id
		changes: map[int]bool{},
		written: map[string]bool{},
		vacated: map[string]bool{},
	}

	predictions := make([]wire.Prediction, len(steps))
	for num, s := range steps {
		if prediction, ok := p.predictWithoutCheck(s); ok {
			predictions[num] = prediction
			continue
		}

		prediction, err := p.predictStep(ctx, num, s)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}

		predictions[num] = p.record(s, prediction, err)
		predictions[num].Warning = strings.Join(p.change.Warnings(num), "; ")
	}

	a.addPathWarnings(ctx, steps, predictions)
	return predictions, nil
}

// predictor predicts the steps of a dry run in order. The machine does not show the effects of earlier steps, so the
// predictor tracks them.
type predictor struct {
	agent   *Agent
	change  *ownership.Change
	changes map[int]bool    // releases whose plan has work to do
	written map[string]bool // paths that earlier steps apply
	vacated map[string]bool // paths that earlier steps remove
}

// predictWithoutCheck handles the steps that must not or cannot be compared with the machine. ok is false for all other
// steps.
func (p *predictor) predictWithoutCheck(s wire.Step) (prediction wire.Prediction, ok bool) {
	c := p.agent.types.Get(s.Type)
	switch {
	case s.Verb == wire.VerbRelease && p.agent.store.isObserved():
		return wire.Prediction{Effect: string(resource.Stays)}, true
	case s.Verb != wire.VerbApply:
		return wire.Prediction{}, s.Verb != wire.VerbRelease && s.Verb != wire.VerbAct
	case c == nil:
		return wire.Prediction{}, false
	case p.agent.isOffLimits(c, s.Want):
		return wire.Prediction{Effect: effectNotRun}, true
	case resourcetype.IsGuard(s.Type, s.Want) && p.agent.hasPassedGuard(s.Type, s.Resource):
		return wire.Prediction{Effect: effectUnchanged}, true
	case isRunner(c):
		return wire.Prediction{Effect: effectUnknown, Detail: "a dry run runs no playbook, not even with --check"}, true
	case p.agent.hasNewCheck(s):
		return wire.Prediction{
			Effect: effectUnknown,
			Detail: "not checked: a dry run runs no check that is new or reads secrets",
		}, true
	case len(s.Want) == 0: // the desired state is withheld, or could not be rendered
		return wire.Prediction{}, true
	case p.vacated[s.Resource] && p.change.Wanted(s.Type, s.Resource, "ensure") != resource.Absent:
		return wire.Prediction{Effect: effectCreated}, true
	}

	return wire.Prediction{}, false
}

// predictStep predicts step num of a dry run by asking its resource type what it would do. An error means that the step
// would fail. The prediction is empty for an action.
func (p *predictor) predictStep(ctx context.Context, num int, s wire.Step) (wire.Prediction, error) {
	c, err := p.agent.resourceType(s.Type)
	if err != nil || s.Verb == wire.VerbAct {
		return wire.Prediction{}, err
	}

	if s.Verb == wire.VerbRelease {
		return p.predictRelease(ctx, num, s)
	}

	if s.Want, err = p.change.Want(ctx, num); err != nil {
		return wire.Prediction{}, err
	}

	// A Previewer can tell, without changing anything, that applying would fail.
	s.Want = withoutValidator(s)
	if previewer, ok := c.(resource.Previewer); ok {
		if err := resource.Preview(p.change.WithPeers(ctx, s.Type), previewer, s.Resource, s.Want); err != nil {
			return wire.Prediction{}, err
		}
	}

	return p.agent.predictApply(ctx, c, s, p.written), nil
}

// predictRelease predicts a step that stops managing a resource.
func (p *predictor) predictRelease(ctx context.Context, num int, s wire.Step) (wire.Prediction, error) {
	plan, err := p.change.Release(ctx, num)
	if err != nil {
		return wire.Prediction{}, err
	}

	if plan.Running && slices.ContainsFunc(s.Restart, func(n int) bool { return p.changes[n] }) {
		plan.Detail = strings.TrimPrefix(plan.Detail+"; restarted, since its files change", "; ")
	}

	p.changes[num] = plan.Do != nil
	return wire.Prediction{Effect: string(plan.Effect), Detail: plan.Detail}, nil
}

// record notes the effect of a step for the later ones, and returns its prediction or planning error with the secrets
// masked.
func (p *predictor) record(s wire.Step, prediction wire.Prediction, err error) wire.Prediction {
	if path.IsAbs(s.Resource) && s.Type != resourcetype.PermissionsName {
		p.written[s.Resource] = s.Verb == wire.VerbApply
		p.vacated[s.Resource] = resource.Effect(prediction.Effect).Gone()
	}

	_, secrets := resourcetype.CutSecrets(p.agent.store.lastApplied(s.Type, s.Resource))
	if err != nil {
		return wire.Prediction{Error: fmt.Sprintf("%.1000s", secrets.MaskError(err))}
	}

	prediction.Detail = secrets.MaskText(prediction.Detail)
	return prediction
}
