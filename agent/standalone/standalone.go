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
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Options configures Apply.
type Options struct {
	Path        string // of the application's document or folder; "-" is Stdin
	Settings    []Setting
	State       string // the agent's state directory; Apply writes only to its directory "standalone"
	DryRun      bool   // change nothing, not even State
	RunChecks   bool   // a dry run runs the checks of commands
	Diff        bool   // print how contents differ
	Confined    bool   // the collections work below another root
	StepTimeout time.Duration
	Guard       *risky.Guard // undoes a risky change if this process dies; may be nil
	// Facts returns the facts of the machine. Only applications of format 2 call it.
	Facts func() (map[string]any, error)
	// Collections opens the collections. They get the contents of files from the given function.
	Collections func(contents func(digest string) ([]byte, error)) (all []resource.Collection, closeAll func(), err error)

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
	dir         string // of the application's history and journal
	history     history
	stored      []byte // the history on the disk
	generated   []byte // the content of generatedFile, if it has new secrets
	steps       []wire.Step
	contents    map[string][]byte // rendered, by digest
	secret      []string          // sorted paths of the files that read secrets
	collections resource.Set
	executor    *agent.Local // nil in a dry run
	summary     Summary
}

// Apply makes the machine as an application describes it, and prints what it does. Invalid input is an error and
// changes nothing. A step that fails is no error: the summary counts it, and the later steps are skipped. When ctx
// ends, Apply finishes the running step.
func Apply(ctx context.Context, o Options) (_ Summary, err error) {
	r := &run{Options: o, contents: map[string][]byte{}, collections: resource.Set{}}
	if r.description, err = load(o.Path, o.Stdin); err != nil {
		return r.summary, err
	}

	if err := r.addSettings(o.Settings, o.Stdin); err != nil {
		return r.summary, err
	}

	if err := r.addFacts(o.Facts); err != nil {
		return r.summary, err
	}

	for _, w := range r.warnings {
		fmt.Fprintln(o.Stderr, "warning:", w)
	}

	r.dir = filepath.Join(o.State, "standalone", archive.FileName(r.app.Name, ".d"))
	if !o.DryRun {
		unlock, err := lockState(r.dir)
		if err != nil {
			return r.summary, err
		}
		defer unlock()
	}

	if r.history, r.stored, err = readHistory(r.dir); err != nil {
		return r.summary, err
	}

	if err := r.addGenerated(); err != nil {
		return r.summary, err
	}

	if o.Confined {
		r.dropDeclaredOwners()
	}

	all, closeAll, err := o.Collections(r.content)
	if err != nil {
		return r.summary, err
	}
	defer closeAll()

	for _, c := range all {
		r.collections[c.Name()] = c
	}

	if o.DryRun {
		if err = r.plan(ctx); err == nil {
			err = r.runSteps(ctx)
		}
	} else {
		err = r.execute(ctx, all)
	}

	if err == nil {
		r.printSummary()
	}

	return r.summary, err
}

// lockState creates the directory of an application, and excludes other runs of all applications until unlock is
// called.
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

// execute ends an interrupted run, and then plans and runs the steps.
func (r *run) execute(ctx context.Context, all []resource.Collection) (err error) {
	r.executor, err = agent.OpenLocal(agent.LocalOptions{
		Log:         r.Log,
		Dir:         r.dir,
		Enrolled:    r.State,
		Collections: all,
		StepTimeout: r.StepTimeout,
		Guard:       r.Guard,
	})
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, r.executor.Close()) }()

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

	if err = errors.Join(err, r.noteUndone("The last change", undone)); err != nil || r.summary.Failed > 0 {
		return err
	}

	if err := r.plan(ctx); err != nil {
		return err
	}

	if r.generated != nil { // before the machine gets them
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

	undone, err = r.executor.Confirm(ctx)
	if undone != "" {
		r.summary.Failed = r.summary.Failed + r.summary.Changed
		r.summary.Changed = 0
	}

	if err = errors.Join(err, r.noteUndone("The change", undone)); err != nil {
		return err
	}

	if err := r.executor.Finish(); err != nil || r.summary.Failed > 0 {
		return err
	}

	h := &r.history
	h.Installed = true
	h.Applied = h.Attempted
	h.Done = nil
	h.SecretFiles = r.secret
	h.Rotated = false
	return r.saveHistory()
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

// plan sets the steps: all resources, then the handlers that are due. A template that cannot be rendered is an error.
func (r *run) plan(ctx context.Context) error {
	r.rows.Add(&model.OrgKey{OrgID: r.app.OrgID, Seed: []byte(r.history.Seed)})
	settings, err := plan.Resolve(r.rows, r.app.OrgID, r.context.HostID, r.app.ID)
	if err != nil {
		return err
	}

	draft := plan.Converge(r.rows, r.context,
		r.history.attempt(&r.expanded().Document, plan.Computed(r.rows, r.context, settings)))
	r.steps = make([]wire.Step, 0, len(draft.Tasks))
	timed := map[string]string{}
	for i, t := range draft.Tasks {
		if t.Fail != "" {
			return fmt.Errorf(
				"%s\nNothing was changed. If a setting is missing, give it with --set KEY=VALUE or --secret KEY=FILE",
				r.mask(t.Fail))
		}

		if t.Secret {
			r.secret = append(r.secret, t.Resource)
		}

		content, rendered := draft.Contents[i]
		if !rendered {
			content, _ = state.Content(r.rows, r.app.OrgID, t.Content)
		}

		r.contents[t.Content] = content
		s := wire.Step{
			Collection: t.Collection,
			Resource:   t.Resource,
			Verb:       wire.Verb(t.Verb),
			Want:       t.Want,
			Content:    t.Content,
			Action:     t.Action,
			Args:       t.Args,
			Restart:    t.Restart,
			Origin:     wire.Origin(t.Origin),
			Notifies:   t.Notifies,
			Handles:    t.Handles,
			IfNotified: t.IfNotified,
		}

		if t.Risky != nil {
			s.Risky = &wire.Risky{Timeout: t.Risky.Timeout, Check: t.Risky.Check, Undo: t.Risky.Undo}
		}

		if t.Inputs != "" { // the template prints the time, which alone is no reason to write the file
			key := r.history.digest(t.Resource, t.Inputs)
			last := s
			last.Content = r.history.Timed[key]
			if last.Content != "" && r.countUnchangedFiles(ctx, []wire.Step{last}) == 1 {
				s = last
			}

			timed[key] = s.Content
		}

		done := s.Verb == wire.VerbAct && slices.Contains(r.history.Done, actionKey(s))
		s.IfNotified = s.IfNotified || done
		if !done || s.Handles != "" { // actions come last, so Restart stays valid
			r.steps = append(r.steps, s)
		}
	}

	r.history.Timed = timed
	if r.history.Installed && r.app.Document.Format != model.Format2 {
		leaveRestartsToHandlers(r.steps)
	}

	slices.Sort(r.secret)
	r.history.SecretFiles = slices.Compact(slices.Sorted(slices.Values(append(r.history.SecretFiles, r.secret...))))
	return nil
}

// leaveRestartsToHandlers keeps changed files from restarting a service that a handler restarts or reloads.
func leaveRestartsToHandlers(steps []wire.Step) {
	handled := map[string]bool{}
	for i, s := range slices.Backward(steps) {
		switch {
		case s.Collection != model.TypeServices:
		case s.Verb == wire.VerbAct:
			handled[s.Resource] = true
		case handled[s.Resource]:
			steps[i].Restart = nil
		}
	}
}
