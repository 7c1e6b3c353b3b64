package virtualenvs

import (
	"context"
	"encoding/json"
	"path"

	"github.com/muster-hq/muster/agent/resource"
)

// original identifies the build that was at a path.
type original struct {
	Build string `json:"build,omitempty"`
}

// Canonical implements resource.Aliaser.
func (c *Type) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer.
func (c *Type) Record(_ context.Context, id string, _ json.RawMessage, _ resource.Copies) (resource.Original, error) {
	found, err := c.inspect(id)
	if err != nil {
		return resource.Original{}, err
	}

	o, err := resource.Found(original{Build: found.ID})
	o.Exists = found.isComplete()
	o.Dir = path.Dir(id)
	return o, err
}

// Restore implements resource.Restorer. A rollback returns to the previous build, and any other release deletes the
// virtualenv. Neither needs a network.
func (c *Type) Restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	found, err := c.inspect(id)
	switch {
	case err != nil:
		return resource.Plan{}, err
	case found.isForeign:
		return resource.Foreign(), nil
	case r.Undo && r.Exists:
		return c.planReturn(id, found, r)
	}

	own, err := c.listOwnDirectories(id)
	switch {
	case len(own) > 0:
		remove := func(context.Context) error { return c.remove(id) }
		return resource.Plan{Effect: resource.Removed, Files: own, Do: remove}, nil
	case found.exists:
		return resource.Unchanged(), err
	}

	return resource.Plan{Effect: resource.Missing}, err
}

func (c *Type) planReturn(id string, found directory, r resource.Release) (resource.Plan, error) {
	var recorded original
	if err := r.Decode(&recorded); err != nil || found.ID == recorded.Build {
		return resource.Unchanged(), err
	}

	if old, err := c.inspect(oldPath(id)); err != nil || old.ID != recorded.Build {
		return resource.Plan{Effect: resource.Stays, Lost: "its previous build was deleted"}, err
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: "its previous build",
		Do:     func(context.Context) error { return c.moveBack(id) },
	}, nil
}
