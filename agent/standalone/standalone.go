// Package standalone applies an application to this machine without an orchestrator. It plans with package plan and
// executes with package agent, so an application does the same here as on an enrolled host. See DESIGN.md.
package standalone

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Options configures Apply.
type Options struct {
	// Path is the application's document or directory, or "-" for Stdin.
	Path        string
	Settings    []Setting
	State       string // the agent's state directory; Apply writes only to its directory "standalone"
	DryRun      bool   // change nothing, not even State
	RunChecks   bool   // a dry run runs the checks of commands
	Diff        bool   // print how contents differ
	Confined    bool   // the resource types work below another root
	StepTimeout time.Duration
	Guard       *risky.Guard // undoes a risky change if this process dies; may be nil
	// Facts returns the facts of the machine. It is called only for an application that is a template.
	Facts func() (map[string]any, error)
	// Types opens the resource types. They get the contents of files from the given function.
	Types func(contents func(digest string) ([]byte, error)) (all []resource.Type, closeAll func(), err error)

	Log            *slog.Logger
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// Summary counts the steps of a run by their outcomes. In a dry run, Changed would change something, and Failed would
// fail or cannot be checked.
type Summary struct{ Changed, Unchanged, Failed, Skipped int }

// run is the state of Apply.
type run struct {
	Options
	*description
	dir       string // of the application's history and journal
	history   history
	stored    []byte // the history on the disk
	generated []byte // the content of generatedFile, if it has new secrets
	steps     []wire.Step
	secret    []string // sorted paths of the files that read secrets
	types     resource.Set
	executor  *agent.Local // nil in a dry run
	summary   Summary
}

// Apply brings this machine to the desired state of one application, and prints what it does. With o.DryRun, it only
// prints what it would do.
//
// Invalid input is an error and changes nothing. A step that fails is not an error: the summary counts it, and the
// later steps are skipped. If ctx ends, Apply finishes the running step first.
func Apply(ctx context.Context, o Options) (Summary, error) {
	ctx = resource.WithConcurrency(ctx, 1)
	r := &run{Options: o, types: resource.Set{}}
	if err := r.loadInput(); err != nil {
		return r.summary, err
	}

	r.dir = filepath.Join(o.State, "standalone", archive.FileName(r.app.Name, ".d"))
	if !o.DryRun {
		unlock, err := lockState(r.dir)
		if err != nil {
			return r.summary, err
		}

		defer unlock()
	}

	var err error
	if r.history, r.stored, err = readHistory(r.dir); err != nil {
		return r.summary, err
	}

	// Fill in the parameters that generate a secret, with the same values as in earlier runs.
	if err := r.addGenerated(); err != nil {
		return r.summary, err
	}

	// Below another root directory, the application's accounts cannot be created, so they cannot own files.
	if o.Confined {
		r.dropDeclaredOwners()
	}

	all, closeAll, err := o.Types(r.content)
	if err != nil {
		return r.summary, err
	}

	defer closeAll()

	for _, c := range all {
		r.types[c.Name()] = c
	}

	if o.DryRun {
		err = r.preview(ctx)
	} else {
		err = r.execute(ctx, all)
	}

	if err == nil {
		r.printSummary()
	}

	return r.summary, err
}

// loadInput loads the application, the settings and the facts, and prints any warnings about them.
func (r *run) loadInput() (err error) {
	if r.description, err = load(r.Path, r.Stdin); err != nil {
		return err
	}

	if err := r.addSettings(r.Settings, r.Stdin); err != nil {
		return err
	}

	if err := r.addFacts(r.Facts); err != nil {
		return err
	}

	for _, warning := range r.warnings {
		fmt.Fprintln(r.Stderr, "warning:", warning)
	}

	return nil
}

// preview plans the steps of a dry run and prints what they would do.
func (r *run) preview(ctx context.Context) error {
	if err := r.plan(ctx); err != nil {
		return err
	}

	return r.runSteps(ctx)
}

// lockState creates an application's state directory dir and locks its parent, which excludes concurrent runs of any
// application until unlock is called. It fails instead of waiting for another run.
func lockState(dir string) (unlock func(), err error) {
	// Below another root, the directories above the state may be resources or lie above some.
	err = errors.Join(os.MkdirAll(filepath.Join(dir, "../../.."), 0o755), os.MkdirAll(dir, 0o700))
	if err != nil {
		return nil, fmt.Errorf("the state directory cannot be created; name another with --state: %w", err)
	}

	lock, err := os.Open(filepath.Dir(dir))
	if err != nil {
		return nil, err
	}

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("another muster-agent apply is using %s; wait until it ends: %w", lock.Name(), err)
	}

	return func() {
		// A forked child keeps the lock of a closed file until it executes its program.
		_ = syscall.Flock(int(lock.Fd()), syscall.LOCK_UN)
		_ = lock.Close()
	}, nil
}

