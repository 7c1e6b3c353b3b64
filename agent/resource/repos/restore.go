package repos

import (
	"context"
	"encoding/json"

	"github.com/muster-hq/muster/agent/resource"
)

// Record implements resource.Restorer.
func (c *Type) Record(
	ctx context.Context, id string, _ json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	r, err := c.request(id, nil)
	if err != nil {
		return resource.Original{}, err
	}

	return r.record(ctx, id, copies)
}

// Restore implements resource.Restorer.
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	r, err := c.request(id, nil)
	if err != nil {
		return resource.Plan{}, err
	}

	return r.restore(ctx, id, release)
}
