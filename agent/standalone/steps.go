package standalone

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/collection"
)

// finding is what a step has to do.
type finding struct {
	sentence string // "": nothing
	diff     string
	err      error // of the check
}

// runSteps checks each step, and runs it if it has something to do, unless this is a dry run.
func (r *run) runSteps(ctx context.Context) error {
	due, err := journal.ListRestartsDue(r.dir)
	if err != nil {
		return err
	}

	changed := make([]bool, len(r.steps))
	changedCollections := map[string]bool{}
	next := 0 // first step that may have something to do
	for i, s := range r.steps {
		restart := len(s.Restart) > 0 && (due[journal.Key(s.Collection, s.Resource)] ||
			slices.ContainsFunc(s.Restart, func(n int) bool { return changed[n] }))
		skipping := !r.DryRun && r.summary.Failed > 0
		var f finding
		if !skipping && i > next {
			next = i + r.countUnchangedFiles(ctx, r.steps[i:])
		}

		if !skipping && i == next && (!s.IfNotified || due[s.Handles]) {
			f = r.check(ctx, s, restart)
		}

		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("stopped before step %d of %d: %w", i+1, len(r.steps), context.Cause(ctx))
		case s.IfNotified && !due[s.Handles]:
			r.pass()
		case errors.Is(f.err, resource.ErrUnavailable), errors.Is(f.err, errNotChecked):
			r.summary.Skipped++
			r.print("skipped", s, skipReason(f.err))
			r.pass()
		case !r.DryRun && (skipping || restart || f.sentence != "" || f.err != nil):
			// The executor keeps account of pending restarts.
			if changed[i], err = r.runStep(ctx, s, f); err != nil {
				return err
			}
		case f.err != nil && !mayBeProvided(s, changedCollections):
			r.summary.Failed++
			r.print("failed", s, r.mask(f.err.Error()))
		case f.err != nil || f.sentence != "":
			if f.err != nil {
				f.sentence = "can be checked only after the changes above: " + r.mask(f.err.Error())
			}

			r.summary.Changed++
			changed[i] = true
			changedCollections[s.Collection] = true
			r.print("would change", s, f.sentence)
			r.printText(f.diff)
		default:
			r.summary.Unchanged++
			r.pass()
		}

		for _, key := range s.Notifies {
			due[key] = due[key] || changed[i]
		}
	}

	return nil
}

// errNotChecked stands for the result of a command's check in a dry run, which should run nothing that the application
// brings.
var errNotChecked = errors.New("not checked: add --run-checks to run its check")

func skipReason(err error) string {
	if errors.Is(err, errNotChecked) {
		return err.Error()
	}

	return resource.ErrUnavailable.Error()
}

// hasCheck reports whether a step applies a command that has a check.
func hasCheck(s wire.Step) bool {
	var c collection.Command
	return s.Collection == collection.Commands && json.Unmarshal(s.Want, &c) == nil && c.Check != ""
}

// countUnchangedFiles returns how many of the first steps are files that are as described. It checks them concurrently.
func (r *run) countUnchangedFiles(ctx context.Context, steps []wire.Step) int {
	ctx, cancel := context.WithTimeout(ctx, r.StepTimeout)
	defer cancel()
	return firstFailure(len(steps), func(i int) bool {
		if steps[i].Collection != model.TypeFiles {
			return false
		}

		d, err := r.collections[model.TypeFiles].Check(ctx, steps[i].Resource, agent.WantOf(steps[i]))
		return err == nil && d.Empty()
	})
}

// mayBeProvided reports whether changes in these collections may bring what a step lacks, such as the owner of a file
// or the unit of a service.
func mayBeProvided(s wire.Step, changed map[string]bool) bool {
	return (len(changed) > 0 && model.IsEntryType(s.Collection)) ||
		changed[model.TypeGroups] || changed[model.TypeUsers] ||
		changed[model.TypeRepositories] || changed[model.TypePackages] ||
		(s.Collection == model.TypeServices && changed[model.TypeFiles])
}

func (r *run) pass() {
	if !r.DryRun {
		r.executor.Pass()
	}
}

// check compares a step with the machine.
func (r *run) check(ctx context.Context, s wire.Step, restart bool) finding {
	c := r.collections.Get(s.Collection)
	if s.Verb == wire.VerbAct {
		if r.Confined && s.Collection == model.TypeServices {
			return finding{err: resource.ErrUnavailable}
		}

		return finding{sentence: s.Action + " (handler)"}
	}

	if r.DryRun && !r.RunChecks && hasCheck(s) {
		return finding{err: errNotChecked}
	}

	ctx, cancel := context.WithTimeout(ctx, r.StepTimeout)
	defer cancel()

	d, err := resource.Check(ctx, c, s.Resource, agent.WantOf(s))
	if p, ok := c.(resource.Previewer); ok && r.DryRun && err == nil && !d.Empty() {
		err = resource.Preview(ctx, p, s.Resource, s.Want)
	}

	switch {
	case err != nil:
		return finding{err: err}
	case !d.Empty():
		return r.describe(ctx, s, d)
	case restart:
		if found, err := c.Read(ctx, s.Resource); err == nil && found["running"] == true {
			return finding{sentence: "restart, since files of the application changed"}
		}
	}

	return finding{}
}

// runStep runs a step and prints its outcome.
func (r *run) runStep(ctx context.Context, s wire.Step, f finding) (changed bool, err error) {
	result, err := r.executor.Run(ctx)
	switch {
	case err != nil:
		return false, err
	case result.Status == wire.StatusSkipped:
		r.summary.Skipped++
	case result.Status != wire.StatusOK:
		r.summary.Failed++
		r.print("failed", s, r.mask(result.Error))
	case result.Changed:
		r.summary.Changed++
		r.print("changed", s, cmp.Or(f.sentence, "applied"))
		r.printText(f.diff)
	default:
		r.summary.Unchanged++
	}

	r.printOutput(result)
	return result.Changed, r.noteAction(s, result)
}
