package agent

import (
	"context"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

const interruptedText = "interrupted: the agent stopped while this ran, and the change was canceled since; " +
	"check the machine before you retry it"

// resolveCanceledStep fills in the result of the step that was running when the agent died, if its order has been
// canceled in the meantime. It finds out whether the step took effect, but never repeats it.
func resolveCanceledStep(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) {
	tookEffect := false
	var err error
	if s.Verb == wire.VerbAct {
		tookEffect, err = call.done(ctx, s.Resource, resource.Action{Verb: s.Action, Args: s.Args}, begun.At)
	} else if s.Verb == wire.VerbApply && !isRunner(call.c) {
		var d resource.Diff
		d, err = call.check(ctx, s.Resource, s.Want)
		tookEffect = d.Empty()
	}

	switch {
	case err == nil && tookEffect:
		r.Changed = true
	case err == nil && s.Verb == wire.VerbAct:
		r.Status = wire.StatusSkipped
		r.Error = "canceled: it had no effect yet"
	default:
		r.Status = wire.StatusInterrupted
		r.Error = interruptedText
	}
}
