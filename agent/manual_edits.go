package agent

import (
	"context"
	"strings"

	"github.com/muster-hq/muster/agent/edits"
)

// keepingEdits returns a caller that saves the manual edits which it overwrites in a step's resource, and adds the
// names of the copies to note.
func (ex *execution) keepingEdits(call caller, s step, note *string) caller {
	if ex.isStandalone {
		return call
	}

	last, isWatched := ex.a.store.get(s.Type, s.Resource)
	return ex.a.keepingEdits(call, edits.Step{
		ID:              s.Resource,
		IsRecorded:      ex.owned.Records(s.num),
		PredatesRestore: isWatched && last.Epoch < ex.order.Epoch,
	}, note)
}

// keepingEdits is like execution.keepingEdits, for any resource. It fills in the Type and Last of subject.
func (a *Agent) keepingEdits(call caller, subject edits.Step, note *string) caller {
	subject.Type = call.c
	subject.Last = a.store.lastApplied(call.c.Name(), subject.ID)
	call.protect = func(ctx context.Context, change func(context.Context) error) error {
		added, err := a.edits.Protect(ctx, subject, change)
		*note = joinNotes(*note, added)
		return err
	}

	return call
}

func joinNotes(first, second string) string { return strings.Trim(first+", "+second, ", ") }

// change is like guard, for a call that may overwrite or delete files.
func (k caller) change(ctx context.Context, what string, f func(ctx context.Context) error) error {
	if k.protect == nil {
		return k.guard(ctx, what, f)
	}

	return k.guard(ctx, what, func(ctx context.Context) error { return k.protect(ctx, f) })
}
