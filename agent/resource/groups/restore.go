package groups

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Record implements resource.Restorer.
func (c *Type) Record(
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

// Restore implements resource.Restorer. A group that existed before is never removed: it gets its GID and members back,
// or is recreated if the agent removed it. A group that the agent added is removed unless it is still in use.
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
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
	case release.ShouldRecreate() && !release.Dropped && (!exists || lacksMembers), !exists && release.UndoesRemoval():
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
	case release.Added && len(release.Packages) == 0:
		return c.planRemoval(ctx, id, group, release)
	}

	return c.planAttributes(ctx, release, old, group)
}

// planAttributes plans to restore the number and the members of a group, as far as applications have declared them. If
// an edit dropped the resource, members that it removed don't return.
func (c *Type) planAttributes(
	ctx context.Context, r resource.Release, old, current sys.Group,
) (resource.Plan, error) {
	want := resource.State{}
	var changes []string
	if r.Declares("gid") && old.GID != current.GID {
		want["gid"] = old.GID
		changes = append(changes, "gid "+strconv.Itoa(old.GID))
	}

	if r.Declares("members") {
		// Treating all members as joining skips the ones whose accounts are gone.
		members, _, err := c.resolveMembers(ctx, Want{Group: resourcetype.Group{Members: old.Members}, Joining: old.Members})
		if err != nil {
			return resource.Plan{}, err
		}

		members = slices.DeleteFunc(members, func(name string) bool {
			return r.Dropped && !slices.Contains(current.Members, name)
		})
		if !slices.Equal(members, sortedNames(current.Members)) {
			want["members"] = members
			changes = append(changes, "members")
		}
	}

	if len(changes) == 0 {
		return resource.Unchanged(), nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(changes, ", "),
		Do:     resource.Applying(c, current.Name, want),
	}, nil
}

// planRemoval plans to remove a group that the agent added. The group stays while it has users. Unless it is purged, it
// also stays while managed files belong to it, because the next group with its number would get access to them.
func (c *Type) planRemoval(
	ctx context.Context, id string, group sys.Group, r resource.Release,
) (resource.Plan, error) {
	users, err := c.sys.Users()
	if err != nil {
		return resource.Plan{}, err
	}

	// A group that stays must not keep the members that an application gave it.
	stays := func(reason string) (resource.Plan, error) {
		plan := resource.InUse(reason)
		if r.Declares("members") && len(group.Members) > 0 {
			plan.Detail += ", but it has no members anymore"
			plan.Do = resource.Applying(c, id, resource.State{"members": []string{}})
		}

		return plan, nil
	}

	for _, u := range users {
		// A user that the change gives up loses its additional groups even if its account stays.
		isLeaving := r.Declares("members") || slices.Contains(r.Change.Unwanted("users"), u.Name)
		isMember := u.GID == group.GID || (slices.Contains(group.Members, u.Name) && !isLeaving)
		if isMember && r.Change.Effect(ctx, "users", u.Name) == resource.Stays {
			return stays("user " + u.Name + " is in it")
		}
	}

	if name := posix.Remaining(ctx, r.Change, c.sys.Lstat, "group", id, group.GID); name != "" && !r.Purge {
		return stays("it is the group of " + name)
	}

	return resource.Plan{
		Effect: resource.Removed,
		Do:     resource.Applying(c, id, resource.State{"ensure": resource.Absent}),
	}, nil
}

// recreate recreates a removed group with its original GID, and adds the original members whose accounts exist. It
// skips what is already done, so it can be repeated after an interruption.
func (c *Type) recreate(ctx context.Context, id string, old sys.Group) error {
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
	if err := errors.Join(err, usersErr); err != nil {
		return err
	}

	existing := slices.DeleteFunc(slices.Clone(old.Members), func(name string) bool {
		return !slices.ContainsFunc(users, func(u sys.User) bool { return u.Name == name })
	})
	return c.setMembers(ctx, id, slices.Concat(current.Members, existing))
}
