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
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// finding is the result of comparing a step with the machine.
type finding struct {
	sentence string // "": nothing
	diff     string
	err      error // of the check
}

// runSteps compares each step with the machine, and runs the ones that have something to do. A dry run only prints
// them. After a failure in a real run, the executor decides which steps to skip. Outcomes are counted in r.summary, and
// an error means that the run could not continue.
func (r *run) runSteps(ctx context.Context) error {
	due, err := journal.ListRestartsDue(r.dir)
	if err != nil {
		return err
	}

	w := &stepWalker{run: r, due: due, changed: make([]bool, len(r.steps)), changedTypes: map[string]bool{}}
	for i, s := range r.steps {
		found := w.examine(ctx, i)
		if ctx.Err() != nil {
			return fmt.Errorf("stopped before step %d of %d: %w", i+1, len(r.steps), context.Cause(ctx))
		}

		if err := w.handle(ctx, i, found); err != nil {
			return err
		}

		// A step that changed something triggers its handlers, which come later in the list.
		for _, key := range s.Notifies {
			due[key] = due[key] || w.changed[i]
		}
	}

	return nil
}

// stepWalker is the state that runSteps carries from one step to the next.
type stepWalker struct {
	*run
	due          map[string]bool // pending restarts and notifications
	changed      []bool          // by step; in a dry run, whether it would change something
	changedTypes map[string]bool // resource types in which a dry run would change something
	nextToCheck  int             // first step that may have something to do
}

// needsRestart reports whether a step's service must restart because its files changed, in this run or an earlier one.
func (w *stepWalker) needsRestart(s wire.Step) bool {
	if len(s.Restart) == 0 {
		return false
	}

	return w.due[journal.Key(s.Type, s.Resource)] ||
		slices.ContainsFunc(s.Restart, func(n int) bool { return w.changed[n] })
}

// isSkipping reports whether a failure has ended the run. A dry run continues, so that it shows all problems.
func (w *stepWalker) isSkipping() bool { return !w.DryRun && w.summary.Failed > 0 }

// isIdleHandler reports whether a step is a handler that nothing has notified.
func (w *stepWalker) isIdleHandler(s wire.Step) bool { return s.IfNotified && !w.due[s.Handles] }

// examine compares step i with the machine. The finding is empty if there is nothing to do or no need to check.
func (w *stepWalker) examine(ctx context.Context, i int) finding {
	if !w.DryRun {
		if diff, ok := w.executor.Batched(); ok {
			return w.describe(ctx, w.steps[i], diff)
		}
	}

	if w.isSkipping() {
		return finding{}
	}

	// Most steps are usually unchanged files, so look ahead and check a whole stretch of them in parallel.
	if i > w.nextToCheck {
		w.nextToCheck = i + w.countUnchangedFiles(ctx, w.steps[i:])
	}

	s := w.steps[i]
	if i < w.nextToCheck || w.isIdleHandler(s) {
		return finding{}
	}

	return w.check(ctx, s, w.needsRestart(s))
}

// handle runs, skips or reports step i according to its finding, and counts the outcome.
func (w *stepWalker) handle(ctx context.Context, i int, found finding) (err error) {
	s := w.steps[i]
	hasWork := found.sentence != "" || found.err != nil
	switch {
	case w.isIdleHandler(s):
		w.pass()
	case errors.Is(found.err, resource.ErrUnavailable), errors.Is(found.err, errNotChecked):
		w.summary.Skipped++
		w.print("skipped", s, skipReason(found.err))
		w.pass()
	case !w.DryRun && (hasWork || w.isSkipping() || w.needsRestart(s)):
		// Even a step that will be skipped goes to the executor, which keeps track of pending restarts.
		w.changed[i], err = w.runStep(ctx, s, found)
	case hasWork:
		w.reportDryRun(i, found)
	default:
		w.summary.Unchanged++
		w.pass()
	}

	return err
}

