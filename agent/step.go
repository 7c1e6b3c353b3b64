package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// stepNote is journaled before a resource is changed. It holds what a repetition after a crash needs to know but can no
// longer observe.
type stepNote struct {
	Changes    bool `json:"changes,omitempty"`    // the resource differed from what is wanted
	Running    bool `json:"running,omitempty"`    // the service was running
	Starts     bool `json:"starts,omitempty"`     // the service was stopped, and is declared as running
	Restarting bool `json:"restarting,omitempty"` // the restart has started
}

// apply runs a step that brings a resource to its desired state, unless it is already there. If the resource is a
// running service whose files have changed, apply then restarts it.
//
// Applying is idempotent, so a step that a crash interrupted (begun is non-nil) is repeated, unless it belongs to a
// resource.Runner. A failure of the step goes into r. A returned error means that the step has no outcome, for example
// because the agent is stopping.
func (ex *execution) apply(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	if begun != nil && isRunner(call.c) {
		r.Status = wire.StatusInterrupted
		r.Error = "interrupted: the agent stopped while this was running; retry the change to run it again"
		return nil
	}

	// s is a copy, so the agent still watches for the declared attributes only.
	if err := call.guard(ctx, "prepare", func(ctx context.Context) (err error) {
		s.Want, err = ex.prepareWant(ctx, call.c, s)
		return err
	}); err != nil {
		fail(r, err)
		return nil
	}

	// A restart may also be left over from a drift correction or an earlier order that failed.
	_, restartFailed := ex.a.enforcer.failedRestart(s.Type, s.Resource)
	needsRestart := restartFailed || ex.dependencyChanged(s) ||
		ex.a.journal.RestartDue(journal.Key(s.Type, s.Resource))

	// The note says how the resource was before the first attempt, which cannot be observed after a crash.
	var note stepNote
	if begun == nil {
		var hasWork bool
		note, hasWork = ex.prepareApply(ctx, call, s, needsRestart, r)
		if !hasWork {
			setOutput(s, ex.owned.Warnings(s.num), r)
			return nil
		}

		if err := ex.beginBatch(ctx, call, s, note, r); err != nil || r.Status != wire.StatusOK {
			return err
		}
	} else if json.Unmarshal(begun.Note, &note) != nil {
		note = stepNote{Changes: true} // the note is unreadable, so assume a change
	}

	call = ex.keepingEdits(call, s, &r.Remarks.EditNote)

	// ex.owned keeps the records from which an uninstall restores the original state.
	diff, err := call.apply(ex.owned.WithPeers(ctx, s.Type), s.Resource, s.Want)
	ex.recordBrought(ctx, s)

	// The interrupted attempt may have done all the work, and left no difference for this one.
	r.Changed = !diff.Empty() || (begun != nil && note.Changes)
	if err != nil {
		// The machine still has the previous secrets, so the error may quote them.
		_, oldSecrets := resourcetype.CutSecrets(ex.a.store.want(s.Type, s.Resource))
		fail(r, oldSecrets.MaskError(err))
		return nil
	}

	ex.addApplyOutput(ctx, s, diff.Summary, r)
	if note.Starts {
		ex.noteStart(s)
	}

	// A service that this step has just started has already read the new files.
	if !needsRestart || !note.Running || !wantsRunning(s.Want) {
		return nil
	}

	return ex.restart(ctx, call, s, begun, note, r)
}

// prepareWant checks a step against what was applied before, records what it newly manages, and returns the attributes
// that it has to apply. After an error, the step must not run.
func (ex *execution) prepareWant(ctx context.Context, c resource.Type, s step) (json.RawMessage, error) {
	previous := ex.a.store.lastApplied(s.Type, s.Resource)
	if err := resource.CheckTransition(ctx, c, s.Resource, previous, s.Want); err != nil {
		return nil, err
	}

	if err := ex.owned.RecordMemberships(ctx, s.num); err != nil {
		return nil, err
	}

	if err := ex.owned.RecordAttributes(ctx, s.num); err != nil {
		return nil, err
	}

	if err := ex.owned.ExtendRecord(ctx, s.num); err != nil {
		return nil, err
	}

	return ex.owned.Want(ctx, s.num)
}

