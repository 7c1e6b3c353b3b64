package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// original is the record of a resource.
type original struct{ Found, Stated resource.State }

// hang is a remembered timeout of Record. An order records each of its resources several times, and should wait for a
// hanging plugin only once.
type hang struct {
	err     error
	version sys.Info
	until   time.Time
}

const hangMemory = 5 * time.Second

// Record implements resource.Restorer. It captures the state of a plugin's resource before the agent first changes it,
// so that an uninstall can restore it. The record also has the desired attributes, which the plugin may need to find
// the resource again.
//
// A timeout is remembered for hangMemory and returned without calling the plugin, so that a hanging plugin delays a
// change only once.
func (c *Type) Record(
	ctx context.Context, id string, want json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	version, _ := c.program.version() // prepare returns the error
	c.mu.Lock()
	hung := c.hung
	c.mu.Unlock()
	if hung.version == version && time.Now().Before(hung.until) {
		return resource.Original{}, hung.err
	}

	found, err := c.readOriginal(ctx, id, want)
	if errors.As(err, new(timeoutError)) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.hung = hang{err: err, version: version, until: time.Now().Add(hangMemory)}
	}

	return found, err
}

func (c *Type) readOriginal(ctx context.Context, id string, want json.RawMessage) (resource.Original, error) {
	d, r, err := c.prepare(ctx, id, want)
	if err != nil {
		return resource.Original{}, err
	}

	if d.Keep {
		return resource.Original{Exists: true}, nil // the plugin never restores resources, so there is nothing to read
	}

	state, err := c.read(ctx, d, r)
	return resource.Original{
		Exists: state["present"] == true,
		State:  encode(original{Found: state, Stated: r.Attributes}),
	}, err
}

// Restore implements resource.Restorer. It plans what happens to a plugin's resource when the agent stops managing it.
// The plan removes a resource that did not exist before or is purged, and otherwise applies the original values that
// Record read. The resource stays if its plugin is missing or has declared "keep".
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	d, err := c.program.Describe(ctx)
	if errors.Is(err, errNotInstalled) {
		return resource.InUse("its plugin is not installed"), nil
	} else if err == nil && d.Keep {
		return resource.Plan{Effect: resource.Stays, Detail: "its plugin cannot undo it"}, nil
	}

	if err != nil {
		return resource.Plan{}, errors.Join(err, checkName(id))
	}

	var old original
	if len(release.State) > 0 {
		err = exactjson.Decode(release.State, &old)
	}

	if err = errors.Join(err, checkName(id)); err != nil {
		return resource.Plan{}, err
	}

	// Prefer the attributes that were applied last, because a password may have changed after the record was made. The
	// rollback of a risky change (Undo) keeps the recorded attributes.
	applied, _ := resourcetype.CutSecrets(release.Applied)
	if last, err := d.parseRequest(id, applied); err == nil && !release.Undo {
		old.Stated = last.Attributes
	}

	r := d.requestFor(id, old.Stated)
	state, err := c.read(ctx, d, r)
	if err != nil {
		return resource.Plan{}, err
	}

	// do sees the changes that are made to r below.
	do := func(ctx context.Context) error { return c.apply(ctx, d, r) }
	if !release.Exists || release.Purge {
		r.Ensure = resource.Absent
		if state["present"] == false {
			return resource.Plan{Effect: resource.Missing}, nil
		}

		return resource.Plan{Effect: resource.Removed, Do: do}, nil
	}

	// The resource existed before. Change the request to the values that Record found, and apply it if that differs from
	// the current state.
	d.resetAttributes(r.Attributes, old.Found, state, release)
	diff := d.restoreDiff(r, old.Found, state, release)
	if diff.Empty() {
		return resource.Unchanged(), nil
	}

	return resource.Plan{Effect: resource.Restored, Detail: keys(diff), Do: do}, nil
}

// resetAttributes changes attributes to the original values in found. It resets only what the agent has managed, unless
// the resource is missing in its current state and must be created again in full.
func (d *Description) resetAttributes(attributes, found, current resource.State, release resource.Release) {
	for name, p := range d.properties {
		if p.WriteOnly || p.ReadOnly {
			continue
		}

		value, hadValue := found[name]
		switch {
		case !hadValue:
			delete(attributes, name)
		case release.Declares(name) || attributes[name] != nil || current["present"] == false:
			attributes[name] = value
		}
	}
}

// restoreDiff returns how the current state differs from the request r, which restores the original values in found. It
// removes the plugin's "differs" from current, because that refers to the attributes being released.
func (d *Description) restoreDiff(r request, found, current resource.State, release resource.Release) resource.Diff {
	delete(current, resourcetype.Differs)
	diff := d.compare(r, current)

	// An attribute that originally had no value is missing from the request, but the plugin may unset it for that very
	// reason.
	for name, p := range d.properties {
		if release.Declares(name) && !p.WriteOnly && found[name] == nil && current[name] != nil {
			diff.Add(name, nil, nil)
		}
	}

	return diff
}
