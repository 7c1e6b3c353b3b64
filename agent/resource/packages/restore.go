package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/muster-hq/muster/agent/resource"
)

// Record implements resource.Restorer. A package that is half installed exists.
func (c *Collection) Record(ctx context.Context, id string, _ json.RawMessage, _ resource.Copies) (resource.Original, error) {
	if d, err := c.Check(ctx, id, nil); err != nil || d.Empty() { // also by any of its providers
		return resource.Original{Exists: true}, err
	}
	d, err := c.Check(ctx, id, json.RawMessage(`{"ensure":"absent"}`))
	return resource.Original{Exists: !d.Empty()}, err
}

// Restore implements resource.Restorer. A package that was there stays at its present version. It returns an error if the removal would
// take other packages along.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if !r.Added && !r.Purge {
		return resource.Unchanged(), nil
	}
	p, ensure := resource.Plan{Effect: resource.Removed}, resource.Absent
	if r.Purge {
		p.Detail, ensure = "with its configuration", Purged
	}
	want := json.RawMessage(`{"ensure":"` + ensure + `"}`)
	if d, err := c.Check(ctx, id, want); err != nil || d.Empty() {
		return resource.Plan{Effect: resource.Missing}, err
	}
	var removed []string
	args, err := c.plan(ctx, id, Want{Ensure: ensure})
	if err == nil {
		removed, err = c.simulate(ctx, args)
	}
	if errors.Is(err, errShared) {
		return resource.Plan{Effect: resource.Stays, Detail: err.Error()}, nil
	} else if err != nil {
		return p, fmt.Errorf("package %s: %w", id, err)
	}
	p.Also = without(removed, r.Change.Unwanted(c.Name()))
	p.Do = resource.Applying(c, id, resource.State{"ensure": ensure})
	return p, nil
}
