package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Type implements resource.Type, Watcher and Restorer with a plugin. The id is the name of the resource.
type Type struct {
	program  *Program
	paths    resource.Paths
	applying sync.Mutex // resources of a plugin often share a file

	mu      sync.Mutex
	desired map[string]resource.State // the attributes of the last check, by id
	hung    hang
}

func newType(p *Program) *Type {
	return &Type{program: p, desired: map[string]resource.State{}}
}

// Name returns "plugin.NAME".
func (c *Type) Name() string { return resourcetype.PluginPrefix + c.program.Name() }

// prepare returns the description and the validated request.
func (c *Type) prepare(ctx context.Context, id string, want json.RawMessage) (*Description, request, error) {
	d, err := c.program.Describe(ctx)
	if err != nil {
		return nil, request{}, err
	}

	r, err := d.parseRequest(id, want)
	if err != nil {
		return nil, r, fmt.Errorf("plugin %s: %s", c.program.Name(), oneLine(err.Error()))
	}

	return d, r, nil
}

// remember keeps what Read and Watch need to know, since they get only the id.
func (c *Type) remember(d *Description, r request) {
	c.paths.Set(r.Name, append(d.watched(r), c.program.Path))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.desired[r.Name] = r.Attributes
}

// requestFor returns a request with attributes that were validated earlier. It drops the ones that are no longer in the
// schema.
func (d *Description) requestFor(id string, stated resource.State) request {
	r := request{Name: id, Ensure: resource.Present, Attributes: resource.State{}}
	for name, value := range stated {
		if d.properties[name] != nil { // the plugin may have changed
			r.Attributes[name] = value
		}
	}

	return r
}

// read returns the validated state, with its secrets.
func (c *Type) read(ctx context.Context, d *Description, r request) (resource.State, error) {
	answer, err := c.program.call(ctx, d, "read", r)
	if err != nil {
		return nil, err
	}

	state, err := d.parseState(answer)
	if err != nil {
		return nil, c.program.invalidResponse("read", err)
	}

	if differs, ok := state[resourcetype.Differs].(string); ok {
		state[resourcetype.Differs] = oneLine(d.mask(r, differs))
	}

	return state, nil
}

// parseState decodes and validates a plugin's response to "read". The response must have the boolean "present", and may
// have the string "differs" with the plugin's own explanation of drift. All other members must match the schema.
func (d *Description) parseState(answer []byte) (resource.State, error) {
	state, err := parseObject(answer, maxState, maxDepth)
	if err != nil {
		return nil, err
	}

	present, ok := state["present"].(bool)
	if !ok {
		return nil, errors.New(`it needs "present": true or "present": false`)
	}

	differs, isText := state[resourcetype.Differs].(string)
	if !isText && state[resourcetype.Differs] != nil {
		return nil, errors.New(`"differs" must be a string that says how the resource differs`)
	}

	// These two are not in the schema, so take them out for the validation.
	delete(state, "present")
	delete(state, resourcetype.Differs)
	if err := d.checkValues(state); err != nil {
		return nil, fmt.Errorf("%w (answer null for what the schema does not allow)", err)
	}

	state["present"] = present
	if differs != "" {
		state[resourcetype.Differs] = differs
	}

	return state, nil
}

// IsIntrusive implements resource.Intrusive. Nothing keeps a plugin from changing the machine while it reads.
func (*Type) IsIntrusive(json.RawMessage) bool { return true }

// Read returns the state without its secrets.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	d, err := c.program.Describe(ctx)
	if err = errors.Join(err, checkName(id)); err != nil {
		return nil, err
	}

	c.mu.Lock()
	r := d.requestFor(id, c.desired[id])
	c.mu.Unlock()
	state, err := c.read(ctx, d, r)
	for name, value := range state {
		state[name] = d.redact(name, value)
	}

	return state, err
}

func (c *Type) compare(ctx context.Context, d *Description, r request) (resource.Diff, error) {
	state, err := c.read(ctx, d, r)
	if err != nil {
		return resource.Diff{}, err
	}

	return d.compare(r, state), nil
}

// Check compares the desired attributes with what the plugin reads. Differing attribute values count only if two reads
// in a row agree on them. A state that changes on every read is then one stable error instead of an endless series of
// drift reports.
func (c *Type) Check(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	d, r, err := c.prepare(ctx, id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	c.remember(d, r)
	var last resource.Diff
	for range 3 {
		diff, err := c.compare(ctx, d, r)
		needsNoSecondRead := diff.Empty() || diff.Expected["present"] != nil || diff.Expected[resourcetype.Differs] != nil
		if err != nil || needsNoSecondRead || reflect.DeepEqual(diff, last) {
			return diff, err
		}

		last = diff
	}

	return resource.Diff{}, c.program.invalidResponse("read", fmt.Errorf("%s changes each time", keys(last)))
}

// Apply calls the plugin if something differs, and then checks that nothing does.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	d, r, err := c.prepare(ctx, id, want)
	if err != nil {
		return resource.Diff{}, err
	}

	c.remember(d, r)
	diff, err := c.compare(ctx, d, r)
	if err != nil || diff.Empty() {
		return diff, err
	}

	if err := c.apply(ctx, d, r); err != nil {
		return resource.Diff{}, err
	}

	return diff, nil
}

func (c *Type) apply(ctx context.Context, d *Description, r request) error {
	c.applying.Lock()
	defer c.applying.Unlock()

	if _, err := c.program.call(ctx, d, "apply", r); err != nil {
		return err
	}

	left, err := c.compare(ctx, d, r)
	if differs := left.Observed[resourcetype.Differs]; differs != nil {
		err = fmt.Errorf("plugin %s reported success, but read still says: %v", c.program.Name(), differs)
	} else if err == nil && !left.Empty() {
		err = fmt.Errorf("plugin %s reported success, but read still differs in: %s", c.program.Name(), keys(left))
	}

	return err
}

// keys names the attributes that differ.
func keys(d resource.Diff) string { return strings.Join(slices.Sorted(maps.Keys(d.Expected)), ", ") }