// prepareApply examines a resource before the first attempt to apply it, and returns the note to journal. hasWork is
// false if the step is already over: the resource needs neither a change nor a restart, or the step has failed and r
// says why.
func (ex *execution) prepareApply(
	ctx context.Context, call caller, s step, needsRestart bool, r *wire.StepResult,
) (note stepNote, hasWork bool) {
	if err := ex.recordOriginal(ctx, call, s); err != nil {
		fail(r, err)
		return note, false
	}

	// A check that fails does not fail the step. The apply is attempted anyway, and reports its own error.
	diff, err := call.check(ctx, s.Resource, s.Want)
	note.Changes = err != nil || !diff.Empty() || isRunner(call.c)
	if !note.Changes && !needsRestart && !diff.IsUncertain {
		// Nothing has to change, but some resource types must still note what they now manage.
		if err := call.claim(ctx, s.Resource, s.Want); err != nil {
			fail(r, err)
		}

		return note, false
	}

	if err := ex.checkMounts(ctx, s); err != nil {
		fail(r, err)
		return note, false
	}

	// Only a service that was already running needs a restart, and after the apply that can no longer be seen.
	if needsRestart || len(s.Restart) > 0 || ex.hasServiceHandler(s) {
		state, err := call.read(ctx, s.Resource)
		note.Starts = err == nil && state["running"] == false && declaresRunning(s.Want)

		// Applying leaves a service that waits for its socket alone, so it takes a restart to try its new files.
		staysIdle := note.Starts && state["idle"] == true && !note.Changes
		note.Running = staysIdle || (err == nil && state["running"] == true)
	}

	ex.guard(ctx, func(ctx context.Context) { ex.owned.BeforeApply(ctx, s.num) })
	return note, true
}

// wantsRunning reports whether a desired state lets a service run. It is false only for "running": false.
func wantsRunning(want json.RawMessage) bool {
	var w struct {
		Running *bool `json:"running"`
	}
	return json.Unmarshal(want, &w) != nil || w.Running == nil || *w.Running
}

// declaresRunning reports whether a desired state has "running": true.
func declaresRunning(want json.RawMessage) bool {
	var w struct {
		Running bool `json:"running"`
	}
	return json.Unmarshal(want, &w) == nil && w.Running
}

// restart restarts the service of a step, after journaling that it is about to. If the agent died during an earlier
// restart and the resource type cannot confirm that it happened, the service is restarted again: a second restart is
// harmless, but running with old settings is not.
//
// A failure of the restart goes into r. A returned error means that its start could not be journaled.
func (ex *execution) restart(
	ctx context.Context, call caller, s step, begun *journal.Begun, note stepNote, r *wire.StepResult,
) error {
	action := resource.Action{Verb: "restart", Args: s.Want}
	if begun != nil && note.Restarting {
		if done, err := call.done(ctx, s.Resource, action, begun.At); err == nil && done {
			r.Changed = true
			return nil
		}
	}

	note.Restarting = true
	if err := ex.begin(ctx, s, note); err != nil {
		return err
	}

	out, err := call.act(ctx, s.Resource, action)
	if err != nil {
		r.Output = asJSON(out, r)
		fail(r, fmt.Errorf("restart: %w", err))
		return nil
	}

	ex.a.enforcer.forgetFailedRestart(s.Resource)
	if !r.Changed && s.Verb == wire.VerbApply {
		r.Output = asJSON(resource.Output{Stdout: "restarted"}, r)
		r.Remarks.Restarted = true
	}

	r.Changed = true
	return nil
}

// act runs the action of a step, such as a script, at most once. If the agent died during the action (begun is
// non-nil), act asks the resource type whether it took effect, and runs it again only if it certainly did not. If that
// is unknown, the step is reported as interrupted.
//
// A failure of the action goes into r. A returned error means that its start could not be journaled.
func (ex *execution) act(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	action := resource.Action{Verb: s.Action, Args: s.Args, Digest: ex.desiredDigest(s)}
	if begun != nil {
		done, err := call.done(ctx, s.Resource, action, begun.At)
		switch {
		case err == nil && done:
			r.Changed = true
			return nil
		case err != nil:
			r.Status = wire.StatusInterrupted
			r.Error = "interrupted: the agent stopped while this was running, and its effect cannot be observed; " +
				"run it again if that is safe"
			if !errors.Is(err, resource.ErrOutcomeUnknown) {
				r.Error += " (" + err.Error() + ")"
			}

			return nil
		}
	}

	if _, ok := call.c.(resource.Actor); !ok {
		fail(r, fmt.Errorf("%s have no actions", s.Type))
		return nil
	}

	if err := ex.checkMounts(ctx, s); err != nil {
		fail(r, err)
		return nil
	}

	// Journal the start first. Otherwise a crash could make the action run twice.
	if err := ex.begin(ctx, s, nil); err != nil {
		return err
	}

	out, err := call.act(ctx, s.Resource, action)
	r.Output = asJSON(out, r)
	if err != nil {
		fail(r, err)

		// A script that was stopped may have done any part of its work.
		if s.Action == executables.Run && errors.Is(err, context.DeadlineExceeded) {
			r.Status = wire.StatusInterrupted
		}

		return nil
	}

	r.Changed = true
	return nil
}

