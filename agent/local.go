package agent

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Local runs steps that were planned on this machine, without an orchestrator. It uses the same executor and journal as
// an order, but does not watch for drift. It is not safe for concurrent use.
type Local struct {
	a       *Agent
	dir     string
	managed func() (map[string]string, error)
	ex      *execution
	pending bool // the journal has the order

	needsTrial bool // the catalog may have to be reverted
}

// LocalOptions configures OpenLocal.
type LocalOptions struct {
	Log         *slog.Logger
	Dir         string // of the journal; it must exist and belong to this process alone
	Enrolled    string // state directory of the enrolled agent, if there is one; it is only read
	Types       []resource.Type
	StepTimeout time.Duration
	Guard       *risky.Guard // as in Options
	// Waiting is called before Conclude waits to see whether some units keep running. It may be nil.
	Waiting func(units []string)
}

// OpenLocal opens or creates the journal.
func OpenLocal(o LocalOptions) (*Local, error) {
	a, err := Open(Options{
		Log:         o.Log,
		State:       o.Dir,
		Types:       o.Types,
		StepTimeout: o.StepTimeout,
		Guard:       o.Guard,
		// Nothing is signed or verified without a bus.
		Identity: Identity{Agent: "local", Keys: wire.OrganizationKeys{Signing: make([]byte, ed25519.PublicKeySize)}},
		Key:      make(ed25519.PrivateKey, ed25519.PrivateKeySize),
	})
	if err != nil {
		return nil, err
	}

	a.local = true
	a.announceWait = o.Waiting
	a.risky.Standalone = true
	return &Local{
		a:       a,
		dir:     o.Dir,
		managed: sync.OnceValues(func() (map[string]string, error) { return listWatched(o.Enrolled) }),
	}, nil
}

