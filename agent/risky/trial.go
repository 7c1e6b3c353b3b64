package risky

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	minStep     = 20 * time.Second // a risky step may take this long, however short the timeout is
	minSlowStep = 10 * time.Minute // the same for a step that downloads or is not risky
	// settleTime is the delay before the first check. Network managers and daemons keep working after their restart has
	// returned.
	settleTime = 2 * time.Second
	retryPause = time.Second
	guardDelay = 30 * time.Second // the guard leaves undoing to a living agent for this long
)

const reserveSize = 1 << 20 // bytes

// Resource types that are treated specially.
const (
	services    = "services"
	executables = "executables"
)

// CanceledReason is why a canceled change is undone.
const CanceledReason = "the change was canceled"

func rejectionAfterReboot() Rejection {
	return Rejection{Reason: "the machine was restarted before the change was confirmed", Rebooted: true}
}

// ErrNotBegun is returned by Trial.Before for a step that must not run.
var ErrNotBegun = errors.New("not begun, since it could not be undone")

// entry describes a step that has begun.
type entry struct {
	Num      int
	Type     string
	Resource string
	Action   resource.Action // only of wire.VerbAct
	Risky    bool
	Recorded bool            // the ledger has a snapshot
	Handles  bool            // it is an action that makes changed resources effective
	Builds   bool            `json:",omitempty"` // it is a command that a rollback repeats for the old code
	Once     bool            // it is an action that a rollback must not repeat
	Migrates bool            // the resource may have converted its data
	Added    bool            // the resource did not exist
	Want     json.RawMessage `json:",omitempty"`
	// Previous is the desired state before the change, if the resource matched it or is built from others.
	Previous json.RawMessage `json:",omitempty"`
}

// Trial is a change that can be reverted. Call Before for each step that is going to change something, then Confirm,
// and then End. It is not safe for concurrent use.
type Trial struct {
	Record
	// Canceled reports whether the user has canceled the change. It may be nil.
	Canceled func() bool
	// RunsOnce reports whether repeating the script of a step could destroy data. It may be nil.
	RunsOnce func(num int) bool
	// IsSafe says that the change has no risky step, so a step may run even if it cannot be recorded.
	IsSafe bool

	m      *Machine
	ledger *ownership.Ledger
}

// Recover is called at startup, and handles a risky change that a dead process left neither kept nor reverted. It takes
// the change over and starts a new guard process to watch it. The change continues if it has this id, the machine has
// not rebooted, and no rollback has started. Otherwise it is reverted.
func (m *Machine) Recover(ctx context.Context, id string) error {
	// Usually nothing is pending, so look without the lock first. A damaged record counts as none.
	if r, _ := ReadRecord(m.State); !r.Pending() {
		return nil
	}

	return m.locked(func(r *Record) error {
		if !r.Pending() {
			return nil
		}

		if !r.isGuarded() {
			return m.undo(ctx, r, r.Rejection)
		}

		r.PID = os.Getpid()
		r.Resumed = true
		if err := errors.Join(m.save(r), m.startGuard(ctx, r.ID)); err != nil {
			m.Log.Warn("a risky change continues without a new guard", "error", err)
		}

		rejection := Rejection{Reason: "the agent stopped before the change was confirmed"}
		if r.Boot != sys.BootID() {
			rejection = rejectionAfterReboot()
		} else if r.ID == id && r.Reason == "" {
			return nil
		}

		return m.undo(ctx, r, rejection)
	})
}

// Open returns the trial with this id, which may already have started or ended. It writes nothing. services lists the
// services that read the files of the change.
func (m *Machine) Open(id, title string, services []string) *Trial {
	r, err := ReadRecord(m.State)
	if err != nil || r.ID != id {
		r = Record{ID: id, Title: title, Services: services}
	}

	return &Trial{Record: r, m: m}
}

// update calls f under the lock, after reloading t.Record, which the guard may have changed. If the stored record
// belongs to an earlier trial, it is replaced with t's.
func (t *Trial) update(f func() error) error {
	return t.m.locked(func(r *Record) error {
		if r.ID == t.ID {
			t.Record = *r
			return f()
		}

		if err := os.RemoveAll(t.m.path(beforeDir)); err != nil {
			return err
		}

		t.PID = os.Getpid()
		if err := errors.Join(t.m.save(&t.Record), atomicfile.SyncDir(t.m.State)); err != nil {
			return err
		}

		return f()
	})
}