// desiredDigest returns the SHA-256 that the managed file at a step's resource path should have, or "" if there is no
// such file. An earlier step of this order takes precedence over the stored expectation.
func (ex *execution) desiredDigest(s step) string {
	want := ex.a.store.want("files", s.Resource)
	for _, earlier := range ex.steps[:s.num] { // a standalone run watches nothing
		if earlier.Resource == s.Resource && earlier.Type == "files" && earlier.Verb == wire.VerbApply {
			want = earlier.Want
		}
	}

	var file struct {
		Digest string `json:"digest"`
	}
	_ = json.Unmarshal(want, &file) // there may be no such file
	return file.Digest
}

// begin journals that a step is about to change the machine. Everything needed to revert the change reaches the disk
// first. note may be nil. If the agent dies during the step, the next run finds note in journal.Begun.
func (ex *execution) begin(ctx context.Context, s step, note any) error {
	if s.unjournaled {
		return ex.recordForUndo(ctx, s)
	}

	if err := ex.recordServices(ctx, s); err != nil {
		return err
	}

	if err := ex.recordForUndo(ctx, s); err != nil {
		return err
	}

	if err := ex.a.retryWrite(ctx, ex.a.ledger.Sync); err != nil {
		return err
	}

	var raw json.RawMessage
	if note != nil {
		data, err := json.Marshal(note)
		if err != nil {
			return fmt.Errorf("encode the note of a step: %w", err)
		}

		raw = data
	}

	return ex.a.retryWrite(ctx, func() error { return ex.a.journal.Begin(ex.order.ID, s.num, time.Now(), raw) })
}

// loggable returns a summary of a resource type's error that is safe to log. The full text may quote a program's
// output, with secrets that only the orchestrator can mask.
func loggable(err error) string {
	if err == nil {
		return ""
	}

	if exit, ok := errors.AsType[*resource.ExitError](err); ok {
		return fmt.Sprintf("exited with status %d", exit.Code)
	}

	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}

	return "the host's drift or changes have the reason"
}

// caller calls a resource type with a timeout, and turns a panic into an error.
type caller struct {
	log   *slog.Logger
	c     resource.Type
	limit time.Duration
	// interruptible makes calls end when their context is canceled. Otherwise only limit ends them.
	interruptible bool
	// protect, unless it is nil, wraps the calls that may overwrite manual edits.
	protect func(ctx context.Context, change func(context.Context) error) error
}

// guard calls f, which reads or changes resources, with the time limit, and turns a panic into an error. what names the
// call in the log. Unless k is interruptible, f keeps running when ctx is canceled, so that stopping the agent does not
// leave a step half done.
func (k caller) guard(ctx context.Context, what string, f func(ctx context.Context) error) (err error) {
	if !k.interruptible {
		ctx = context.WithoutCancel(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, k.limit)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			name := "(one of several)"
			if k.c != nil {
				name = k.c.Name()
			}

			k.log.Error("a collection panicked", "collection", name, "call", what, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("a bug in the agent's collection %s: %v", name, p)
		}
	}()

	err = f(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("not finished within %s: %w", k.limit, err)
	}

	return err
}

func (k caller) read(ctx context.Context, id string) (st resource.State, err error) {
	err = k.guard(ctx, "read", func(ctx context.Context) error {
		st, err = k.c.Read(ctx, id)
		return err
	})

	return st, err
}

func (k caller) claim(ctx context.Context, id string, want json.RawMessage) error {
	c, ok := k.c.(resource.Claimer)
	if !ok {
		return nil
	}

	return k.guard(ctx, "claim", func(ctx context.Context) error { return resource.Claim(ctx, c, id, want) })
}

func (k caller) check(ctx context.Context, id string, want json.RawMessage) (d resource.Diff, err error) {
	err = k.guard(ctx, "check", func(ctx context.Context) error {
		d, err = resource.Check(ctx, k.c, id, want)
		return err
	})

	return d, err
}

func (k caller) apply(ctx context.Context, id string, want json.RawMessage) (d resource.Diff, err error) {
	err = k.change(ctx, "apply", func(ctx context.Context) error {
		d, err = resource.Apply(ctx, k.c, id, want)
		return err
	})

	return d, err
}

func (k caller) act(ctx context.Context, id string, action resource.Action) (out resource.Output, err error) {
	actor, ok := k.c.(resource.Actor)
	if !ok {
		return out, fmt.Errorf("%s have no actions", k.c.Name())
	}

	err = k.guard(ctx, action.Verb, func(ctx context.Context) error {
		out, err = actor.Act(ctx, id, action)
		return err
	})

	return out, err
}

func (k caller) done(ctx context.Context, id string, action resource.Action, started int64) (done bool, err error) {
	actor, ok := k.c.(resource.Actor)
	if !ok {
		return false, resource.ErrOutcomeUnknown
	}

	err = k.guard(ctx, "done", func(ctx context.Context) error {
		done, err = actor.Done(ctx, id, action, started)
		return err
	})

	return done, err
}
