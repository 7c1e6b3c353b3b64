package ownership

import (
	"context"
	"encoding/json"
	"path"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
)

// candidates are recorded ids that may name the same resource.
type candidates struct {
	keys      []key
	canonical map[string][]key // nil until it is needed
}

// family returns what all aliases of a resource have in common, so that few ids must be resolved.
func (k key) family() key {
	if path.IsAbs(k.ID) {
		return key{k.Type, path.Base(k.ID)}
	}

	return key{Type: k.Type}
}

// indexFamilies groups the resources of the ledger and of the steps.
func (c *Change) indexFamilies() {
	all := map[key]bool{}
	for resourceType := range c.types {
		for _, id := range c.ledger.list(resourceType) {
			all[key{resourceType, id}] = true
		}
	}

	for i := range c.steps {
		all[c.key(i)] = true
	}

	c.families = map[key]*candidates{}
	for k := range all {
		f := c.families[k.family()]
		if f == nil {
			f = &candidates{}
			c.families[k.family()] = f
		}

		f.keys = append(f.keys, k)
	}
}

// aliases returns the other names under which the stored records or the steps of this change know a resource, such as
// /lib/x for /usr/lib/x, or sshd for ssh. Resolving a name requires looking at the machine, so only names of the same
// family (for paths, the same base name) are compared, and their canonical names are cached.
func (c *Change) aliases(ctx context.Context, k key) []key {
	aliaser, ok := c.types.Get(k.Type).(resource.Aliaser)
	if !ok {
		return nil
	}

	if c.families == nil {
		c.indexFamilies()
	}

	f := c.families[k.family()]
	if f == nil || (len(f.keys) == 1 && f.keys[0] == k) {
		return nil
	}

	if f.canonical == nil {
		f.canonical = map[string][]key{}
		for _, other := range f.keys {
			name := aliaser.Canonical(ctx, other.ID)
			f.canonical[name] = append(f.canonical[name], other)
		}
	}

	return slices.DeleteFunc(slices.Clone(f.canonical[aliaser.Canonical(ctx, k.ID)]),
		func(other key) bool { return other == k })
}

// inherit copies the record that a step's resource already has under another name, and reports whether there is one.
// The resource's current state is then the agent's own work, and must not be recorded as the original.
func (c *Change) inherit(ctx context.Context, step int) bool {
	for _, alias := range c.aliases(ctx, c.key(step)) {
		r, known := c.ledger.get(alias)
		if first, isNew := c.first[alias]; known && !r.Undeclared && (!isNew || first < step) {
			r.key = c.key(step)
			r.Order = c.order
			r.Stated = withAttributeNames(r.Stated, c.steps[step].Want)
			c.ledger.put(r)
			return true
		}
	}

	return false
}

// remainingAlias returns another name under which a released resource is still managed, with its desired state there.
// want is nil if a step of this change applies that name anyway.
func (c *Change) remainingAlias(ctx context.Context, k key) (alias key, want json.RawMessage, ok bool) {
	for _, alias := range c.aliases(ctx, k) {
		if _, released := c.releases[alias]; released {
			continue
		}

		for i, s := range c.steps {
			if c.key(i) == alias && c.manages(s) {
				return alias, nil, true
			}
		}

		for _, id := range []string{alias.ID, alias.ID + ".service"} {
			if want := c.watched(k.Type, id); want != nil && keyOf(k.Type, id) == alias {
				return alias, want, true
			}
		}
	}

	return key{}, nil, false
}

// planHandover plans the release of a resource that is still managed under the name heir. Instead of being restored, it
// gets the desired state want of that name.
func (c *Change) planHandover(ctx context.Context, heir key, want json.RawMessage) (resource.Plan, error) {
	p := resource.Plan{Effect: resource.Stays, Detail: "it is also declared as " + heir.ID}
	if want == nil {
		return p, nil
	}

	resourceType := c.types.Get(heir.Type)
	d, err := resource.Check(ctx, resourceType, heir.ID, want)
	if err != nil || !d.Empty() {
		p.Do = func(ctx context.Context) error {
			_, err := resource.Apply(ctx, resourceType, heir.ID, want)
			return err
		}
	}

	state, err := resourceType.Read(ctx, heir.ID)
	p.Running = state["running"] == true && d.Expected["running"] != false
	return p, err
}

// shareAttributeNames adds the managed attributes of a released resource to the records of its other names, so that
// they are restored when the last name is released.
func (c *Change) shareAttributeNames(ctx context.Context, released record) {
	for _, alias := range c.aliases(ctx, released.key) {
		if r, known := c.ledger.get(alias); known && !r.Undeclared {
			r.Stated = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Stated, released.Stated))))
			c.ledger.put(r)
		}
	}
}
