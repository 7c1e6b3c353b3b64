package groups

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
)

// Record implements resource.Restorer.
func (c *Collection) Record(_ context.Context, id string, _ json.RawMessage, _ resource.Copies) (resource.Original, error) {
	if _, err := c.want(id, nil); err != nil {
		return resource.Original{}, err
	}
	g, there, err := c.observe(id)
	if !there {
		return resource.Original{}, err
	}
	return resource.Found(g.GID)
}

// Restore implements resource.Restorer. A group that was there is never removed. One that was added stays while it has users or, unless
// it is purged, files: the next group with its number would get them.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	g, there, err := c.observe(id)
	if !there {
		return resource.Plan{Effect: resource.Missing}, err
	}
	if !r.Added || r.Package != "" {
		gid := g.GID
		if err := r.Decode(&gid); err != nil || gid == g.GID || !r.States("gid") {
			return resource.Unchanged(), err
		}
		return resource.Plan{Effect: resource.Restored, Detail: "gid " + strconv.Itoa(gid), Do: resource.Applying(c, id, resource.State{"gid": gid})}, nil
	}
	users, err := c.sys.Users()
	if err != nil {
		return resource.Plan{}, err
	}
	for _, u := range users {
		if (u.GID == g.GID || slices.Contains(g.Members, u.Name)) && r.Change.Effect(ctx, "users", u.Name) == resource.Stays {
			return resource.InUse("user " + u.Name + " is in it"), nil
		}
	}
	if name := posix.Remaining(ctx, r.Change, c.sys.Lstat, "group", id, g.GID); name != "" && !r.Purge {
		return resource.InUse("it is the group of " + name), nil
	}
	return resource.Plan{Effect: resource.Removed, Do: resource.Applying(c, id, resource.State{"ensure": resource.Absent})}, nil
}
