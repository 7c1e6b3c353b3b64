package ownership

import (
	"bytes"
	"context"
	"encoding/json"
	"path"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Resource types that need special care: directories are created implicitly, and packages bring other resources.
const (
	directories = "directories"
	packages    = "packages"
)

// Change records and releases the resources of one order or dry run. It is not safe for concurrent use.
type Change struct {
	ledger   *Ledger
	types    resource.Set
	order    string
	steps    []*wire.Step
	applying map[key][]*wire.Step // steps that apply each resource
	watched  Watched
	undo     bool                // the ledger has snapshots
	families map[key]*candidates // by key.family; nil until it is needed

	journaled int          // last step that had begun before the agent was started again, or -1
	first     map[key]int  // first step of each resource that this order records
	dirs      map[key]bool // parent directories that were examined; true if this order makes them

	releases map[key]int   // step that releases a resource or a parent directory
	parents  map[int][]key // parent directories by that step, the deepest first
	effects  map[key]resource.Effect
	unwanted map[string][]string // ids by resource type
	taken    map[string]bool     // paths; nil until it is needed
	inUse    map[key]bool
	once     map[string]func() (any, error)

	warnings map[int][]string // by step
}

// Watched returns the desired state of a resource that an application manages, or nil.
type Watched func(resourceType, id string) json.RawMessage

// Change returns the Change for the steps of an order. The order of a dry run is "".
func (l *Ledger) Change(types resource.Set, watched Watched, order string, steps []*wire.Step) *Change {
	c := &Change{
		ledger:   l,
		types:    types,
		watched:  watched,
		order:    order,
		steps:    steps,
		applying: map[key][]*wire.Step{},
		first:    map[key]int{},
		dirs:     map[key]bool{},
		releases: map[key]int{},
		parents:  map[int][]key{},
		effects:  map[key]resource.Effect{},
		inUse:    map[key]bool{},
		unwanted: map[string][]string{},
		warnings: map[int][]string{},
		once:     map[string]func() (any, error){},
	}

	for i, s := range steps {
		if s.Verb == wire.VerbApply {
			c.applying[c.key(i)] = append(c.applying[c.key(i)], s)
		}
	}

	c.indexReleases()
	return c
}

func (c *Change) key(step int) key { return keyOf(c.steps[step].Type, c.steps[step].Resource) }

// manages reports whether a step applies a resource for an application, and its type can restore it.
func (c *Change) manages(s *wire.Step) bool {
	_, ok := c.types.Get(s.Type).(resource.Restorer)
	return ok && s.Verb == wire.VerbApply && s.KeepsResource() && s.Fail == ""
}

// observe describes a resource as it is now.
func (c *Change) observe(ctx context.Context, k key, want json.RawMessage) (resource.Original, error) {
	restorer, ok := c.types.Get(k.Type).(resource.Restorer)
	if !ok {
		return resource.Original{}, resource.ErrUnavailable
	}

	return resource.Record(ctx, restorer, k.ID, want, c.ledger)
}

// Begin records the current state of every resource that the order manages and that has no record yet, so that an
// uninstall can restore it. This must happen before the first step, because one step may change the resource of
// another, as a package does with its configuration files.
//
// journaled is the last step that was started before the agent restarted, or -1. The records of that step and earlier
// ones are not updated.
func (c *Change) Begin(ctx context.Context, journaled int) {
	c.journaled = journaled
	for i, s := range c.steps {
		// This can't wait for the step: the order may fail earlier, and its retry names no predecessors.
		if r, isRenamed := c.renamedRecord(i); isRenamed {
			c.ledger.put(r)
		}

		if !c.manages(s) {
			continue
		}

		// c.first maps each newly recorded resource to its first step, which is the only one that may refresh the record.
		r, known := c.ledger.get(c.key(i))
		if _, again := c.first[r.key]; again {
			continue
		}

		// A record with this order's id was made before the agent restarted, and still counts as new.
		if !known || r.Order == c.order {
			c.first[r.key] = i
		}

		switch {
		case !known:
			_ = c.record(ctx, i, nil) // Reach tries again, and returns the error
		case r.Undeclared: // for example a parent directory that the agent created, and that an application now declares
			r.Undeclared = false
			c.ledger.put(r)
		case r.Order == c.order: // the order is being resumed, so find the parent directories that it creates again
			c.recordParents(ctx, r.Dir)
		}
	}
}

// record saves the state of a step's resource before the agent changes it, so that an uninstall can restore it. If this
// order has already made a record, record refreshes it: in the meantime the resource may have appeared, or a file may
// have been edited. installed lists the packages that were just installed and may have brought the resource.
//
// It does nothing once the agent may have changed the resource, because the agent's own work must not become the
// original.
func (c *Change) record(ctx context.Context, step int, installed []string) error {
	r, known := c.ledger.get(c.key(step))

	// Only the first step of a newly managed resource records it, and only if that step had not started before a restart.
	if !c.Records(step) || step <= c.journaled {
		return nil
	}

	// An existing resource is normally observed only once. Observe it again if the record has a copy of its content, which
	// may have been edited since, or if it may take the place of something that this order removes. For example, when a
	// file replaces a link, the first observation saw that link.
	if r.Exists && r.Copy == "" && !c.mayReplace(r.key) {
		return nil
	}

	// The resource may already have a record under another name, such as /lib/x for /usr/lib/x.
	if c.inherit(ctx, step) {
		return nil
	}

	now, err := c.observe(ctx, r.key, c.steps[step].Want)
	if err != nil {
		return err
	}
	defer c.recordParents(ctx, now.Dir)

	if known && reflect.DeepEqual(now, r.Original) {
		return nil
	}

	if now.Exists && !r.Exists {
		r.Packages = installed
	}

	r.Original = now
	r.Added = r.Added || !now.Exists // missing at any point means that this order adds it
	r.Order = c.order
	r.Stated = withAttributeNames(r.Stated, c.steps[step].Want)
	c.addDeclarations(&r, c.steps[step], nil) // in RecordAttributes, it would cost a sync per step
	c.ledger.put(r)
	return nil
}

// mayReplace reports whether a resource may take the place of one that the order releases, as when a file replaces a
// link or an entry is renamed. In that case, the state at the start of the order is not the resource's original state.
func (c *Change) mayReplace(k key) bool {
	_, wasLink := c.releases[key{"links", k.ID}]
	return wasLink || (len(c.releases) > 0 && resourcetype.Has(k.Type))
}

// recordParents records dir and its ancestors, as far up as they are missing. Applying a resource creates them, so they
// are marked as added by the agent but not declared by any application. That allows an uninstall to remove them again.
func (c *Change) recordParents(ctx context.Context, dir string) {
	for ; len(dir) > 1; dir = path.Dir(dir) {
		r, known := c.ledger.get(key{directories, dir})

		// If dir was examined before, so were its ancestors. But if the order also releases (removes) resources, an ancestor
		// may have disappeared in the meantime.
		if _, seen := c.dirs[r.key]; seen && len(c.releases) == 0 {
			return
		} else if seen {
			continue
		}

		c.dirs[r.key] = known && r.Order == c.order // true means that this order creates it
		if known {
			continue
		}

		var err error
		if r.Original, err = c.observe(ctx, r.key, nil); err != nil || r.Exists {
			if len(c.releases) > 0 { // a release may still remove the directory, so examine it again next time
				delete(c.dirs, r.key)
			}

			return
		}

		r.Added = true
		r.Undeclared = true
		r.Order = c.order
		c.dirs[r.key] = true
		c.ledger.put(r)
	}
}

// withAttributeNames returns names plus the names of the attributes that want sets. A release restores only these
// attributes.
func withAttributeNames(names []string, want json.RawMessage) []string {
	for name, value := range attributesOf(want) {
		isDeclared := name != "ensure" && name != resourcetype.SecretsMember && string(value) != "null"
		if isDeclared && !slices.Contains(names, name) {
			names = append(slices.Clip(names), name)
		}
	}

	return names
}

// Records reports whether this step is the first of the order to manage a resource that had no record before.
func (c *Change) Records(step int) bool {
	first, ok := c.first[c.key(step)]
	return ok && first == step
}

// Reach refreshes the record of a step's resource just before the step runs. After an error, the step must not run.
func (c *Change) Reach(ctx context.Context, step int) error { return c.record(ctx, step, nil) }

// ExtendRecord records the parts that an edit adds to a step's resource, such as the files below a directory whose
// permissions become recursive. After an error, the step must not run.
func (c *Change) ExtendRecord(ctx context.Context, step int) error {
	s := c.steps[step]
	r, known := c.ledger.get(c.key(step))
	merger, ok := c.types.Get(s.Type).(resource.Merger)
	if !ok || !known || c.Records(step) || bytes.Equal(s.Want, c.watched(s.Type, s.Resource)) {
		return nil
	}

	current, err := c.observe(ctx, r.key, s.Want)
	if err != nil {
		return err
	}

	if r.Original, err = merger.MergeOriginals(r.Original, current); err != nil {
		return err
	}

	c.ledger.put(r)
	return nil
}

// RecordAgain replaces the record of a step's resource after a release has changed that resource. The state recorded
// earlier really belonged to the released resource.
func (c *Change) RecordAgain(ctx context.Context, step int) {
	r, known := c.ledger.get(c.key(step))
	if now, err := c.observe(ctx, r.key, c.steps[step].Want); err == nil && known {
		r.Original = now
		r.Added = !now.Exists
		c.ledger.put(r)
	}
}

// BeforeApply notes that a step is going to change its resource. Call Ledger.Sync before it does.
func (c *Change) BeforeApply(ctx context.Context, step int) {
	if r, ok := c.ledger.get(c.key(step)); ok {
		if all := withAttributeNames(r.Stated, c.steps[step].Want); len(all) > len(r.Stated) {
			r.Stated = all
			c.ledger.put(r)
		}
	}

	c.recordAppeared(ctx, step, nil)
}

// AfterApply records the resources that the package of a step has brought. batch lists the steps whose packages were
// installed in the same transaction.
func (c *Change) AfterApply(ctx context.Context, step int, batch ...int) {
	installed := []string{c.steps[step].Resource}
	for _, other := range batch {
		if other != step {
			installed = append(installed, c.steps[other].Resource)
		}
	}

	c.recordAppeared(ctx, step, installed)
}

// recordAppeared refreshes the records of later steps' resources, and of parent directories, that were missing so far.
// It is called before a package step without packages, and after it with the installed ones, so that exactly the
// resources that came with the packages are attributed to them. It does nothing for other steps.
func (c *Change) recordAppeared(ctx context.Context, step int, installed []string) {
	if c.steps[step].Type != packages {
		return
	}

	for k, first := range c.first {
		if r, _ := c.ledger.get(k); first > step && !r.Exists && k.Type != packages {
			_ = c.record(ctx, first, installed) // Reach tries again
		}
	}

	for k, made := range c.dirs {
		if r, _ := c.ledger.get(k); made && r.Undeclared && !r.Exists {
			if now, err := c.observe(ctx, k, nil); err == nil && now.Exists {
				r.Original = now
				r.Packages = installed
				c.ledger.put(r)
			}
		}
	}
}

// End updates the records of original states after the last step of the order. results has the result of every step.
//
// It deletes the records of resources that were released (are no longer managed), and of resources that a failed order
// did not affect. Otherwise, whatever somebody creates there later would be mistaken for the agent's work.
func (c *Change) End(ctx context.Context, results []wire.StepResult) {
	c.endMemberships(results)
	for step := range c.steps {
		c.endDeclarations(ctx, step, results[step].Status)
	}

	for k, step := range c.first {
		if status := results[step].Status; status != wire.StatusOK {
			c.forgetIfUnaffected(ctx, k, step, status)
		}
	}

	for k, step := range c.releases {
		c.endRelease(ctx, k, step, results[step].Status)
	}

	// Forget the parent directories that were never created, or that are gone now.
	for k, examine := range c.dirs {
		if r, _ := c.ledger.get(k); !examine || !r.Undeclared {
			continue
		}

		if current, err := c.observe(ctx, k, nil); err != nil || !current.Exists {
			c.ledger.delete(k)
		}
	}
}

// forgetIfUnaffected deletes the new record of a resource whose step did not succeed, if the order has left no trace on
// that resource.
func (c *Change) forgetIfUnaffected(ctx context.Context, k key, step int, status wire.Status) {
	if status == wire.StatusSkipped {
		_ = c.record(ctx, step, nil) // observe returns the same error below
	}

	r, _ := c.ledger.get(k)
	current, err := c.observe(ctx, k, c.steps[step].Want)

	// A resource that cannot be observed counts as untouched only if its step never ran.
	untouched := status == wire.StatusSkipped
	if err == nil {
		untouched = reflect.DeepEqual(current, r.Original)
	}

	appearedDuringOrder := r.Added && r.Exists
	removedByUndo := status == wire.StatusUndone && r.Added && (err != nil || !current.Exists)
	if removedByUndo || (untouched && !appearedDuringOrder) {
		c.ledger.delete(k)
	}
}

// endRelease updates the record of k, which is the resource that a step released or one of its parent directories.
func (c *Change) endRelease(ctx context.Context, k key, step int, status wire.Status) {
	r, known := c.ledger.get(k)
	c.shareAttributeNames(ctx, r)
	if !known || status != wire.StatusOK {
		return
	}

	switch {
	case k != c.key(step): // a parent directory, which End forgets if it is gone
		c.dirs[k] = true
	case r.Added && (c.inUse[k] || k.Type == directories):
		// The resource is still in use, or a later step may have created the directory again. Keep an undeclared record, so
		// that it is still known to be the agent's.
		r.Undeclared = true
		r.LeftBehind = r.LeftBehind || c.inUse[k]
		r.Stated = nil
		r.Memberships = memberships{}
		r.Attributes = nil
		c.ledger.put(r)
		c.dirs[k] = k.Type == directories
	default:
		c.ledger.delete(k)
	}
}