func (r *run) content(digest string) ([]byte, error) {
	content, ok := r.contents[digest]
	if !ok {
		return nil, fmt.Errorf("the application has no content %.12s", digest)
	}

	return content, nil
}

// execute applies the application to this machine. It cleans up after an interrupted run, plans and runs the steps, and
// keeps or reverts the change. The history marks the settings as applied only if every step succeeded, so that
// the handlers (actions such as a reload) of a failed run are still due next time. A failed step is counted in
// r.summary, and is not an error.
func (r *run) execute(ctx context.Context, all []resource.Type) (err error) {
	r.executor, err = agent.OpenLocal(agent.LocalOptions{
		Log:         r.Log,
		Dir:         r.dir,
		Enrolled:    r.State,
		Types:       all,
		StepTimeout: r.StepTimeout,
		Guard:       r.Guard,
		Waiting: func(units []string) {
			fmt.Fprintln(r.Stderr, "Checking the health of", r.mask(strings.Join(units, ", ")))
		},
	})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, r.executor.Close()) }()

	// Stop if the last run died in an action whose effect is unknown, so that the user can check the machine.
	if err := r.recoverLastRun(ctx); err != nil || r.summary.Failed > 0 {
		return err
	}

	if err := r.plan(ctx); err != nil {
		return err
	}

	// Store new secrets before the machine gets them, or a crash would lose them.
	if r.generated != nil {
		if err := r.executor.WriteFile(generatedFile, r.generated); err != nil {
			return err
		}
	}

	if err := r.saveHistory(); err != nil {
		return err
	}

	r.executor.Begin(r.steps)
	if err := r.runSteps(ctx); err != nil {
		return err
	}

	if err := r.conclude(ctx); err != nil {
		return err
	}

	if err := r.executor.Finish(); err != nil || r.summary.Failed > 0 {
		return err
	}

	r.history.markSucceeded(r.secret)
	return r.saveHistory()
}

// recoverLastRun cleans up after a run that was killed. An interrupted action whose effect is unknown counts as a
// failure, so that the user can check the machine before it runs again.
func (r *run) recoverLastRun(ctx context.Context) error {
	undone, err := r.executor.RecoverRisky(ctx)
	if err != nil {
		return err
	}

	err = r.executor.Recover(ctx, func(s wire.Step, result wire.StepResult) error {
		if s.Verb == wire.VerbAct && result.Status == wire.StatusInterrupted {
			r.summary.Failed++
			r.print("failed", s,
				"interrupted: the last run died while this ran; check the machine, since the next apply runs it again")
		}

		return r.noteAction(s, result)
	})

	return errors.Join(err, r.noteUndone("The last change", undone))
}

// conclude keeps or reverts the change. After a rollback, the steps that changed something count as failed.
func (r *run) conclude(ctx context.Context) error {
	outcome, err := r.executor.Conclude(ctx)
	if outcome.Undone != "" {
		r.summary.Failed = max(r.summary.Failed+r.summary.Changed, 1)
		r.summary.Changed = 0
	}

	if outcome.Unhealthy != "" {
		r.summary.Failed = max(r.summary.Failed, 1)
		fmt.Fprintln(r.Stdout, r.mask(outcome.Unhealthy))
	}

	for _, warning := range outcome.Warnings {
		fmt.Fprintln(r.Stdout, r.mask(warning))
	}

	return errors.Join(err, r.noteUndone("The change", outcome.Undone))
}

// noteUndone prints the report of a risky change that was undone, and makes its handlers due again. It does nothing
// without a report.
func (r *run) noteUndone(change, report string) error {
	if report == "" {
		return nil
	}

	fmt.Fprintln(r.Stdout, change, "was", r.mask(report))
	r.history.Done = nil
	return r.saveHistory()
}

// noteAction remembers an action that succeeded, so that it is not repeated if a later step fails.
func (r *run) noteAction(s wire.Step, result wire.StepResult) error {
	if s.Verb != wire.VerbAct || s.IfNotified || result.Status != wire.StatusOK {
		return nil
	}

	r.history.Done = append(r.history.Done, actionKey(s))
	return r.saveHistory()
}

// saveHistory writes the history if it has changed.
func (r *run) saveHistory() error {
	data := model.ToJSON(r.history)
	if bytes.Equal(data, r.stored) {
		return nil
	}

	r.stored = data
	return r.executor.WriteFile(historyFile, data)
}

