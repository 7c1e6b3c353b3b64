package risky

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxListed limits each list of a report.
const maxListed = 12

// rollback is one attempt to undo a change. It may be repeated after it was interrupted.
type rollback struct {
	*Machine
	r       *Record
	entries []entry // in the order of their steps
	change  *ownership.Change
	steps   map[phase]int // of change
	edits   *edits.Store

	putBack, ran, left []string
}

// phase identifies a step of undoing: a service is first stopped, and restored after its files.
type phase struct {
	num    int
	action string
}

// undo reverts a pending risky change as far as possible, writes a report into r, and marks the change as ended. A
// reason that r already has takes precedence over rejection. Steps that cannot be reverted are listed in the report. An
// error means only that the outcome could not be stored. The caller holds the lock.
func (m *Machine) undo(ctx context.Context, r *Record, rejection Rejection) error {
	if r.Reason == "" {
		r.Rejection = rejection
	}

	r.Left = map[int]string{}
	if r.EditNotes == nil {
		r.EditNotes = map[int]string{}
	}

	// Only the first line is logged. The rest may quote a program's output.
	why, details, _ := strings.Cut(r.Reason, "\n")
	m.Log.Warn("undoing a change", "what", r.Title, "reason", why)

	// Store the reason first, so that the decision stands even if this process dies.
	_ = os.Remove(m.path(reserveFile)) // frees the disk space that was reserved for this
	_ = m.save(r)                      // a full disk must not keep the machine cut off
	u := &rollback{Machine: m, r: r, steps: map[phase]int{}, edits: edits.NewStore(m.State, m.Log)}
	if err := u.load(); err != nil {
		u.left = append(u.left, "what was recorded: "+err.Error())
	}

	u.undoAll(context.WithoutCancel(ctx))
	r.Partial = len(u.left) > 0
	r.Report = "undone: " + why
	if r.Partial {
		r.Report = "undone in part: " + why
	}

	r.Report += r.accessWarning()
	r.Report += reportLine("put back", u.putBack) + reportLine("then", u.ran) + reportLine("not undone", u.left)
	if details != "" {
		r.Report += "\ncause: " + details
	}

	m.Log.Warn("a change was undone", "what", r.Title, "putBack", u.putBack, "notUndone", len(u.left))

	// Ask the guard process to restart the agent if it is gone, or was started with the files that are now reverted.
	if !m.Standalone && r.isGuarded() && (r.Resumed || r.PID != os.Getpid()) {
		_ = os.WriteFile(m.path(restartFile), nil, 0o600) // end reports a full disk
	}

	// The lock is kept until the outcome is stored. Otherwise the change would be undone again, or be confirmed although
	// it is gone.
	err := m.end(r)
	if err == nil || m.Standalone {
		return err
	}

	m.Log.Error("cannot record that a risky change was undone; retrying", "error", err)
	return retry(ctx, func(context.Context) error { return m.end(r) })
}

// reportLine returns a line of a report, or "".
func reportLine(title string, items []string) string {
	if len(items) == 0 {
		return ""
	}

	return "\n" + title + ": " + shortList(items)
}

func shortList(items []string) string {
	if more := len(items) - maxListed; more > 0 {
		items = append(items[:maxListed:maxListed], fmt.Sprintf("and %d more", more))
	}

	return strings.Join(items, ", ")
}

// load reads the entries of the steps that have started, and prepares the releases that revert them. If some entries
// are unreadable, it loads the others and returns an error.
func (u *rollback) load() error {
	ledger, err := ownership.Open(u.path(beforeDir), u.Log)
	if err != nil {
		return err
	}

	err = u.readEntries()
	u.keepAccess(ledger)
	u.change = ledger.Undo(u.Types, u.applied, u.releaseSteps())
	return err
}

// readEntries reads as many entries as it can, and returns the last error.
func (u *rollback) readEntries() error {
	files, err := os.ReadDir(u.path(entriesDir))
	for _, f := range files {
		if filepath.Ext(f.Name()) != "" { // a temporary file, whose step never started
			continue
		}

		var e entry
		if readErr := readJSON(filepath.Join(u.path(entriesDir), f.Name()), &e); readErr != nil {
			err = readErr
			continue
		}

		u.entries = append(u.entries, e)
	}

	return err
}