// listWatched returns the applications of the resources that the agent of a state directory watches, by journal.Key.
func listWatched(state string) (map[string]string, error) {
	data, err := os.ReadFile(filepath.Join(state, expectedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	body, err := decodeStored(data)
	out := map[string]string{}
	for _, x := range body.Expectations {
		out[journal.Key(x.Type, x.Resource)] = x.Origin.Application
	}

	return out, err
}

// Close closes the journal.
func (l *Local) Close() error { return l.a.Close() }

// WriteFile atomically replaces a private file beside the journal.
func (l *Local) WriteFile(name string, data []byte) error {
	return atomicfile.Write(filepath.Join(l.dir, name), data)
}

// Recover finishes the run that an earlier process left unfinished, if there is one. It cancels the run instead of
// continuing it, so no step is executed, but it does find out whether the interrupted step took effect. It calls report
// with the result of each step.
func (l *Local) Recover(ctx context.Context, report func(wire.Step, wire.StepResult) error) error {
	p, ok := l.a.journal.Next()
	if !ok {
		return nil
	}

	if err := l.a.journal.Cancel(p.Order.ID); err != nil {
		return err
	}

	steps, _, err := l.a.readCatalogs(p.Order.Catalogs)
	if err != nil {
		return errors.Join(
			fmt.Errorf("the last run was interrupted, and its steps are lost; check the machine and apply again: %w", err),
			l.finish(p.Order.ID))
	}

	ex := &execution{a: l.a, order: p.Order, begun: p.Begun, steps: steps}
	for i, s := range steps {
		r, ended := p.Ended[i]
		if !ended {
			if r, err = ex.runStep(ctx, i); err != nil {
				return err
			}
		}

		ex.record(r)

		// Earlier steps that changed nothing were not journaled, so runStep now reports them as canceled. That sets
		// ex.failed, which skips all later steps. Reset it, because the interrupted step must still be checked.
		ex.failed = false
		if err := report(s.Step, r); err != nil {
			return err
		}
	}

	return l.finish(p.Order.ID)
}

// WantOf returns the attributes that a step passes to its resource type.
func WantOf(s wire.Step) json.RawMessage {
	if s.Content == "" {
		return s.Want
	}

	return withDigest(s.Want, s.Content)
}

// Begin starts a catalog. Call Pass or Run for each step in turn, and then Conclude and Finish.
func (l *Local) Begin(steps []wire.Step) {
	l.ex = &execution{a: l.a, steps: make([]step, len(steps)), isStandalone: true}
	for i, s := range steps {
		s.Want = WantOf(s)
		s.Content = ""
		l.ex.steps[i] = step{Step: s, num: i}
	}

	l.needsTrial = l.ex.needsTrial()
	if !slices.ContainsFunc(l.ex.steps, step.isRisky) {
		markUnjournaled(l.ex.steps)
	}

	l.ex.addArguments()
	l.ex.findChecks()
	l.ex.owned = l.ex.newChange() // its Begin is never called, because standalone runs have no uninstall
}

// markUnjournaled marks the steps that write a file on which no restart or handler depends. A file is
// replaced atomically, and the run after a crash compares all files again, so it has nothing to learn from the journal
// about such a step.
func markUnjournaled(steps []step) {
	for i, s := range steps {
		isFile := s.Type == filesType && s.Verb == wire.VerbApply
		steps[i].unjournaled = isFile && len(s.Notifies) == 0 && s.Handles == "" && len(s.Restart) == 0
	}

	for _, s := range steps {
		for _, n := range s.Restart {
			steps[n].unjournaled = false
		}
	}
}

// Pass skips the next step, which has nothing to do.
func (l *Local) Pass() { l.ex.record(wire.StepResult{Step: len(l.ex.results), Status: wire.StatusOK}) }

// Batched reports whether an earlier step has done the next step's work in a batch, and returns what differed before.
// Such a step must be run, and not passed.
func (l *Local) Batched() (resource.Diff, bool) {
	diff, ok := l.ex.batchDiffs[len(l.ex.results)]
	return diff, ok
}

// Run runs the next step. It fails a step that would change a resource which the enrolled agent watches, because each
// would undo the other's work. An error means that the remaining steps cannot run.
func (l *Local) Run(ctx context.Context) (wire.StepResult, error) {
	managed, err := l.managed()
	if err != nil {
		return wire.StepResult{}, fmt.Errorf("read which resources the enrolled agent manages: %w", err)
	}

	l.ex.foreign = managed
	s := &l.ex.steps[len(l.ex.results)]
	if !l.pending && (!s.unjournaled || l.needsTrial) {
		if err := l.accept(); err != nil {
			return wire.StepResult{}, err
		}
	}

	if app, ok := managed[journal.Key(s.Type, s.Resource)]; ok && s.Verb == wire.VerbApply && !l.ex.isSkipped(s.num) {
		// A resource that needs no change is allowed, so that a shared service can still be restarted.
		if d, err := resource.Check(ctx, l.a.types.Get(s.Type), s.Resource, s.Want); err != nil || !d.Empty() {
			s.Fail = fmt.Sprintf(
				"the orchestrator manages it with application %q: change it there, or uninstall that application", app)
		}
	}

	r, err := l.ex.runStep(ctx, s.num)
	l.ex.record(r)
	if err != nil {
		return r, err
	}

	return r, l.ex.awaitContainer(ctx, *s)
}

// accept journals the catalog as an order. It is delayed until a step needs the journal, so that a catalog with nothing
// to do writes nothing.
func (l *Local) accept() error {
	data, err := json.Marshal(l.ex.steps)
	if err != nil {
		return fmt.Errorf("encode the catalog: %w", err)
	}

	catalog := wire.Catalog{Digest: wire.Digest(data), Steps: len(l.ex.steps)}

	// Sync the catalog to disk, because there is no orchestrator to download it from again.
	if err := atomicfile.Write(l.a.contents.path(catalog.Digest), data); err != nil {
		return err
	}

	l.ex.order = wire.Order{ID: rand.Text(), Sequence: l.a.journal.Fence().Sequence + 1, Catalogs: []wire.Catalog{catalog}}
	l.pending = true
	l.ex.openTrial("the change")
	return l.a.journal.Accept(l.ex.order, l.a.clock.lastSeen())
}

// RecoverRisky undoes the risky change of a process that died, unless its guard has. It returns the report, or "" if
// there was none. Call it before Recover.
func (l *Local) RecoverRisky(ctx context.Context) (report string, err error) {
	if err := l.a.risky.Recover(ctx, ""); err != nil {
		return "", err
	}

	next, _ := l.a.journal.Next()
	return l.a.risky.Open(next.Order.ID, "", nil).Report, nil
}

// Conclusion is the outcome of a catalog as a whole. Its strings may contain secrets.
type Conclusion struct {
	Undone    string   // the report of a rollback
	Unhealthy string   // why the services don't work, if the change stays anyway
	Warnings  []string // the errors that working services have logged
}

// Conclude waits for the services that the steps have touched, and for the checks of risky steps. It reverts the change
// under the same conditions as for an order.
func (l *Local) Conclude(ctx context.Context) (Conclusion, error) {
	v, err := l.ex.conclude(ctx, nil)
	switch {
	case err != nil && l.ex.trial != nil && l.ex.trial.Pending():
		return Conclusion{}, fmt.Errorf("the risky change was not confirmed, and is undone when its time is over: %w", err)
	case err != nil:
		return Conclusion{}, fmt.Errorf("the services were not checked, so apply again: %w", err)
	case l.ex.isUndone():
		return Conclusion{Undone: l.ex.results[l.ex.trial.Step].Error}, nil
	}

	conclusion := Conclusion{Unhealthy: l.ex.unhealthyReason(v)}
	for _, unit := range slices.Sorted(maps.Keys(v.loggedErrors)) {
		conclusion.Warnings = append(conclusion.Warnings, l.ex.logWarning(v, unit))
	}

	return conclusion, nil
}

// Finish ends the catalog.
func (l *Local) Finish() error {
	if !l.pending {
		return nil
	}

	l.pending = false
	return l.finish(l.ex.order.ID)
}

// finish closes an order, and removes everything that the next run does not need. In particular, it removes the output
// of programs from the journal, because that may contain secrets.
func (l *Local) finish(order string) error {
	r, err := l.a.journal.Finish(wire.Result{Order: order})
	if err != nil {
		return err
	}

	return errors.Join(l.a.journal.Receipt([]uint64{r.Sequence}), l.a.journal.Compact(), l.a.contents.collect(nil))
}
