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

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

// maxListed limits each list of a report.
const maxListed = 12

// undoing is one attempt to undo a change. It may be repeated after it was interrupted.
type undoing struct {
	*Machine
	r       *Record
	entries []entry // in the order of their steps
	change  *ownership.Change
	steps   map[phase]int // of change

	putBack, ran, left []string
}

// phase identifies a step of undoing: a service is first stopped, and restored after its files.
type phase struct {
	num    int
	action string
}

// undo undoes a pending change and ends its trial. The caller holds the lock.
func (m *Machine) undo(ctx context.Context, r *Record, reason string) error {
	r.Reason = cmp.Or(r.Reason, reason)
	r.Left = map[int]string{}
	why, details, _ := strings.Cut(r.Reason, "\n")
	m.Log.Warn("undoing a risky change", "what", r.Title, "reason", why)
	_ = os.Remove(m.path(reserveFile))
	_ = m.save(r) // a full disk must not keep the machine cut off
	u := &undoing{Machine: m, r: r, steps: map[phase]int{}}
	if err := u.load(); err != nil {
		u.left = append(u.left, "what was recorded: "+err.Error())
	}

	u.undoAll(context.WithoutCancel(ctx))
	r.Report = "undone: " + why
	if len(u.left) > 0 {
		r.Report = "undone in part: " + why
	}

	r.Report += list("put back", u.putBack) + list("then", u.ran) + list("not undone", u.left)
	if details != "" {
		r.Report += "\ncause: " + details
	}

	m.Log.Warn("a risky change was undone", "what", r.Title, "putBack", u.putBack, "notUndone", len(u.left))
	if !m.Standalone && (r.Resumed || r.PID != os.Getpid()) { // the agent is gone, or has read the new files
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

// list returns a line of a report, or "".
func list(title string, items []string) string {
	if len(items) == 0 {
		return ""
	}

	if more := len(items) - maxListed; more > 0 {
		items = append(items[:maxListed:maxListed], fmt.Sprintf("and %d more", more))
	}

	return "\n" + title + ": " + strings.Join(items, ", ")
}

// load reads as many entries as it can, and plans their releases.
func (u *undoing) load() error {
	ledger, err := ownership.Open(u.path(beforeDir), u.Log)
	if err != nil {
		return err
	}

	files, err := os.ReadDir(u.path(entriesDir))
	for _, f := range files {
		if filepath.Ext(f.Name()) != "" { // its step has not begun
			continue
		}

		var e entry
		if readErr := readJSON(filepath.Join(u.path(entriesDir), f.Name()), &e); readErr != nil {
			err = readErr
			continue
		}

		u.entries = append(u.entries, e)
	}

	var steps []*wire.Step
	add := func(e entry, action string) {
		u.steps[phase{e.Num, action}] = len(steps)
		steps = append(steps, &wire.Step{
			Collection: e.Collection,
			Resource:   e.Resource,
			Verb:       wire.VerbRelease,
			Action:     action,
		})
	}

	for _, late := range []bool{false, true} {
		for _, e := range slices.Backward(u.entries) {
			if e.Collection == services && !late {
				add(e, wire.ActionStop)
			}

			if e.Recorded && u.holdsUndoProgram(e) == late {
				add(e, "")
			}
		}
	}

	u.change = ledger.Undo(u.Collections, u.applied, steps)
	return err
}

// applied implements ownership.Watched.
func (u *undoing) applied(collection, id string) json.RawMessage {
	for _, e := range u.entries {
		if e.Resource == id && e.Collection == collection && e.Want != nil {
			return e.Want
		}
	}

	return nil
}

// holdsUndoProgram reports whether a step added the program of an undo command, or a directory above it. These are
// removed last.
func (u *undoing) holdsUndoProgram(e entry) bool {
	return e.Added && filepath.IsAbs(e.Resource) && slices.ContainsFunc(u.r.Marks, func(mark wire.Risky) bool {
		return len(mark.Undo) > 0 && strings.HasPrefix(mark.Undo[0]+"/", e.Resource+"/")
	})
}

// undoAll puts the resources back in reverse order, and then makes them effective in the order of the change.
func (u *undoing) undoAll(ctx context.Context) {
	var again []entry // they may need what is put back later, as a directory needs its owner
	for _, e := range slices.Backward(u.entries) {
		switch {
		case e.Collection == services:
			u.try(ctx, e, u.stopService)
		case e.Action.Verb == "" && !u.holdsUndoProgram(e):
			u.try(ctx, e, func(ctx context.Context, e entry) error {
				if u.restore(ctx, e) != nil {
					again = append(again, e)
				}

				return nil
			})
		}
	}

	for _, e := range again {
		u.try(ctx, e, u.restore)
	}

	for _, e := range u.entries {
		if e.Collection == services {
			u.try(ctx, e, u.restoreService)
		} else if e.Action.Verb != "" {
			u.try(ctx, e, u.rerun)
		}
	}

	for _, id := range u.r.Services { // the boot has started them with the new files
		if u.r.Reason == rebootReason && !slices.ContainsFunc(u.entries, func(e entry) bool { return e.Resource == id }) {
			u.try(ctx, entry{Num: -1, Collection: services, Resource: id, Action: resource.Action{Verb: "try-restart"}},
				u.repeat)
		}
	}

	for i, mark := range u.r.Marks {
		if len(mark.Undo) == 0 || slices.ContainsFunc(u.r.Marks[:i], func(other wire.Risky) bool {
			return slices.Equal(other.Undo, mark.Undo)
		}) {
			continue
		}

		u.try(ctx, entry{Num: -1, Collection: executables, Resource: quote(mark.Undo)},
			func(ctx context.Context, e entry) error {
				u.ran = append(u.ran, "run "+e.Resource)
				return u.run(ctx, mark.Undo)
			})
	}

	for _, e := range slices.Backward(u.entries) {
		if u.holdsUndoProgram(e) {
			u.try(ctx, e, u.restore)
		}
	}
}

// try calls f with a time limit. An error or a panic goes into the report, and does not keep other steps from being
// undone.
func (u *undoing) try(ctx context.Context, e entry, f func(context.Context, entry) error) {
	ctx, cancel := context.WithTimeout(ctx, u.r.Limit(wire.Step{Collection: e.Collection, Risky: &wire.Risky{}}))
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
		if e.Num >= 0 && e.Action.Verb == "" && len(u.r.Left) < maxListed {
			u.r.Left[e.Num] = err.Error()
		}
	}()
	err = f(ctx, e)
}

// name returns a path, or the kind and id of another resource.
func (e entry) name() string {
	if d, ok := collection.Get(e.Collection); ok {
		return d.Noun + " " + e.Resource
	}

	if filepath.IsAbs(e.Resource) {
		return e.Resource
	}

	return strings.TrimSuffix(e.Collection, "s") + " " + e.Resource
}

// release brings a resource to its snapshot.
func (u *undoing) release(ctx context.Context, e entry, action string) (resource.Plan, error) {
	if !e.Recorded {
		return resource.Plan{}, errors.New("its collection cannot put it back")
	}

	p, err := u.change.Release(ctx, u.steps[phase{e.Num, action}])
	if err == nil && p.Do != nil {
		err = p.Do(ctx)
	}

	return p, err
}

// restore puts a resource back. The previous description makes what a snapshot cannot, such as a package or a user that
// was removed.
func (u *undoing) restore(ctx context.Context, e entry) error {
	p, err := u.release(ctx, e, "")
	switch c := u.Collections.Get(e.Collection); {
	case e.Previous != nil && !matches(ctx, c, e.Resource, e.Previous):
		_, err = resource.Apply(ctx, c, e.Resource, e.Previous)
	case e.Previous != nil && !e.Recorded:
		err = nil
	case err != nil:
	case p.InUse:
		err = errors.New(p.Detail)
	case p.Effect == resource.Missing && !e.Added:
		err = errors.New("it was removed")
	case p.Lost != "":
		err = errors.New(p.Lost)
	case p.Do == nil && !e.Added && e.Collection == "packages":
		err = errors.New("it keeps its present version")
	}

	if err == nil {
		u.putBack = append(u.putBack, e.name())
	}

	_, previous := collection.CutSecrets(e.Previous)
	_, wanted := collection.CutSecrets(e.Want)
	return wanted.MaskError(previous.MaskError(err))
}

// stopService stops a service that did not run before, while it has the files with which it was started.
func (u *undoing) stopService(ctx context.Context, e entry) error {
	p, err := u.release(ctx, e, wire.ActionStop)
	if err == nil && p.Do != nil {
		u.putBack = append(u.putBack, e.name())
	}

	return err
}

// restoreService starts a service that ran before, or makes it read its files again.
func (u *undoing) restoreService(ctx context.Context, e entry) error {
	p, err := u.release(ctx, e, "")
	switch {
	case err != nil || e.Added:
		return err
	case p.Running:
		e.Action.Verb = cmp.Or(e.Action.Verb, "restart")
		return u.repeat(ctx, e)
	case p.Do != nil:
		u.putBack = append(u.putBack, e.name())
	case !slices.Contains(u.putBack, e.name()) && u.followsResource(e) && e.Action.Verb != "": // it does its work and ends
		return errors.Join(u.repeat(ctx, e), u.stopService(ctx, e))
	}

	return nil
}

// followsResource reports whether the change altered a resource before a step.
func (u *undoing) followsResource(e entry) bool {
	return slices.ContainsFunc(u.entries, func(other entry) bool { return other.Num < e.Num && other.Action.Verb == "" })
}

// repeat runs the action of a step again. The agent is left to the guard.
func (u *undoing) repeat(ctx context.Context, e entry) error {
	if IsAgent(e.Collection, e.Resource) && !u.Standalone {
		return nil
	}

	u.ran = append(u.ran, strings.TrimPrefix(e.Action.Verb, "try-")+" "+e.name())
	_, err := u.act(ctx, e.Collection, e.Resource, e.Action)
	return err
}

// rerun runs a script again that made new files effective, so that it does the same for the old ones. An undo command
// takes its place.
func (u *undoing) rerun(ctx context.Context, e entry) error {
	if slices.ContainsFunc(u.r.Marks, func(mark wire.Risky) bool { return len(mark.Undo) > 0 }) {
		return nil
	}

	added := slices.ContainsFunc(u.entries, func(other entry) bool { return other.Added && other.Resource == e.Resource })
	risky := slices.ContainsFunc(u.entries, func(other entry) bool {
		return other.Risky && other.Num <= e.Num && other.Collection != "firewall" // rules need no script
	})
	if added || !risky || !u.followsResource(e) {
		return errors.New("only a command in risky.undo can undo what this script did")
	}

	return u.repeat(ctx, e)
}
