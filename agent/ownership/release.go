package ownership

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// indexReleases finds the steps that release resources, and assigns each parent directory that the agent created to the
// last release below it. Only then can the directory be empty.
func (c *Change) indexReleases() {
	for i, s := range c.steps {
		if s.Verb != wire.VerbRelease || s.Action != "" {
			continue
		}

		r, _ := c.ledger.get(c.key(i))
		c.releases[r.key] = i
		if r.Added || s.Purge {
			c.unwanted[s.Type] = append(c.unwanted[s.Type], r.ID)
		}
	}

	for i, s := range slices.Backward(c.steps) {
		if s.Verb == wire.VerbRelease {
			c.assignParents(i)
		}
	}
}

// assignParents makes a step release the undeclared directories above its resource, except the ones that another step
// already releases.
func (c *Change) assignParents(step int) {
	r, _ := c.ledger.get(c.key(step))
	for dir := r.Dir; len(dir) > 1; dir = path.Dir(dir) {
		parent, _ := c.ledger.get(key{directories, dir})
		if _, assigned := c.releases[parent.key]; parent.Undeclared && !assigned {
			c.releases[parent.key] = step
			c.parents[step] = append(c.parents[step], parent.key)
		}
	}
}

// Release plans a step that releases a resource: the agent stops managing it, and restores the state in which it was
// found. The plan is based on the machine's current state. If the resource will be gone, the plan also removes the
// parent directories that the agent created for it, where possible.
//
// Release does not change the machine. The caller runs Plan.Do, which is nil if there is nothing to do.
func (c *Change) Release(ctx context.Context, step int) (resource.Plan, error) {
	k := c.key(step)
	p, err := c.plan(ctx, k, step)
	if err != nil {
		return p, err
	}

	plans := []resource.Plan{p}
	also := p.Also // what else is removed, for the description

	// A parent directory is removed only if its own plan says so. If planning fails, the directory just stays.
	for _, parent := range c.parents[step] {
		if !p.Effect.Gone() {
			c.effects[parent] = resource.Stays
		} else if up, err := c.plan(ctx, parent, step); err == nil && up.Effect == resource.Removed {
			plans = append(plans, up)
			also = append(also, parent.ID+"/")
		}
	}

	if len(also) > 0 {
		p.Detail = strings.TrimPrefix(p.Detail+", with "+strings.Join(also, ", "), ", ")
	}

	plans = slices.DeleteFunc(plans, func(p resource.Plan) bool { return p.Do == nil })
	if len(plans) == 0 {
		return p, nil
	}

	p.Do = func(ctx context.Context) error {
		for _, p := range plans {
			if err := p.Do(c.WithPeers(ctx, k.Type)); err != nil {
				c.effects[k] = resource.Stays // later steps must not assume that it is gone
				return err
			}
		}

		return nil
	}

	return p, nil
}

// plan asks the code for k's resource type how to restore k to its state before the agent managed it. k is the resource
// of a step or one of its parent directories. plan remembers the effect, which the plans of other resources look up
// through Effect. A resource stays if it has no record and the step does not purge it, or if it is still managed under
// another name.
func (c *Change) plan(ctx context.Context, k key, step int) (resource.Plan, error) {
	// Restore may call Effect for other resources, which may ask about k in turn. This default ends such a cycle.
	c.effects[k] = resource.Stays
	s := c.steps[step]
	r, known := c.ledger.get(k)
	restorer, ok := c.types.Get(k.Type).(resource.Restorer)
	if !ok || (!known && !s.Purge) {
		return resource.Plan{Effect: resource.Stays, Detail: "the agent has no record of having changed it"}, nil
	}

	// The same thing may still be declared under another name, the heir, such as /lib/x for /usr/lib/x. It then gets the
	// heir's desired state instead of being restored.
	if heir, want, ok := c.remainingAlias(ctx, k); ok {
		if s.Action == wire.ActionStop {
			want = nil // a step that only stops a service must not apply the other name's desired state
		}

		return c.planHandover(ctx, heir, want)
	}

	p, err := restorer.Restore(c.WithPeers(ctx, k.Type), k.ID, resource.Release{
		History: r.History,
		Purge:   s.Purge,
		Stop:    s.Action == wire.ActionStop,
		Undo:    c.undo,
		Dropped: s.Dropped,
		Copies:  c.ledger,
		Change:  c,
		Applied: c.watched(k.Type, k.ID),
	})
	if err == nil {
		c.effects[k] = p.Effect
		c.inUse[k] = p.InUse

		// Other resources may disappear with this one, such as the files of a package.
		for _, name := range p.Files {
			c.effects[keyOf("files", name)] = resource.Removed
		}

		for _, id := range p.Also {
			c.effects[keyOf(k.Type, id)] = resource.Removed
		}
	}

	return p, err
}

