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

	g, exists, err := c.observe(id)
	if !exists {
		return resource.Original{}, err
	}

	return resource.Found(g)
}

// Restore implements resource.Restorer. A group that existed before is never removed: it gets its GID back, or is
// recreated if the agent removed it. A group that the agent added is removed unless it is still in use.
func (c *Collection) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	group, exists, err := c.observe(id)

	// old becomes the group as it was recorded. If nothing was recorded, it keeps the current GID.
	old := group
	old.Members = nil
	if err := errors.Join(err, release.Decode(&old)); err != nil {
		return resource.Plan{}, err
	}

	// A removed group may have been recreated for a restored user, but without its members.
	lacksMembers := group.GID == old.GID && !slices.Equal(group.Members, old.Members)
	switch {
	// The group existed originally, and the agent deleted it because it was declared absent. An uninstall brings it back.
	// Merely editing that declaration out of the application (Dropped) does not, so that revoked access stays revoked.
	case release.ShouldRecreate() && !release.Dropped && (!exists || lacksMembers):
		return resource.Plan{
			Effect: resource.Restored,
			Detail: "it was removed",
			Do:     func(ctx context.Context) error { return c.recreate(ctx, id, old) },
		}, nil
	case !exists:
		return resource.Plan{Effect: resource.Missing}, nil
	// The group did not exist originally and was declared absent, so somebody else has created it.
	case !release.Exists && !release.Purge && release.WasAbsent():
		return resource.Foreign(), nil
	// A group that came with a package is not the agent's to remove.
	case release.Added && release.Package == "":
		return c.planRemoval(ctx, id, group, release)
	case old.GID == group.GID || !release.Declares("gid"):
		return resource.Unchanged(), nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: "gid " + strconv.Itoa(old.GID),
		Do:     resource.Applying(c, id, resource.State{"gid": old.GID}),
	}, nil
}

// planRemoval plans to remove a group that the agent added. The group stays while it has users. Unless it is purged, it
// also stays while managed files belong to it, because the next group with its number would get access to them.
func (c *Collection) planRemoval(
	ctx context.Context, id string, group sys.Group, r resource.Release,
) (resource.Plan, error) {
	users, err := c.sys.Users()
	if err != nil {
		return resource.Plan{}, err
	}

	for _, u := range users {
		isMember := u.GID == group.GID || slices.Contains(group.Members, u.Name)
		if isMember && r.Change.Effect(ctx, "users", u.Name) == resource.Stays {
			return resource.InUse("user " + u.Name + " is in it"), nil
		}
	}

	if name := posix.Remaining(ctx, r.Change, c.sys.Lstat, "group", id, group.GID); name != "" && !r.Purge {
		return resource.InUse("it is the group of " + name), nil
	}

	return resource.Plan{
		Effect: resource.Removed,
		Do:     resource.Applying(c, id, resource.State{"ensure": resource.Absent}),
	}, nil
}

// recreate recreates a removed group with its original GID, and adds the original members whose accounts exist. It
// skips what is already done, so it can be repeated after an interruption.
func (c *Collection) recreate(ctx context.Context, id string, old sys.Group) error {
	// Apply takes the accounts lock itself, so call it before locking.
	if err := resource.Applying(c, id, resource.State{"gid": old.GID})(ctx); err != nil {
		return err
	}

	unlock, err := c.sys.LockAccounts(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	current, _, err := c.observe(id)
	users, usersErr := c.sys.Users()
	busyBox, toolsErr := accounts.OnlyBusyBox()
	err = errors.Join(err, usersErr, toolsErr)
	for _, name := range old.Members {
		argv := []string{"usermod", "--append", "--groups", id, "--", name}
		if busyBox {
			argv = []string{"addgroup", name, id}
		}

		if err == nil && !slices.Contains(current.Members, name) &&
			slices.ContainsFunc(users, func(u sys.User) bool { return u.Name == name }) {
			err = accounts.Run(ctx, c.sys, nil, argv...)
		}
	}

	return err
}
