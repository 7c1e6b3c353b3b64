// Package playbooks runs Ansible playbooks on the machine itself, and afterward watches the files, packages and
// services that their tasks named. resourcetype.Playbook describes the attributes, and DESIGN.md explains how it works.
package playbooks

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Options configures New.
type Options struct {
	// State is the agent's state directory.
	State string
	// Contents looks up the manifest and the files of a tree by their SHA-256.
	Contents func(digest string) ([]byte, error)
	// Types has at least files, directories, links, packages and services. They are only asked to read and watch.
	Types resource.Set
	// Program is the name or the absolute path of ansible-playbook. The default is that name.
	Program string
	// EditDelay is the shortest time between two checks that edits of files start. The default is a minute.
	EditDelay time.Duration
}

// Type implements resource.Type, Runner, Watcher, Locator, Corrector and Restorer. Only Apply and Watch
// start Ansible.
type Type struct {
	machine *sys.Machine
	options Options
	slot    chan struct{}              // held while a playbook runs, is checked or is removed
	watched map[string]*resource.Paths // the names of the subjects, by kind

	mu    sync.Mutex
	known map[string]*playbook // by id
	wake  chan struct{}        // see wakeScheduler
}

// playbook is the state of a playbook in memory.
type playbook struct {
	record     *record
	want       *wanted // nil until the agent has checked or applied it
	needsCheck bool
	lastStart  time.Time // of a check in the background
	notBefore  time.Time // for the next periodic check
}

// New returns the resource type for a machine. The program must call Supervise if it is started with SupervisorCommand.
func New(m *sys.Machine, o Options) *Type {
	removeStaleScratch()
	o.Program = cmp.Or(o.Program, "ansible-playbook")
	o.EditDelay = cmp.Or(o.EditDelay, defaultEditDelay)
	return &Type{
		machine: m,
		options: o,
		slot:    make(chan struct{}, 1),
		watched: map[string]*resource.Paths{kindPath: {}, kindPackage: {}, kindService: {}},
		known:   map[string]*playbook{},
		wake:    make(chan struct{}),
	}
}

// Name returns "playbooks".
func (*Type) Name() string { return resourcetype.Playbooks }

// declaration is the desired state of a playbook.
type declaration = resourcetype.PlaybookWant

// wanted is a valid declaration with its secrets.
type wanted struct {
	declaration
	id      string
	input   string // digest of the declaration
	secrets resourcetype.Secrets
}

// decode validates the desired state of a playbook.
func (c *Type) decode(ctx context.Context, id string, want json.RawMessage) (*wanted, error) {
	// Ansible would change the real machine.
	if c.machine.Confined() {
		return nil, resource.ErrUnavailable
	}

	w := &wanted{id: id, secrets: resource.SecretsOf(ctx)}
	if err := resourcetype.Decode(id, want, &w.declaration); err != nil {
		return nil, err
	}

	if err := sys.CheckPath(w.Directory); err != nil {
		return nil, err
	}

	canonical, err := json.Marshal(w.declaration)
	w.input = digestOfBytes(canonical)
	return w, err
}

func seconds(declared *int, byDefault int) time.Duration {
	return time.Duration(*cmp.Or(declared, &byDefault)) * time.Second
}

// interval returns the longest time between two checks, or 0 if there are no periodic checks.
func (w *wanted) interval() time.Duration {
	return seconds(w.Interval, resourcetype.DefaultPlaybookInterval)
}

// wrapError adds the playbook to an error, which may be nil.
func wrapError(id string, err error) error {
	if err == nil {
		return nil
	}

	return fmt.Errorf("playbook %s: %w", id, err)
}

// takeSlot waits until no other playbook is running or being checked.
func (c *Type) takeSlot(ctx context.Context) (release func(), err error) {
	select {
	case c.slot <- struct{}{}:
		return func() { <-c.slot }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the check of a playbook: %w", ctx.Err())
	}
}

// TimeLimit implements resource.Runner. Apply may wait for a check, and then runs the playbook twice.
func (*Type) TimeLimit(want json.RawMessage) time.Duration {
	var p resourcetype.Playbook
	_ = json.Unmarshal(want, &p) // Apply reports the mistakes
	waiting := resourcetype.DefaultPlaybookTimeout * time.Second
	return waiting + 3*seconds(p.Timeout, resourcetype.DefaultPlaybookTimeout)
}

