package ownership

import (
	"context"
	"encoding/json"
	"path"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection"
)

// Collections whose resources also come into being with other resources.
const (
	directories = "directories"
	packages    = "packages"
)

// Change records and releases the resources of one order or dry run. It is not safe for concurrent use.
type Change struct {
	ledger      *Ledger
	collections resource.Set
	order       string
	steps       []*wire.Step
	watched     Watched
	undo        bool                // the ledger has snapshots
	families    map[key]*candidates // by key.family; nil until it is needed

	journaled int          // last step that had begun before the agent was started again, or -1
	first     map[key]int  // first step of each resource that this order records
	dirs      map[key]bool // parent directories that were examined; true if this order makes them

	releases map[key]int   // step that releases a resource or a parent directory
	parents  map[int][]key // parent directories by that step, the deepest first
	effects  map[key]resource.Effect
	unwanted map[string][]string // ids by collection
	taken    map[string]bool     // paths; nil until it is needed
	inUse    map[key]bool
	once     map[string]func() (any, error)
}

// Watched returns the described state of a resource that an application declares, or nil.
type Watched func(collection, id string) json.RawMessage

// Change returns the Change for the steps of an order. The order of a dry run is "".
func (l *Ledger) Change(collections resource.Set, watched Watched, order string, steps []*wire.Step) *Change {
	c := &Change{
		ledger:      l,
		collections: collections,
		watched:     watched,
		order:       order,
		steps:       steps,
		first:       map[key]int{},
		dirs:        map[key]bool{},
		releases:    map[key]int{},
		parents:     map[int][]key{},
		effects:     map[key]resource.Effect{},
		inUse:       map[key]bool{},
		unwanted:    map[string][]string{},
		once:        map[string]func() (any, error){},
	}

	c.indexReleases()
	return c
}

func (c *Change) key(step int) key { return keyOf(c.steps[step].Collection, c.steps[step].Resource) }

// manages reports whether a step applies a resource for an application, and its collection can restore it.
func (c *Change) manages(s *wire.Step) bool {
	_, ok := c.collections.Get(s.Collection).(resource.Restorer)
	return ok && s.Verb == wire.VerbApply && s.Monitor != nil && *s.Monitor && s.Fail == ""
}

// observe describes a resource as it is now.
func (c *Change) observe(ctx context.Context, k key, want json.RawMessage) (resource.Original, error) {
	restorer, ok := c.collections.Get(k.Collection).(resource.Restorer)
	if !ok {
		return resource.Original{}, resource.ErrUnavailable
	}

	return resource.Record(ctx, restorer, k.ID, want, c.ledger)
}

// Begin records all resources of the order that have no record, since one step may change the resource of another.
// journaled is the last step that an earlier run of the order began, or -1.
func (c *Change) Begin(ctx context.Context, journaled int) {
	c.journaled = journaled
	for i, s := range c.steps {
		if !c.manages(s) {
			continue
		}

		r, known := c.ledger.get(c.key(i))
		if _, again := c.first[r.key]; again {
			continue
		}

		if !known || r.Order == c.order {
			c.first[r.key] = i
		}

		switch {
		case !known:
			_ = c.record(ctx, i, "") // Reach tries again, and returns the error
		case r.Undeclared:
			r.Undeclared = false
			c.ledger.put(r)
		case r.Order == c.order:
			c.recordParents(ctx, r.Dir)
		}
	}
}

// record records the resource of a step, or updates what this order has recorded: a resource may have appeared, for
// instance with the package pkg, and a content may have been edited. It does nothing once the agent may have changed
// the resource.
func (c *Change) record(ctx context.Context, step int, pkg string) error {
	r, known := c.ledger.get(c.key(step))
	if first, ok := c.first[r.key]; !ok || first != step || step <= c.journaled ||
		(r.Exists && r.Copy == "" && !c.mayReplace(r.key)) {
		return nil
	}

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
		r.Package = pkg
	}

	r.Original = now
	r.Added = r.Added || !now.Exists
	r.Order = c.order
	r.Stated = stated(r.Stated, c.steps[step].Want)
	c.ledger.put(r)
	return nil
}

// mayReplace reports whether a resource may take the place of one that the order releases, as when a link replaces a
// file or an entry is renamed. What was found at the beginning of the order is then not its original.
func (c *Change) mayReplace(k key) bool {
	_, wasLink := c.releases[key{"links", k.ID}]
	return wasLink || (len(c.releases) > 0 && collection.Has(k.Collection))
}

