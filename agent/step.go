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
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

// stepNote is journaled before an apply, since it cannot be observed afterwards.
type stepNote struct {
	Changes    bool `json:"changes,omitempty"`    // the resource differed from what is wanted
	Running    bool `json:"running,omitempty"`    // the service was running
	Restarting bool `json:"restarting,omitempty"` // the restart has started
}

// apply makes a resource as wanted, unless it is already. It then restarts a service if something that it depends on
// changed. After a crash the whole step is repeated; the note says what the first attempt may have changed.
func (ex *execution) apply(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	var note stepNote
	_, stale := ex.a.enforcer.failedRestart(s.Collection, s.Resource)
	restart := stale || ex.dependencyChanged(s) || ex.a.journal.RestartDue(journal.Key(s.Collection, s.Resource))
	if begun != nil {
		if err := json.Unmarshal(begun.Note, &note); err != nil {
			note = stepNote{Changes: true}
		}
	} else {
		if ex.owned.Records(s.num) {
			if err := call.guard(ctx, "record", func(ctx context.Context) error {
				return ex.owned.Reach(ctx, s.num)
			}); err != nil {
				fail(r, err)
				return nil
			}
		}

		d, err := call.check(ctx, s.Resource, s.Want)
		if err == nil && d.Empty() && !restart {
			if err := call.claim(ctx, s.Resource, s.Want); err != nil {
				fail(r, err)
			}

			return nil
		}

		if err := ex.checkMounts(ctx, s); err != nil {
			fail(r, err)
			return nil
		}

		note.Changes = err != nil || !d.Empty()
		if restart || len(s.Restart) > 0 {
			st, err := call.read(ctx, s.Resource)
			note.Running = err == nil && st["running"] == true
		}

		ex.guard(ctx, func(ctx context.Context) { ex.owned.BeforeApply(ctx, s.num) })
		if err := ex.begin(ctx, s, note); err != nil {
			return err
		}
	}

	d, err := call.apply(ex.owned.WithPeers(ctx, s.Collection), s.Resource, s.Want)
	ex.guard(ctx, func(ctx context.Context) { ex.owned.AfterApply(ctx, s.num) })
	r.Changed = !d.Empty() || (begun != nil && note.Changes)
	if err != nil {
		_, replaced := collection.CutSecrets(ex.a.store.want(s.Collection, s.Resource)) // the machine still has them
		fail(r, replaced.MaskError(err))
		return nil
	}

	if !restart || !note.Running || !wantsRunning(s.Want) {
		return nil
	}

	return ex.restart(ctx, call, s, begun, note, r)
}

// wantsRunning returns false only for a service that is wanted stopped.
func wantsRunning(want json.RawMessage) bool {
	var w struct {
		Running *bool `json:"running"`
	}
	return json.Unmarshal(want, &w) != nil || w.Running == nil || *w.Running
}

// restart restarts a service. If the agent died during the restart and its effect cannot be observed, the
// service is restarted again: that does no harm, whereas running with old settings does.
func (ex *execution) restart(
	ctx context.Context, call caller, s step, begun *journal.Begun, note stepNote, r *wire.StepResult,
) error {
	action := resource.Action{Verb: "restart"}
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
	r.Changed = true
	return nil
}

// act runs an action once. If the agent died during the action, its collection is asked whether it took effect;
// if that cannot be observed, the step is interrupted.
func (ex *execution) act(ctx context.Context, call caller, s step, begun *journal.Begun, r *wire.StepResult) error {
	action := resource.Action{Verb: s.Action, Args: s.Args, Digest: ex.describedDigest(s)}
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
		fail(r, fmt.Errorf("%s have no actions", s.Collection))
		return nil
	}

	if err := ex.checkMounts(ctx, s); err != nil {
		fail(r, err)
		return nil
	}

	if err := ex.begin(ctx, s, nil); err != nil {
		return err
	}

	out, err := call.act(ctx, s.Resource, action)
	r.Output = asJSON(out, r)
	if err != nil {
		fail(r, err)
		return nil
	}

	r.Changed = true
	return nil
}

// describedDigest returns the SHA-256 of the managed file that a step names, or "".
func (ex *execution) describedDigest(s step) string {
	want := ex.a.store.want("files", s.Resource)
	for _, earlier := range ex.steps[:s.num] { // a standalone run watches nothing
		if earlier.Resource == s.Resource && earlier.Collection == "files" && earlier.Verb == wire.VerbApply {
			want = earlier.Want
		}
	}

	var file struct {
		Digest string `json:"digest"`
	}
	_ = json.Unmarshal(want, &file) // there may be no such file
	return file.Digest
}

// begin journals that the step is about to run, after the records of what it may change.
func (ex *execution) begin(ctx context.Context, s step, note any) error {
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

// loggable returns what the log may say about the error of a collection. Its text may quote a program, which may have
// printed secrets that only the orchestrator can mask.
func loggable(err error) string {
	if err == nil {
		return ""
	}

	if exit, ok := errors.AsType[*resource.ExitError](err); ok {
		return fmt.Sprintf("ended with status %d", exit.Code)
	}

	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}

	return "the host's drift or changes have the reason"
}

// caller calls a collection with a timeout, and turns a panic into an error.
type caller struct {
	log   *slog.Logger
	c     resource.Collection
	limit time.Duration
	// interruptible says that calls end with their context.
	interruptible bool
}

// guard runs one call. It continues when ctx ends: a step that has started is finished.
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
	err = k.guard(ctx, "apply", func(ctx context.Context) error {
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