// IsIntrusive reports that watching a playbook can change the machine: even a check runs the project's own code.
func (*Type) IsIntrusive(json.RawMessage) bool { return true }

// Check compares the machine with what the last good run left, and adds the findings of the last run with --check. It
// returns an error if nothing differs but that run failed.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (d resource.Diff, err error) {
	w, err := c.decode(ctx, id, want)
	if err != nil {
		return d, wrapError(id, err)
	}

	r := c.load(id)
	if r.Input != w.input {
		d.Add(resourcetype.Differs, false, "it has not run with this tree and these attributes")
		return d, nil
	}

	// The findings of a check may be a consequence of watched drift, such as a stopped database, and may end with it.
	now := c.compareSubjects(ctx, r, w.secrets)
	c.remember(r, w, now.isEdited || (r.hasCheckResults() && now.digest() != r.DriftAtCheck))

	differences := append(now.differences, findingsAsDifferences(r, now.differences)...)
	if len(differences) == 0 {
		differences = now.transitions
		d.Settle = now.settle
	}

	const checkFailed = "the run with --check failed: "
	switch {
	case len(differences) > 0:
		// The failure may hide more differences.
		if r.Failure != "" {
			differences = slices.Insert(differences, 1, difference{text: fmt.Sprintf("%s%.300s", checkFailed, r.Failure)})
		}

		d.Add(resourcetype.Differs, false, summarize(differences))
		d.Subject = differences[0].subject
		if now.hasStoppedService {
			d.Context = resource.State{"running": false}
		}

		return d, nil
	case r.Failure != "":
		return d, wrapError(id, errors.New(checkFailed+r.Failure))
	}

	return d, wrapError(id, now.err)
}

// Apply runs the playbook, and replaces what is watched if the run succeeds. A playbook that only observes is run with
// --check, and neither its differences nor a failing task fail the step.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	w, err := c.decode(ctx, id, want)
	if err != nil {
		return resource.Diff{}, wrapError(id, err)
	}

	release, err := c.takeSlot(ctx)
	if err != nil {
		return resource.Diff{}, wrapError(id, err)
	}

	defer release()

	d, err := c.apply(ctx, id, w)
	return d, wrapError(id, err)
}

// apply implements Apply. The caller holds the slot.
func (c *Type) apply(ctx context.Context, id string, w *wanted) (d resource.Diff, err error) {
	// Note the directory first, so that uninstalling removes it even if no run ever succeeds.
	old := *c.load(id)
	if !slices.Contains(old.Trees, w.Directory) {
		old.Trees = append(slices.Clone(old.Trees), w.Directory)
		if err := c.save(&old); err != nil {
			return d, err
		}
	}

	driftedBefore := c.driftedPaths(ctx, &old)
	result, err := c.run(ctx, w, toApply)
	if err != nil {
		return d, err
	}

	changed := 0
	for _, t := range result.tasks {
		if t.Status == statusChanged && !w.Observe {
			changed++
			d.Add("changed", false, true)
		}
	}

	if result.failure != nil && (!w.Observe || len(result.refusals) > 0) {
		return d, result.failure
	}

	r := &record{ID: id, Trees: []string{w.Directory}, Input: w.input, Observes: w.Observe, Ran: time.Now()}
	if err := c.recordRun(ctx, r, w, result, c.dormantSubjects(ctx, &old, result.dormant, driftedBefore)); err != nil {
		return d, err
	}

	d.Summary = fmt.Sprintf("tasks: %d changed; %s", changed, r.Coverage)
	for _, dir := range old.Trees {
		if dir != w.Directory {
			err = errors.Join(err, c.removeTree(dir, id))
		}
	}

	return d, err
}