// recordParents records a directory and those above it, as far as they are missing.
func (c *Change) recordParents(ctx context.Context, dir string) {
	for ; len(dir) > 1; dir = path.Dir(dir) {
		r, known := c.ledger.get(key{directories, dir})
		if _, seen := c.dirs[r.key]; seen && len(c.releases) == 0 {
			return
		} else if seen {
			continue
		}

		c.dirs[r.key] = known && r.Order == c.order
		if known {
			continue
		}

		var err error
		if r.Original, err = c.observe(ctx, r.key, nil); err != nil || r.Exists {
			if len(c.releases) > 0 { // one of them may remove what is there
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

// stated returns names with the attributes of want added.
func stated(names []string, want json.RawMessage) []string {
	var attributes map[string]json.RawMessage
	_ = json.Unmarshal(want, &attributes) // the collection refuses an invalid want
	for name := range attributes {
		if name != "ensure" && name != collection.SecretsMember && !slices.Contains(names, name) {
			names = append(slices.Clip(names), name)
		}
	}

	return names
}

// Records reports whether the order makes the record of a step's resource.
func (c *Change) Records(step int) bool {
	first, ok := c.first[c.key(step)]
	return ok && first == step
}

// Reach brings the record up to date when a step's turn has come. After an error the step must not run.
func (c *Change) Reach(ctx context.Context, step int) error { return c.record(ctx, step, "") }

// RecordAgain replaces the record of a step's resource after a release has changed it: what was found was the released
// resource's work.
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
		if all := stated(r.Stated, c.steps[step].Want); len(all) > len(r.Stated) {
			r.Stated = all
			c.ledger.put(r)
		}
	}

	c.recordAppeared(ctx, step, "")
}

// AfterApply records the resources that the package of a step has brought.
func (c *Change) AfterApply(ctx context.Context, step int) {
	c.recordAppeared(ctx, step, c.steps[step].Resource)
}

// recordAppeared examines the missing resources of later steps, before and after a step that installs a package.
func (c *Change) recordAppeared(ctx context.Context, step int, pkg string) {
	if c.steps[step].Collection != packages {
		return
	}

	for k, first := range c.first {
		if r, _ := c.ledger.get(k); first > step && !r.Exists && k.Collection != packages {
			_ = c.record(ctx, first, pkg) // Reach tries again
		}
	}

	for k, made := range c.dirs {
		if r, _ := c.ledger.get(k); made && r.Undeclared && !r.Exists {
			if now, err := c.observe(ctx, k, nil); err == nil && now.Exists {
				r.Original = now
				r.Package = pkg
				c.ledger.put(r)
			}
		}
	}
}

// End deletes the records of released resources, and of those on which a failed order had no effect: what somebody puts
// there later is not the agent's. results has all steps.
func (c *Change) End(ctx context.Context, results []wire.StepResult) {
	for k, step := range c.first {
		if results[step].Status == wire.StatusOK {
			continue
		}

		if results[step].Status == wire.StatusSkipped {
			_ = c.record(ctx, step, "") // the same error follows
		}

		r, _ := c.ledger.get(k)
		now, err := c.observe(ctx, k, c.steps[step].Want)
		untouched := (err == nil && reflect.DeepEqual(now, r.Original)) ||
			(err != nil && results[step].Status == wire.StatusSkipped)
		removed := results[step].Status == wire.StatusUndone && r.Added && (err != nil || !now.Exists)
		if removed || (untouched && !(r.Added && r.Exists)) {
			c.ledger.delete(k)
		}
	}

	for k, step := range c.releases {
		r, known := c.ledger.get(k)
		c.passStated(ctx, r)
		switch {
		case !known || results[step].Status != wire.StatusOK:
		case k != c.key(step):
			c.dirs[k] = true
		case r.Added && (c.inUse[k] || k.Collection == directories): // a later step may have made the directory again
			r.Undeclared = true
			r.Stated = nil
			c.ledger.put(r)
			c.dirs[k] = k.Collection == directories
		default:
			c.ledger.delete(k)
		}
	}

	for k, examine := range c.dirs {
		if r, _ := c.ledger.get(k); examine && r.Undeclared {
			if now, err := c.observe(ctx, k, nil); err != nil || !now.Exists {
				c.ledger.delete(k)
			}
		}
	}
}
