package groups

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// Record implements resource.Restorer.
func (c *Collection) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	if _, err := c.want(id, nil); err != nil {
		return resource.Original{}, err
	}

	g, there, err := c.observe(id)
	if !there {
		return resource.Original{}, err
	}

	return resource.Found(g)
}

// Restore implements resource.Restorer. A group that was there is never removed. One that was added stays while it has
// users or, unless it is purged, files: the next group with its number would get them.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	g, there, err := c.observe(id)
	old := g
	old.Members = nil
	err = errors.Join(err, r.Decode(&old))
	switch {
	case err != nil:
		return resource.Plan{}, err
	case r.PutsBack() && !r.Dropped && (!there || (g.GID == old.GID && !slices.Equal(g.Members, old.Members))):
		// It may have come back with a user.
		return resource.Plan{
			Effect: resource.Restored,
			Detail: "it was removed",
			Do:     func(ctx context.Context) error { return c.putBack(ctx, id, old) },
		}, nil
	case !there:
		return resource.Plan{Effect: resource.Missing}, nil
	case !r.Exists && !r.Purge && r.WasAbsent():
		return resource.Foreign(), nil
	}

	if !r.Added || r.Package != "" {
		gid := old.GID
		if gid == g.GID || !r.States("gid") {
			return resource.Unchanged(), nil
		}

		return resource.Plan{
			Effect: resource.Restored,
			Detail: "gid " + strconv.Itoa(gid),
			Do:     resource.Applying(c, id, resource.State{"gid": gid}),
		}, nil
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

	return resource.Plan{
		Effect: resource.Removed,
		Do:     resource.Applying(c, id, resource.State{"ensure": resource.Absent}),
	}, nil
}

// putBack creates a group again, with those of its members that exist.
func (c *Collection) putBack(ctx context.Context, id string, was sys.Group) error {
	if err := resource.Applying(c, id, resource.State{"gid": was.GID})(ctx); err != nil {
		return err
	}

	unlock, err := c.sys.LockAccounts(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	is, _, err := c.observe(id)
	users, usersErr := c.sys.Users()
	busyBox, toolsErr := accounts.OnlyBusyBox()
	err = errors.Join(err, usersErr, toolsErr)
	for _, name := range was.Members {
		argv := []string{"usermod", "--append", "--groups", id, "--", name}
		if busyBox {
			argv = []string{"addgroup", name, id}
		}

		if err == nil && !slices.Contains(is.Members, name) &&
			slices.ContainsFunc(users, func(u sys.User) bool { return u.Name == name }) {
			err = accounts.Run(ctx, c.sys, nil, argv...)
		}
	}

	return err
}
