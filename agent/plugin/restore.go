package plugin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/collection"
)

// original is the record of a resource.
type original struct{ Found, Stated resource.State }

// hang is a timeout of Record. An order records each of its resources several times, and should wait for a hanging
// plugin only once.
type hang struct {
	err     error
	version sys.Info
	until   time.Time
}

const hangMemory = 5 * time.Second

// Record implements resource.Restorer.
func (c *Collection) Record(
	ctx context.Context, id string, want json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	version, _ := c.program.version() // prepare returns the error
	c.mu.Lock()
	hung := c.hung
	c.mu.Unlock()
	if hung.version == version && time.Now().Before(hung.until) {
		return resource.Original{}, hung.err
	}

	var state resource.State
	d, r, err := c.prepare(ctx, id, want)
	if err == nil && d.Keep {
		return resource.Original{Exists: true}, nil
	} else if err == nil {
		state, err = c.read(ctx, d, r)
	}

	if errors.As(err, new(timeoutError)) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.hung = hang{err: err, version: version, until: time.Now().Add(hangMemory)}
	}

	return resource.Original{
		Exists: state["present"] == true,
		State:  encode(original{Found: state, Stated: r.Attributes}),
	}, err
}

// Restore implements resource.Restorer: it applies the state that Record has read.
func (c *Collection) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	d, err := c.program.Describe(ctx)
	if errors.Is(err, errNotInstalled) {
		return resource.InUse("its plugin is not installed"), nil
	} else if err == nil && d.Keep {
		return resource.Plan{Effect: resource.Stays, Detail: "its plugin cannot undo it"}, nil
	}

	var old original
	if err == nil && len(release.State) > 0 {
		decoder := json.NewDecoder(bytes.NewReader(release.State))
		decoder.UseNumber()
		err = decoder.Decode(&old)
	}

	if err = errors.Join(err, checkName(id)); err != nil {
		return resource.Plan{}, err
	}

	applied, _ := collection.CutSecrets(release.Applied)

	// A password may have changed since the record.
	if last, err := d.parseRequest(id, applied); err == nil && !release.Undo {
		old.Stated = last.Attributes
	}

	r := d.requestFor(id, old.Stated)
	state, err := c.read(ctx, d, r)
	if err != nil {
		return resource.Plan{}, err
	}

	do := func(ctx context.Context) error { return c.apply(ctx, d, r) }
	if !release.Exists || release.Purge {
		r.Ensure = resource.Absent
		if state["present"] == false {
			return resource.Plan{Effect: resource.Missing}, nil
		}

		return resource.Plan{Effect: resource.Removed, Do: do}, nil
	}

	for name, p := range d.properties {
		switch value, found := old.Found[name]; {
		case p.WriteOnly || p.ReadOnly:
		case !found:
			delete(r.Attributes, name)
		case release.States(name) || r.Attributes[name] != nil || state["present"] == false:
			r.Attributes[name] = value
		}
	}

	delete(state, collection.Differs) // it is about the stated attributes
	diff := d.compare(r, state)
	for name, p := range d.properties { // the plugin may unset what it does not get
		if release.States(name) && !p.WriteOnly && old.Found[name] == nil && state[name] != nil {
			diff.Add(name, nil, nil)
		}
	}

	if diff.Empty() {
		return resource.Unchanged(), nil
	}

	return resource.Plan{Effect: resource.Restored, Detail: keys(diff), Do: do}, nil
}