// WithPeers returns a context that has the resource.Peers of a resource type.
func (c *Change) WithPeers(ctx context.Context, resourceType string) context.Context {
	return resource.WithPeers(ctx, func() resource.Peers {
		removed := slices.Clone(c.Unwanted(resourceType))
		ids := slices.Clone(c.Recorded(resourceType))
		for _, s := range c.steps { // a dry run has recorded nothing
			if s.Type == resourceType {
				ids = append(ids, s.Resource)
			}
		}

		for _, id := range ids {
			var want struct{ Ensure string }
			_ = json.Unmarshal(c.watched(resourceType, id), &want) // nil if it is not watched
			if cmp.Or(c.Wanted(resourceType, id, "ensure"), want.Ensure) == resource.Absent {
				removed = append(removed, id)
			}
		}

		return resource.Peers{Removed: removed, Declared: c.Recorded(resourceType)}
	})
}

// Effect implements resource.Change. It returns what the whole change does to a resource, such as removing it or
// leaving it in place. An uninstall uses it to decide, for example, whether a directory will be empty. If the change
// releases the resource and that step is not planned yet, Effect plans it.
func (c *Change) Effect(ctx context.Context, resourceType, id string) resource.Effect {
	k := keyOf(resourceType, id)
	if resourceType != "mounts" && c.isPathReused(id) {
		return resource.Stays
	}

	step, ok := c.releases[k]
	if !ok {
		for _, alias := range c.aliases(ctx, k) {
			if _, released := c.releases[alias]; released {
				return c.Effect(ctx, resourceType, alias.ID)
			}
		}
	}

	if !ok && resourceType == packages { // it may be removed together with another package
		c.planUnwanted(ctx, packages)
	}

	if ok && c.effects[k] == "" {
		_, _ = c.plan(ctx, k, step) // the resource stays, and its own step reports the error
	}

	return cmp.Or(c.effects[k], resource.Stays)
}

// isPathReused reports whether a step of the change creates a resource at or below a path. The path then remains, even
// if a release removes what is there now.
func (c *Change) isPathReused(name string) bool {
	if c.taken == nil {
		c.taken = map[string]bool{}
		for _, s := range c.steps {
			if s.Verb != wire.VerbApply || !path.IsAbs(s.Resource) || bytes.Contains(s.Want, []byte(`"ensure":"absent"`)) {
				continue
			}

			if s.Type == resourcetype.PermissionsName { // it creates nothing
				continue
			}

			at := s.Resource
			if resourcetype.Has(s.Type) {
				at, _, _ = strings.Cut(at, "#")
			}

			for ; len(at) > 1 && !c.taken[at]; at = path.Dir(at) {
				c.taken[at] = true
			}
		}
	}

	return c.taken[name]
}

func (c *Change) planUnwanted(ctx context.Context, resourceType string) {
	for _, id := range c.Unwanted(resourceType) {
		c.Effect(ctx, resourceType, id)
	}
}

// Removed implements resource.Change.
func (c *Change) Removed(ctx context.Context, resourceType string) (ids []string) {
	c.planUnwanted(ctx, resourceType)
	for k, effect := range c.effects {
		if k.Type == resourceType && effect == resource.Removed {
			if aliaser, ok := c.types.Get(resourceType).(resource.Aliaser); ok && resourceType == packages {
				k.ID = aliaser.Canonical(ctx, k.ID)
			}

			ids = append(ids, k.ID)
		}
	}

	return ids
}

// Unwanted implements resource.Change.
func (c *Change) Unwanted(resourceType string) []string { return c.unwanted[resourceType] }

// Recorded implements resource.Change.
func (c *Change) Recorded(resourceType string) []string { return c.ledger.list(resourceType) }

// Wanted implements resource.Change.
func (c *Change) Wanted(resourceType, id, attribute string) string {
	var want map[string]any
	for _, s := range c.steps {
		if s.Resource == id && s.Type == resourceType && s.Verb == wire.VerbApply {
			_ = json.Unmarshal(s.Want, &want) // the resource type refuses an invalid want
		}
	}

	text, _ := want[attribute].(string)
	return text
}

// Once implements resource.Change.
func (c *Change) Once(name string, compute func() (any, error)) (any, error) {
	if c.once[name] == nil {
		c.once[name] = sync.OnceValues(compute)
	}

	return c.once[name]()
}