// reportDryRun prints that step i would change something or would fail. A check that fails is not counted as a failure
// if an earlier change may provide what is missing.
func (w *stepWalker) reportDryRun(i int, found finding) {
	s := w.steps[i]
	if found.err != nil {
		if !mayBeProvided(s, w.changedTypes) {
			w.summary.Failed++
			w.print("failed", s, w.mask(found.err.Error()))
			return
		}

		found.sentence = "can be checked only after the changes above: " + w.mask(found.err.Error())
	}

	w.summary.Changed++
	w.changed[i] = true
	w.changedTypes[s.Type] = true
	w.print("would change", s, found.sentence)
	w.printText(found.diff)
}

// errNotChecked replaces the result of a command's check in a dry run, which must not run the application's programs.
var errNotChecked = errors.New("not checked: add --run-checks to run its check")

func skipReason(err error) string {
	if errors.Is(err, errNotChecked) {
		return err.Error()
	}

	return resource.ErrUnavailable.Error()
}

// hasCheck reports whether a step applies a command that has a check or is a guard.
func hasCheck(s wire.Step) bool {
	var c resourcetype.Command
	return s.Type == resourcetype.Commands && json.Unmarshal(s.Want, &c) == nil && (c.Check != "" || c.Guard)
}

// countUnchangedFiles returns how many steps at the start of steps are files that are already in their desired state.
// It checks and claims them concurrently.
func (r *run) countUnchangedFiles(ctx context.Context, steps []wire.Step) int {
	ctx, cancel := context.WithTimeout(ctx, r.StepTimeout)
	defer cancel()

	ctx, closeDirs := sys.WithOpenDirs(ctx)
	defer closeDirs()

	return firstFailure(len(steps), func(i int) bool {
		if steps[i].Type != model.TypeFiles {
			return false
		}

		d, err := resource.Check(ctx, r.types[model.TypeFiles], steps[i].Resource, agent.WantOf(steps[i]))
		return err == nil && d.Empty() && r.claim(ctx, steps[i]) == nil
	})
}

// claim lets a resource type take its notes about a step that has nothing to do, and so never reaches the executor.
func (r *run) claim(ctx context.Context, s wire.Step) error {
	// Without an uninstall, a claim on a key that was already there would protect it from exclusive sets forever.
	claimer, ok := r.types.Get(s.Type).(resource.Claimer)
	if !ok || r.DryRun || s.Type == "sshkeys" {
		return nil
	}

	return resource.Claim(ctx, claimer, s.Resource, s.Want)
}

// mayBeProvided reports whether changes in these resource types may bring what a step lacks, such as the owner of a
// file or the unit of a service.
func mayBeProvided(s wire.Step, changed map[string]bool) bool {
	return (len(changed) > 0 && model.IsEntryType(s.Type)) ||
		changed[model.TypeGroups] || changed[model.TypeUsers] ||
		changed[model.TypeRepositories] || changed[model.TypePackages] ||
		(s.Type == model.TypeServices && changed[model.TypeFiles])
}

func (r *run) pass() {
	if !r.DryRun {
		r.executor.Pass()
	}
}

// check compares a step with the machine, and describes what it has to do. The finding is empty if there is nothing. An
// action always has something to do. restart means that the step's service must restart if it is running.
//
// In a dry run, check also asks the resource type whether the change would work. It does not run the check program of a
// command resource then, unless RunChecks is set. In a real run, it claims a resource that needs no change.
func (r *run) check(ctx context.Context, s wire.Step, restart bool) finding {
	c := r.types.Get(s.Type)
	if s.Verb == wire.VerbAct {
		if r.Confined && s.Type == model.TypeServices {
			return finding{err: resource.ErrUnavailable} // services cannot be controlled below another root directory
		}

		return finding{sentence: s.Action + " (handler)"}
	}

	if _, isRunner := c.(resource.Runner); isRunner && !r.DryRun && !r.Confined {
		return finding{sentence: "run"}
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

	return finding{err: r.claim(ctx, s)}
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
