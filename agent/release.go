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
	"github.com/muster-hq/muster/internal/collection"
)

// maxReleaseTexts limits the releases of an order that fail without ending it, and those that report why their resource
// stays.
const maxReleaseTexts = 50

// guard calls collections with a timeout, and turns a panic into an error.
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

	return ex.a.ledger.Change(ex.a.collections, ex.a.store.want, ex.order.ID, steps)
}

// recordOriginals records the resources that the order is the first to manage. They are on disk before a step begins.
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

// saveOriginals brings the records up to date when all steps have ended, and puts back what has no successor.
func (ex *execution) saveOriginals(ctx context.Context) error {
	releases := ex.markPutBack()

	// first, while a failed successor is as it was recorded
	ex.guard(ctx, func(ctx context.Context) { ex.owned.End(ctx, ex.results) })
	ex.putBack(ctx, releases)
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

// endsOrder reports whether the steps after a result are skipped. A resource that cannot be restored does not keep the
// others from it.
func (ex *execution) endsOrder(r wire.StepResult) bool {
	if r.Status != wire.StatusError || ex.steps == nil || ex.expired {
		return r.Status != wire.StatusOK
	}

	ex.failures++
	s := ex.steps[r.Step]
	if s.IfNotified && ex.steps[len(ex.steps)-1].Verb == wire.VerbRelease { // a handler must not prevent an uninstallation
		return false
	}

	return s.Verb != wire.VerbRelease || s.Action == wire.ActionStop || ex.failures >= maxReleaseTexts
}

// release puts back what the agent found. It restarts a service that keeps running if its files changed. After a crash
// the step is planned again.
func (ex *execution) release(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	if err := ex.checkMounts(ctx, s); err != nil { // what is on the mount would stay there
		fail(r, err)
		return nil
	}

	var p resource.Plan
	err := call.guard(ctx, "restore", func(ctx context.Context) (err error) {
		p, err = ex.owned.Release(ctx, s.num)
		return err
	})

	r.Changed = begun != nil
	if err == nil && p.Do != nil {
		if err := ex.begin(ctx, s, nil); err != nil {
			return err
		}

		err = call.guard(ctx, "restore", p.Do)
		r.Changed = r.Changed || err == nil
	}

	if err == nil && r.Changed {
		err = ex.repairSuccessors(ctx, call, s)
	}

	_, secrets := collection.CutSecrets(ex.a.store.want(s.Collection, s.Resource))
	if err != nil {
		fail(r, secrets.MaskError(err))
		return nil
	}

	if p.InUse && ex.remarks < maxReleaseTexts {
		ex.remarks++
		r.Output = asJSON(resource.Output{Stdout: "stays: " + secrets.MaskText(p.Detail)}, r)
	}

	if !p.Running || (!ex.dependencyChanged(s) && !ex.a.journal.RestartDue(journal.Key(s.Collection, s.Resource))) {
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
		if err == nil {
			part, err = wire.Compress(out)
		}

		return err
	})
	if err != nil {
		return errorAnswer(err)
	}

	return wire.Answer{Part: part}
}

func (a *Agent) predict(ctx context.Context, steps []wire.Step) ([]wire.Prediction, error) {
	list := make([]*wire.Step, len(steps))
	for i := range steps {
		list[i] = &steps[i]
	}

	change := a.ledger.Change(a.collections, a.store.want, "", list)
	out := make([]wire.Prediction, len(steps))
	changes := map[int]bool{}

	// paths, by earlier steps
	written := map[string]bool{}
	vacated := map[string]bool{}
	for i, s := range steps {
		var p resource.Plan
		c, err := a.collection(s.Collection)
		isEntry := err == nil && s.Verb == wire.VerbApply && collection.Has(s.Collection)
		if a.hasNewCheck(s) {
			out[i] = wire.Prediction{
				Effect: "unknown",
				Detail: "not checked: a dry run runs no check that is new or reads secrets",
			}

			continue
		}

		if isEntry && len(s.Want) == 0 { // it has secrets, or could not be rendered
			continue
		}

		if isEntry && vacated[s.Resource] && change.Wanted(s.Collection, s.Resource, "ensure") != resource.Absent {
			out[i].Effect = "created"
			continue
		}

		if isEntry {
			s.Want = withoutValidator(s)
		}

		if previewer, ok := c.(resource.Previewer); ok && s.Verb == wire.VerbApply {
			err = resource.Preview(change.WithPeers(ctx, s.Collection), previewer, s.Resource, s.Want)
		} else if err == nil && s.Verb == wire.VerbRelease {
			p, err = change.Release(ctx, i)
		}

		if isEntry && err == nil {
			p = a.predictApply(ctx, c, s, written)
		}

		if path.IsAbs(s.Resource) {
			written[s.Resource] = s.Verb == wire.VerbApply
			vacated[s.Resource] = p.Effect.Gone()
		}

		_, secrets := collection.CutSecrets(a.store.want(s.Collection, s.Resource))
		p.Detail = secrets.MaskText(p.Detail)
		err = secrets.MaskError(err)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			out[i].Error = fmt.Sprintf("%.1000s", err)
			continue
		case p.Running && slices.ContainsFunc(s.Restart, func(n int) bool { return changes[n] }):
			p.Detail = strings.TrimPrefix(p.Detail+"; restarted, since its files change", "; ")
		}

		out[i] = wire.Prediction{Effect: string(p.Effect), Detail: p.Detail}
		changes[i] = p.Do != nil
	}

	return out, nil
}