// releaseSteps returns the steps that roll back a risky change by releasing each recorded resource, which restores its
// snapshot. They are in reverse order of the change, except that resources which an undo command needs come last. A
// service gets an extra step that stops it before its files are restored. The steps are indexed in u.steps.
func (u *rollback) releaseSteps() []*wire.Step {
	var steps []*wire.Step
	add := func(e entry, action string) {
		u.steps[phase{e.Num, action}] = len(steps)
		steps = append(steps, &wire.Step{
			Type:     e.Type,
			Resource: e.Resource,
			Verb:     wire.VerbRelease,
			Action:   action,
		})
	}

	for _, e := range slices.Backward(u.entries) {
		if e.Type == services {
			add(e, wire.ActionStop)
		}

		if e.Recorded && !u.holdsUndoProgram(e) {
			add(e, "")
		}
	}

	for _, e := range slices.Backward(u.entries) {
		if e.Recorded && u.holdsUndoProgram(e) {
			add(e, "")
		}
	}

	return steps
}

// applied implements ownership.Watched.
func (u *rollback) applied(resourceType, id string) json.RawMessage {
	for _, e := range u.entries {
		if e.Resource == id && e.Type == resourceType && e.Want != nil {
			return e.Want
		}
	}

	return nil
}

// holdsUndoProgram reports whether a step added the program of an undo command, or a directory above it. These are
// removed last.
func (u *rollback) holdsUndoProgram(e entry) bool {
	return e.Added && filepath.IsAbs(e.Resource) && slices.ContainsFunc(u.r.Marks, func(mark wire.Risky) bool {
		return len(mark.Undo) > 0 && strings.HasPrefix(mark.Undo[0]+"/", e.Resource+"/")
	})
}

// undoAll reverts the change. It restores the resources in reverse order, and then makes the old state effective by
// repeating restarts and scripts in their original order. Failures go into the report and do not stop it.
func (u *rollback) undoAll(ctx context.Context) {
	u.restoreResources(ctx)

	for _, e := range u.entries {
		switch {
		case e.Type == services:
			u.try(ctx, e, u.restoreService)
		case e.isOldContainer():
			u.try(ctx, e, u.restore)
		case e.Builds:
			u.try(ctx, e, u.rebuild)
		case e.Action.Verb != "":
			u.try(ctx, e, u.rerun)
		}
	}

	for _, id := range u.r.Restart {
		u.try(ctx, entry{Num: -1, Type: services, Resource: id, Action: resource.Action{Verb: "restart"}}, u.repeat)
	}

	// After a reboot, even services that the change never restarted are running with the new files.
	if u.r.Rebooted {
		u.restartBootedServices(ctx)
	}

	u.runUndoCommands(ctx)

	// The programs of the undo commands are no longer needed.
	for _, e := range slices.Backward(u.entries) {
		if u.holdsUndoProgram(e) {
			u.try(ctx, e, u.restore)
		}
	}
}

// isOldContainer reports whether a step has changed a container that existed. Like a service, it follows its files.
func (e entry) isOldContainer() bool { return e.Type == resourcetype.Containers && !e.Added }

// restoreResources goes through the steps backward. It stops the services that the change started, and restores the
// other resources, except the ones that an undo command needs.
func (u *rollback) restoreResources(ctx context.Context) {
	// A resource may need one that is restored later, as a directory needs its owner, so failures get a second attempt.
	var failed, postponed []entry
	firstAttempt := func(ctx context.Context, e entry) error { //nolint:unparam // try needs this signature
		if u.restore(ctx, e) != nil {
			failed = append(failed, e)
		}

		return nil
	}

	for _, e := range slices.Backward(u.entries) {
		switch {
		case e.Type == services:
			u.try(ctx, e, u.stopService)
		case e.Type == resourcetype.Virtualenvs && !e.Added: // it may have to be built from the old requirements
			postponed = append(postponed, e)
		case e.Action.Verb == "" && !u.holdsUndoProgram(e) && !e.isOldContainer() && !e.Builds:
			u.try(ctx, e, firstAttempt)
		}
	}

	for _, e := range slices.Concat(failed, postponed) {
		u.try(ctx, e, u.restore)
	}
}