// plan renders the application and sets r.steps: all resources, followed by the handlers (actions such as a reload)
// that are due. It omits the actions that already succeeded in an earlier, failed run with the same settings. It also
// updates r.history in memory. A template that cannot be rendered is an error.
func (r *run) plan(ctx context.Context) error {
	// Password salts are derived from this key. The stored seed keeps the hashes the same from run to run.
	r.rows.Add(&model.OrgKey{OrgID: r.app.OrgID, Seed: []byte(r.history.Seed)})
	settings, err := resolve.ForApplication(r.rows, r.app.OrgID, r.installation.HostID, r.app.ID)
	if err != nil {
		return err
	}

	triggers := r.history.attempt(&r.expanded().Document, plan.WithComputedDefaults(r.rows, r.installation, settings))
	r.markPlainFiles()
	draft := plan.Converge(revision.ViewOf(r.rows, r.installation.HostID), r.installation, triggers)
	r.steps = make([]wire.Step, 0, len(draft.Tasks))
	timed := map[string]string{}
	for i, task := range draft.Tasks {
		if task.Fail != "" {
			return fmt.Errorf(
				"%s\nNothing was changed. If a setting is missing, pass it with --set KEY=VALUE or --secret KEY=FILE",
				r.mask(task.Fail))
		}

		if task.Once {
			return fmt.Errorf("the command %s has once, which needs a server to choose the host that runs it: "+
				"replace once with a check. Nothing was changed", task.Origin.Name)
		}

		if task.Secret {
			r.secret = append(r.secret, task.Resource)
		}

		// A file that is not a template has its content in the state. Steps for other resources have none.
		if content, rendered := draft.Contents[i]; rendered {
			r.contents[task.Content] = content
		} else if r.contents[task.Content] == nil {
			r.contents[task.Content], _ = state.Content(r.rows, r.app.OrgID, task.Content)
		}

		if task.Type == resourcetype.Playbooks {
			r.addTreeContents(r.contents[task.Content])
		}

		step := stepOf(task)
		if task.Inputs != "" {
			// task.Inputs is set if the template prints the time, so that its output differs on every run. If the other inputs
			// are the same and the file still has the content from the last run, keep that content instead of rewriting it.
			key := r.history.digest(task.Resource, task.Inputs)
			step.Content = r.preferPreviousContent(ctx, step, r.history.Timed[key])
			timed[key] = step.Content
		}

		r.addStep(step)
	}

	r.history.Timed = timed

	// A changed file normally restarts the application's services. After the first installation, some applications leave
	// that to their handlers where they cover the service.
	if r.history.Installed && r.app.Document.Behavior.HandlersRestart {
		leaveRestartsToHandlers(r.steps)
	}

	slices.Sort(r.secret)

	// Until this run has succeeded, both the old and the new files may contain secrets.
	r.history.SecretFiles = slices.Compact(slices.Sorted(slices.Values(append(r.history.SecretFiles, r.secret...))))
	return nil
}

// addTreeContents makes the files in the manifest of a playbook's tree available to the resource types.
func (r *run) addTreeContents(manifest []byte) {
	entries, _ := resourcetype.ParseManifest(manifest) // loadTree has written it
	for _, digest := range resourcetype.PlaybookContents(entries) {
		r.contents[digest], _ = state.Content(r.rows, r.app.OrgID, digest)
	}
}

// stepOf converts a task from the planner to a step for the executor.
func stepOf(task model.Task) wire.Step {
	step := wire.Step{
		Type:       task.Type,
		Resource:   task.Resource,
		Verb:       wire.Verb(task.Verb),
		Want:       task.Want,
		Content:    task.Content,
		Action:     task.Action,
		Args:       task.Args,
		Restart:    task.Restart,
		Origin:     wire.Origin(task.Origin),
		Notifies:   task.Notifies,
		Handles:    task.Handles,
		IfNotified: task.IfNotified,
		Builds:     task.Builds,
	}

	if task.Risky != nil {
		step.Risky = &wire.Risky{Timeout: task.Risky.Timeout, Check: task.Risky.Check, Undo: task.Risky.Undo}
	}

	return step
}

// preferPreviousContent returns the digest previous if the file on the machine already matches the step with that
// content. Otherwise it returns the digest of the step's own content.
func (r *run) preferPreviousContent(ctx context.Context, step wire.Step, previous string) string {
	withPrevious := step
	withPrevious.Content = previous
	if previous != "" && r.countUnchangedFiles(ctx, []wire.Step{withPrevious}) == 1 {
		return previous
	}

	return step.Content
}

// addStep appends a step to the plan. An action that has already succeeded is dropped, or made conditional if a changed
// resource can still notify it. The other actions follow the services, so dropping one does not shift the indexes in
// Step.Restart.
func (r *run) addStep(step wire.Step) {
	if step.Verb == wire.VerbAct && slices.Contains(r.history.Done, actionKey(step)) {
		if step.Handles == "" {
			return
		}

		step.IfNotified = true
	}

	r.steps = append(r.steps, step)
}

// leaveRestartsToHandlers keeps changed files from restarting a service that a handler restarts or reloads.
func leaveRestartsToHandlers(steps []wire.Step) {
	handled := map[string]bool{}
	for i, s := range slices.Backward(steps) {
		switch {
		case s.Type != model.TypeServices:
		case s.Verb == wire.VerbAct:
			handled[s.Resource] = true
		case handled[s.Resource]:
			steps[i].Restart = nil
		}
	}
}