// Limit returns how long a step may take, or 0 if neither it nor an earlier step is risky.
func (r Record) Limit(s wire.Step) time.Duration {
	limit := r.timeout()
	if s.Risky != nil {
		limit = max(limit, time.Duration(s.Risky.Timeout)*time.Second)
	}

	switch {
	case limit == 0:
		return 0
	case s.Risky == nil, s.Builds, resourcetype.HoldsCode(s.Type),
		slices.Contains([]string{"packages", "repos", "containers"}, s.Type):
		return max(limit, minSlowStep)
	}

	return max(limit, minStep)
}

// Before is called before step num of a risky change modifies its resource. It durably records the resource, so that
// the step can be reverted. The first risky step starts the deadline for confirming the change, and the guard process
// that enforces it. previous is the resource's desired state before the change, or nil. An error wraps ErrNotBegun, and
// means that the step must not run.
func (t *Trial) Before(ctx context.Context, num int, s wire.Step, previous json.RawMessage) error {
	err := t.update(func() error {
		name := t.entryPath(num)
		if t.Reason != "" {
			return errors.New("the change has been undone")
		}

		// A step that is repeated after a crash keeps its first snapshot, and does not extend the deadline.
		if _, err := os.Stat(name); err == nil || !t.Ended.IsZero() {
			return nil
		}

		if t.IsSafe && t.Irreversible != "" {
			return nil
		}

		e, err := t.snapshot(ctx, num, s, previous)
		if err != nil && !t.IsSafe {
			return err
		}

		if err := t.noteIrreversible(e, s, err); err != nil {
			return err
		}

		if err := t.arm(ctx, s); err != nil {
			return err
		}

		return t.writeEntry(name, e)
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotBegun, err)
	}

	return nil
}

func (t *Trial) entryPath(num int) string { return t.m.path(fmt.Sprintf("%s/%06d", entriesDir, num)) }

// FoundResource reports whether step num of an open trial has started to change a resource that already existed.
func (t *Trial) FoundResource(num int) bool {
	var e entry
	return readJSON(t.entryPath(num), &e) == nil && e.Recorded && !e.Added
}

// isVolatile reports whether the trial ends with its process, so that its steps need not wait for the disk. Nobody
// resumes a standalone run, and without a risky step it has no guard.
func (t *Trial) isVolatile() bool { return t.m.Standalone && t.IsSafe }

func (t *Trial) writeEntry(name string, e entry) error {
	if !t.isVolatile() {
		return atomicfile.WriteJSON(name, e)
	}

	data, err := json.Marshal(e)
	if err != nil {
		return err
	}

	if err := os.WriteFile(name, data, 0o600); err != nil {
		_ = os.Remove(name) // or a repetition would take the step for recorded
		return err
	}

	return nil
}

// noteIrreversible stores it if the old version must not run again after a step, because it might find data that it
// doesn't understand. snapshotErr is the error of the step's snapshot.
func (t *Trial) noteIrreversible(e entry, s wire.Step, snapshotErr error) error {
	switch {
	case snapshotErr != nil:
		t.Irreversible = "the agent could not keep a copy of " + e.name()
	case e.Migrates:
		t.Irreversible = "the new image of " + e.name() + " may have changed the data in its volumes"
	case s.Type == resourcetype.Playbooks && s.Verb == wire.VerbApply:
		t.Irreversible = "the change has run a playbook"
	case s.Type == "packages" && s.Verb == wire.VerbApply && !e.Added:
		t.Irreversible = "the change has upgraded or removed " + e.name()
	case s.Purge:
		t.Irreversible = "the change has purged " + e.name()
	default:
		return nil
	}

	return t.m.save(&t.Record)
}

// snapshot prepares the rollback of one step of a risky change. It durably records the current state of the step's
// resource, if resources of that type can be restored, and returns the entry from which the step is reverted. The entry
// keeps the previous desired state only if canReturnTo allows it.
func (t *Trial) snapshot(ctx context.Context, num int, s wire.Step, previous json.RawMessage) (e entry, err error) {
	e = entry{Num: num, Type: s.Type, Resource: s.Resource, Want: s.Want, Risky: s.Risky != nil}
	e.Builds = s.Builds && s.Type == resourcetype.Commands
	if s.Verb == wire.VerbAct {
		e.Action = resource.Action{Verb: s.Action, Args: s.Args}
		e.Handles = s.Handles != ""
		e.Once = t.RunsOnce != nil && t.RunsOnce(num)
	}

	// A rollback must run a command with its old environment.
	if s.Type == resourcetype.Commands && previous != nil {
		e.Action.Args = previous
	}

	if t.ledger == nil {
		if err := errors.Join(os.MkdirAll(t.m.path(entriesDir), 0o700), atomicfile.SyncDir(t.m.path(beforeDir))); err != nil {
			return e, err
		}

		if t.ledger, err = ownership.Open(t.m.path(beforeDir), t.m.Log); err != nil {
			return e, err
		}
	}

	c := t.m.Types.Get(s.Type)
	if migrator, ok := c.(resource.Migrator); ok && s.Verb == wire.VerbApply {
		e.Migrates = migrator.MayMigrate(s.Resource, s.Want)
	}

	// The variable "want" is never applied. It only selects the attributes to record. For a service, that includes whether
	// it runs, which even a restart can change.
	want := s.Want
	if s.Type == services {
		want = json.RawMessage(`{"running":true}`)
	} else if canReturnTo(ctx, c, s, previous) {
		e.Previous = previous
	}

	if len(want) == 0 {
		want = previous
	}

	_, e.Recorded = c.(resource.Restorer)
	if !e.Recorded {
		return e, nil
	}

	exists, err := t.ledger.Snapshot(ctx, t.m.Types, s.Type, s.Resource, want)
	e.Added = !exists
	if t.isVolatile() {
		return e, err
	}

	return e, errors.Join(err, t.ledger.Sync())
}