// restartBootedServices restarts the services whose step the change never reached. A reboot has started them with the
// new files anyway.
func (u *rollback) restartBootedServices(ctx context.Context) {
	for _, id := range u.r.Services {
		if slices.ContainsFunc(u.entries, func(e entry) bool { return e.Resource == id }) {
			continue
		}

		restart := entry{Num: -1, Type: services, Resource: id, Action: resource.Action{Verb: "try-restart"}}
		u.try(ctx, restart, u.repeat)
	}
}

// runUndoCommands runs each distinct undo command of the risky steps once.
func (u *rollback) runUndoCommands(ctx context.Context) {
	for i, mark := range u.r.Marks {
		sameCommand := func(other wire.Risky) bool { return slices.Equal(other.Undo, mark.Undo) }
		if len(mark.Undo) == 0 || slices.ContainsFunc(u.r.Marks[:i], sameCommand) {
			continue
		}

		command := entry{Num: -1, Type: executables, Resource: quote(mark.Undo)}
		u.try(ctx, command, func(ctx context.Context, e entry) error {
			u.ran = append(u.ran, "run "+e.Resource)
			return u.run(ctx, mark.Undo)
		})
	}
}

// try calls f with a time limit. An error or a panic goes into the report, and does not keep other steps from being
// undone.
func (u *rollback) try(ctx context.Context, e entry, f func(context.Context, entry) error) {
	ctx, cancel := context.WithTimeout(ctx, u.timeLimit(e))
	defer cancel()

	var err error
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a bug in the agent: %v", p)
		}

		if err == nil {
			return
		}

		u.left = append(u.left, fmt.Sprintf("%s (%v)", e.name(), err))
		if e.Num >= 0 && e.Action.Verb == "" && len(u.r.Left) < maxListed+len(u.r.Kept) {
			u.r.Left[e.Num] = err.Error()
		}
	}()
	err = f(ctx, e)
}

// timeLimit returns how long undoing a step may take.
func (u *rollback) timeLimit(e entry) time.Duration {
	if scheduler, ok := u.Types.Get(e.Type).(resource.Scheduler); ok && e.Builds {
		_, timeout := scheduler.Schedule(e.Previous)
		return timeout + minSlowStep
	}

	return cmp.Or(u.r.Limit(wire.Step{Type: e.Type, Risky: &wire.Risky{}}), minSlowStep)
}

// name returns a path, or the kind and id of another resource.
func (e entry) name() string {
	if d, ok := resourcetype.Get(e.Type); ok {
		return d.Noun + " " + e.Resource
	}

	if filepath.IsAbs(e.Resource) {
		return e.Resource
	}

	return strings.TrimSuffix(e.Type, "s") + " " + e.Resource
}

// release brings a resource to its snapshot.
func (u *rollback) release(ctx context.Context, e entry, action string) (resource.Plan, error) {
	if !e.Recorded {
		return resource.Plan{}, errors.New("its resource type can't restore it")
	}

	p, err := u.change.Release(ctx, u.steps[phase{e.Num, action}])
	if err != nil || p.Do == nil {
		return p, err
	}

	// Someone may have edited the resource since the step, for example to repair the service that it broke.
	subject := edits.Step{Type: u.Types.Get(e.Type), ID: e.Resource, Last: e.Want, IsRollback: true}
	note, err := u.edits.Protect(ctx, subject, p.Do)
	if note != "" {
		u.r.EditNotes[e.Num] = note
	}

	return p, err
}

