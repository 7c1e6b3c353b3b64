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

	return ex.a.keepingEdits(call, s.Resource, ex.owned.Records(s.num), note)
}

// keepingEdits is like execution.keepingEdits, for the resource id. isRecorded is as in edits.Step.
func (a *Agent) keepingEdits(call caller, id string, isRecorded bool, note *string) caller {
	subject := edits.Step{Type: call.c, ID: id, Last: a.store.lastApplied(call.c.Name(), id), IsRecorded: isRecorded}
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