// canReturnTo reports whether a rollback may apply the previous desired state of a step's resource. Normally the
// resource must match it. But what was built from the old code can't, because the earlier steps have replaced that.
func canReturnTo(ctx context.Context, c resource.Type, s wire.Step, previous json.RawMessage) bool {
	switch {
	case previous == nil:
		return false
	case s.Type == resourcetype.Commands && s.Builds, s.Type == resourcetype.Virtualenvs && s.Verb == wire.VerbRelease:
		return true
	}

	return s.Verb != wire.VerbAct && matches(ctx, c, s.Resource, previous)
}

// arm sets the deadline after which a risky change is rolled back. It is called before each step, and does nothing
// until the first risky one. For that step, it also reserves disk space for the rollback and starts the guard.
func (t *Trial) arm(ctx context.Context, s wire.Step) error {
	first := len(t.Marks) == 0
	if first && s.Risky == nil {
		return nil
	}

	if first {
		reserve := make([]byte, reserveSize)
		_, _ = rand.Read(reserve) // random, because a file system could compress zeros; Read never fails
		if err := os.WriteFile(t.m.path(reserveFile), reserve, 0o600); err != nil {
			return errors.Join(err, os.Remove(t.m.path(reserveFile)))
		}
	}

	// Marks collects the distinct timeouts, checks and undo commands of the risky steps.
	if s.Risky != nil && !slices.ContainsFunc(t.Marks, func(mark wire.Risky) bool {
		return reflect.DeepEqual(mark, *s.Risky)
	}) {
		t.Marks = append(t.Marks, *s.Risky)
	}

	if err := t.setDeadline(t.Limit(s)); err != nil || !first {
		return err
	}

	t.m.Log.Info("a risky change begins", "what", t.Title, "timeout", t.timeout().String())
	return t.m.startGuard(ctx, t.ID)
}

func (t *Trial) setDeadline(limit time.Duration) error {
	now := sys.SinceBoot()
	t.Boot = sys.BootID()
	t.PID = os.Getpid()
	t.Deadline = now + t.timeout()
	t.Latest = now + limit + guardDelay
	return t.m.save(&t.Record)
}