// restore returns a resource to its snapshot. A snapshot cannot bring back everything, such as a removed package or
// user, so if the resource does not match its previous desired state afterward, that state is applied too. The error
// says why the resource is not as it was, with secrets masked.
func (u *rollback) restore(ctx context.Context, e entry) error {
	if e.Migrates && !e.Added {
		return errors.New("its new image may have changed the data in its volumes")
	}

	members := u.membersOf(ctx, e)

	// This restores the snapshot, and p says what was done. The empty action means a full restore, and not just stopping a
	// service.
	p, err := u.release(ctx, e, "")
	switch c := u.Types.Get(e.Type); {
	case e.Previous != nil && !matches(ctx, c, e.Resource, e.Previous):
		_, err = resource.Apply(ctx, c, e.Resource, e.Previous)
	case e.Previous != nil && !e.Recorded: // there is no snapshot, but it matches its previous desired state
		err = nil
	case err != nil: // returned below
		// In the remaining cases the restore returned no error, but the resource is still not as it was. e.Added means that
		// it did not exist before the change.
	case p.InUse:
		err = errors.New(p.Detail)
	case p.Effect == resource.Missing && !e.Added:
		err = errors.New("it was removed")
	case p.Lost != "":
		err = errors.New(p.Lost)
	case p.Do == nil && !e.Added && e.Type == "packages":
		err = errors.New("it keeps its present version")
	}

	if err == nil {
		u.noteAccess(ctx, e, members)
		u.putBack = append(u.putBack, e.name())
	}

	_, previous := resourcetype.CutSecrets(e.Previous)
	_, wanted := resourcetype.CutSecrets(e.Want)
	return wanted.MaskError(previous.MaskError(err))
}

// stopService stops a service that did not run before, while it has the files with which it was started.
func (u *rollback) stopService(ctx context.Context, e entry) error {
	p, err := u.release(ctx, e, wire.ActionStop)
	if err == nil && p.Do != nil {
		u.putBack = append(u.putBack, e.name())
	}

	return err
}

// restoreService returns a service to its earlier state after its files were restored. It starts a service that was
// running before, or restarts or reloads one that is still running.
func (u *rollback) restoreService(ctx context.Context, e entry) error {
	p, err := u.release(ctx, e, "")
	switch {
	case err != nil || e.Added:
		return err
	case p.Running:
		e.Action.Verb = cmp.Or(e.Action.Verb, "restart")
		return u.repeat(ctx, e)
	case p.Do != nil:
		u.putBack = append(u.putBack, e.name())
	case !slices.Contains(u.putBack, e.name()) && u.followsResource(e) && e.Action.Verb != "": // a one-shot service
		return errors.Join(u.repeat(ctx, e), u.stopService(ctx, e))
	}

	return nil
}

// followsResource reports whether an earlier step of the change modified a resource, as opposed to running an action.
func (u *rollback) followsResource(e entry) bool {
	return slices.ContainsFunc(u.entries, func(other entry) bool { return other.Num < e.Num && other.Action.Verb == "" })
}

// repeat runs the action of a step again. It skips the agent's own service, which only the guard restarts.
func (u *rollback) repeat(ctx context.Context, e entry) error {
	if IsAgent(e.Type, e.Resource) && !u.Standalone {
		return nil
	}

	u.ran = append(u.ran, strings.TrimPrefix(e.Action.Verb, "try-")+" "+e.name())
	_, err := u.act(ctx, e.Type, e.Resource, e.Action)
	return err
}

// rebuild runs the old version of a command for the restored code. A command that ran because of its check runs only if
// the check fails again.
func (u *rollback) rebuild(ctx context.Context, e entry) error {
	if e.Previous == nil {
		return errors.New("the old version doesn't have this command")
	}

	if e.Action.Verb != "" {
		return u.repeat(ctx, e)
	}

	diff, err := resource.Apply(ctx, u.Types.Get(e.Type), e.Resource, e.Previous)
	if !diff.Empty() {
		u.ran = append(u.ran, "run "+e.name())
	}

	return err
}

// rerun runs a script of the change again. The script made the new files effective, so it should do the same for the
// restored ones. rerun does nothing if the change has an undo command. It returns an error if repeating cannot help,
// for example because the change itself installed the script.
func (u *rollback) rerun(ctx context.Context, e entry) error {
	if slices.ContainsFunc(u.r.Marks, func(mark wire.Risky) bool { return len(mark.Undo) > 0 }) {
		return nil
	}

	added := slices.ContainsFunc(u.entries, func(other entry) bool { return other.Added && other.Resource == e.Resource })
	risky := slices.ContainsFunc(u.entries, func(other entry) bool {
		return other.Risky && other.Num <= e.Num && other.Type != "firewall" // rules need no script
	})
	activatesFiles := (risky || e.Handles) && u.followsResource(e)
	if added || e.Once || !activatesFiles {
		return errors.New("only a command in risky.undo can undo what this script did")
	}

	return u.repeat(ctx, e)
}