// recordRun completes and stores the record of a good run.
func (c *Type) recordRun(ctx context.Context, r *record, w *wanted, result outcome, dormant []subject) error {
	if w.Observe {
		if err := c.observe(ctx, r, w, result); err != nil {
			return err
		}
	} else {
		// The run has ended with its handlers.
		if err := os.RemoveAll(c.stateFile(w.id, notificationsExtension)); err != nil {
			return err
		}

		if err := c.recordSubjects(ctx, r, w, result.tasks, dormant); err != nil {
			return err
		}

		c.calibrate(ctx, r, w, result.tasks)
	}

	if err := c.save(r); err != nil {
		return err
	}

	c.remember(r, w, false)
	return nil
}

// Read returns when the playbook last ran and was checked, how its tasks are covered, how the machine differs, and the
// diffs of the files among these differences.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	r := c.load(id)
	if r.Input == "" {
		return resource.State{"present": false}, nil
	}

	state := resource.State{"present": true, "lastRun": r.Ran.UTC().Format(time.RFC3339), "coverage": r.Coverage}
	if !r.Checked.IsZero() {
		state["lastCheck"] = r.Checked.UTC().Format(time.RFC3339)
	}

	if r.Failure != "" {
		state["checkError"] = fmt.Sprintf("%.1000s", r.Failure)
	}

	differences := c.compareSubjects(ctx, r, c.secretsOf(id)).differences
	var diffs []map[string]string
	size := 0
	for _, d := range append(differences, findingsAsDifferences(r, differences)...) {
		size += len(d.diff)
		if d.diff != "" && size <= maxDiffs {
			diffs = append(diffs, map[string]string{"path": d.subject.ID, "diff": d.diff})
		}
	}

	if len(diffs) > 0 {
		state["diffs"] = diffs
	}

	return state, nil
}

// secretsOf returns the secrets of a playbook's last good run, if they are known.
func (c *Type) secretsOf(id string) resourcetype.Secrets {
	c.mu.Lock()
	defer c.mu.Unlock()

	if p := c.known[id]; p != nil && p.want != nil {
		return p.want.secrets
	}

	return resourcetype.Secrets{}
}

// Paths implements resource.Locator. It returns the paths that the tasks of the last good run named.
func (c *Type) Paths(_ context.Context, id string) []string {
	c.load(id)
	return c.watched[kindPath].Get(id)
}

// Services implements health.Declarer. It returns the services that the tasks of the last good run named.
func (c *Type) Services(ctx context.Context, id string, _ json.RawMessage) health.Services {
	all := health.Services{}
	r := c.load(id)
	for _, s := range r.Subjects {
		if declarer, ok := c.options.Types[s.Type].(health.Declarer); ok && !r.Observes {
			maps.Copy(all, declarer.Services(ctx, s.Name, s.Want))
		}
	}

	return all
}

// CheckCorrection implements resource.Corrector. A playbook that only observes corrects nothing.
func (c *Type) CheckCorrection(
	_ context.Context, id string, _ json.RawMessage, _ resource.Original, _ resource.Copies,
) error {
	if c.load(id).Observes {
		return errors.New("the playbook only observes: deploy with your controller, or remove observe")
	}

	return nil
}

// Record implements resource.Restorer. It only notes whether the playbook has a tree on the machine.
func (c *Type) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	return resource.Original{Exists: len(c.load(id).Trees) > 0}, nil
}

// Restore implements resource.Restorer. It plans to remove the tree and to stop watching. The changes of the tasks
// stay.
func (c *Type) Restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	const lost = "what a playbook did cannot be reverted"
	if r.Undo && r.Exists {
		return resource.Plan{Effect: resource.Stays, Detail: lost, Lost: lost}, nil
	}

	remove := func(ctx context.Context) error {
		release, err := c.takeSlot(ctx)
		if err != nil {
			return err
		}

		defer release()

		for _, dir := range c.load(id).Trees {
			// If the application keeps the tree without the playbook, its files have become ordinary resources.
			if r.Change != nil && slices.Contains(r.Change.Recorded(directoriesType), dir) {
				continue
			}

			if err := c.removeTree(dir, id); err != nil {
				return err
			}
		}

		return c.forget(id)
	}

	return resource.Plan{
		Effect: resource.Removed,
		Detail: "only its tree",
		Lost:   lost,
		Do:     func(ctx context.Context) error { return wrapError(id, remove(ctx)) },
	}, nil
}