// Confirm is called after the last step. If a risky step has begun, it either ends the deadline or reverts the change.
// After a rollback, t.Report is set.
//
// failure says why the change is incomplete, or is zero if all steps succeeded. In that case the check commands of the
// risky steps must pass, and so must reach, which tests the connection to the orchestrator and may be nil. If ctx ends
// before the decision, the trial stays pending. Confirm may be repeated.
func (t *Trial) Confirm(ctx context.Context, failure Rejection, reach func(context.Context) error) error {
	if !t.Pending() {
		return nil
	}

	if failure.Reason == "" {
		failure.Reason = t.test(ctx, reach)
		if t.canceled() {
			failure.Reason = CanceledReason
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}

	return t.decide(ctx, failure, func(r *Record) error {
		t.m.Log.Info("a change with risky steps is confirmed", "what", r.Title)
		r.Confirmed = true
		return t.m.save(r)
	})
}

// End reverts the change and sets t.Report, or keeps the change if rejection is zero. It does nothing if the trial has
// ended already, and may be repeated after an error.
func (t *Trial) End(ctx context.Context, rejection Rejection) error {
	if !t.IsOpen() {
		return nil
	}

	// The rollback reads the snapshots from the disk.
	if rejection.Reason != "" && t.isVolatile() && t.ledger != nil {
		if err := t.ledger.Sync(); err != nil {
			return err
		}
	}

	return t.decide(ctx, rejection, t.m.end)
}

// HasBegun reports whether the record is stored, which happens before the first step changes something.
func (r Record) HasBegun() bool { return r.PID != 0 }

// IsOpen reports whether a step has changed something, and the change is neither kept nor reverted yet.
func (r Record) IsOpen() bool { return r.HasBegun() && r.Ended.IsZero() }

// decide reverts the change if there is a reason for that, and otherwise calls keep.
func (t *Trial) decide(ctx context.Context, rejection Rejection, keep func(*Record) error) error {
	return t.update(func() error {
		// Work on a copy, so that t stays as it is after an error. The guard process may have decided already.
		r := t.Record
		if r.Reason == "" {
			r.Rejection = rejection
		}

		var err error
		switch {
		case !r.Ended.IsZero():
		case r.Reason != "":
			err = t.m.undo(ctx, &r, r.Rejection)
		default:
			err = keep(&r)
		}

		if err == nil {
			t.Record = r
		}

		return err
	})
}

func (t *Trial) canceled() bool { return t.Canceled != nil && t.Canceled() }

// test finds out whether the machine still works after a risky change. It retries the check commands of the risky
// steps (t.Marks), and then reach, until they pass or the timeout is over. reach tests the connection to the
// orchestrator, and may be nil. test returns the reason for reverting the change, or "" if the change can stay.
func (t *Trial) test(ctx context.Context, reach func(context.Context) error) string {
	if err := t.update(t.startConfirming); err != nil {
		return "the agent could not write to its state directory\n" + err.Error()
	}

	ctx, cancel := context.WithTimeout(ctx, t.Deadline+settleTime-sys.SinceBoot())
	defer cancel()

	// Stop waiting as soon as the user cancels the change.
	go func() {
		for sleep.For(ctx, guardPoll) {
			if t.canceled() {
				cancel()
			}
		}
	}()

	sleep.For(ctx, settleTime) // daemons keep reconfiguring the machine after their restart has returned
	for _, mark := range t.Marks {
		if len(mark.Check) == 0 {
			continue
		}

		if err := retry(ctx, func(ctx context.Context) error { return t.m.run(ctx, mark.Check) }); err != nil {
			return fmt.Sprintf("the check %s did not pass within %.0f s\n%v", quote(mark.Check), t.timeout().Seconds(), err)
		}
	}

	if reach != nil {
		if err := retry(ctx, reach); err != nil {
			return fmt.Sprintf("the agent did not reconnect within %.0f s\n%v", t.timeout().Seconds(), err)
		}
	}

	return ""
}

// startConfirming sets the deadline for the confirmation. It does so only once, so that an agent that keeps crashing
// cannot postpone the rollback. The caller holds the lock.
func (t *Trial) startConfirming() error {
	if t.Confirming || !t.Pending() {
		return nil
	}

	t.Confirming = true
	return t.setDeadline(t.timeout())
}

// retry repeats f until it succeeds or ctx ends. It prefers the error of an attempt that was not cut off.
func retry(ctx context.Context, f func(context.Context) error) error {
	last := f(ctx)
	for last != nil && sleep.For(ctx, retryPause) {
		if err := f(ctx); err == nil || ctx.Err() == nil {
			last = err
		}
	}

	return last
}

// quote returns a command as one short line.
func quote(argv []string) string {
	return fmt.Sprintf("`%.200s`", strings.ReplaceAll(strings.Join(argv, " "), "\n", " "))
}

// run runs a program. Its error has the output, which is not shortened here: the orchestrator can mask only whole
// secrets.
func (m *Machine) run(ctx context.Context, argv []string) error {
	args, _ := json.Marshal(map[string]any{"argv": argv}) // strings can be encoded
	out, err := m.act(ctx, executables, argv[0], resource.Action{Verb: "run", Args: args})
	if exit, ok := errors.AsType[*resource.ExitError](err); ok {
		err = &resource.ExitError{Code: exit.Code}
	}

	if text := strings.TrimSpace(out.Stdout + out.Stderr); err != nil && text != "" {
		return fmt.Errorf("%w: %s", err, text)
	}

	return err
}

func (m *Machine) act(ctx context.Context, resourceType, id string, a resource.Action) (resource.Output, error) {
	actor, ok := m.Types.Get(resourceType).(resource.Actor)
	if !ok {
		return resource.Output{}, resource.ErrUnavailable
	}

	return actor.Act(ctx, id, a)
}

// matches reports whether a resource is in the desired state want.
func matches(ctx context.Context, c resource.Type, id string, want json.RawMessage) bool {
	d, err := resource.Check(ctx, c, id, want)
	return err == nil && d.Empty()
}
