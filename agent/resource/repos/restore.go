package repos

import (
	"context"
	"encoding/json"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
)

// Record implements resource.Restorer. It records the repository's file.
func (c *Collection) Record(ctx context.Context, id string, _ json.RawMessage, copies resource.Copies) (resource.Original, error) {
	if _, _, err := c.want(id, nil); err != nil {
		return resource.Original{}, err
	}
	return files.New(c.sys, files.Options{}).Record(ctx, file(id), nil, copies)
}

// Restore implements resource.Restorer. A file with several of the machine's own repositories stays, also when it is purged.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if _, _, err := c.want(id, nil); err != nil {
		return resource.Plan{}, err
	}
	if f, _, err := c.find(id); err != nil || f.foreign {
		return resource.Plan{Effect: resource.Stays, Detail: "its file holds other repositories"}, err
	}
	return files.New(c.sys, files.Options{}).Restore(ctx, file(id), r)
}
