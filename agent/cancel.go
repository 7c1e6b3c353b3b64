package agent

import (
	"context"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

const interruptedText = "interrupted: the agent stopped while this ran, and the change was canceled since; " +
	"check the machine before you retry it"

// canceled fills in the result of a step of a canceled order that was running when the agent died. It checks the step,
// but does not repeat it.
func canceled(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) {
	took := false
	err := error(nil)
	if s.Verb == wire.VerbAct {
		took, err = call.done(ctx, s.Resource, resource.Action{Verb: s.Action, Args: s.Args}, begun.At)
	} else if s.Verb == wire.VerbApply {
		var d resource.Diff
		d, err = call.check(ctx, s.Resource, s.Want)
		took = d.Empty()
	}

	switch {
	case err == nil && took:
		r.Changed = true
	case err == nil && s.Verb == wire.VerbAct:
		r.Status = wire.StatusSkipped
		r.Error = "canceled: it had no effect yet"
	default:
		r.Status = wire.StatusInterrupted
		r.Error = interruptedText
	}
}
