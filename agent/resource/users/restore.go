package users

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// account is the recorded state of a user.
type account struct {
	sys.User
	Group  string // name of the primary group, or its number
	Groups []string
	sys.Shadow
	HasHome  bool // the home directory exists
	HasGroup bool // a group with the user's name exists
}

// Record implements resource.Restorer. It records the account, including its password hash and expiry. For a new user
// it also notes the home directory that Apply will create.
func (c *Type) Record(
	ctx context.Context, id string, raw json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	w, err := parse(id, raw)
	if c.sys.Confined() {
		err = resource.ErrUnavailable
	}

	if err != nil {
		return resource.Original{}, fmt.Errorf("user %s: %w", id, err)
	}

	a, exists, err := c.account(ctx, id)
	if err != nil {
		return resource.Original{}, fmt.Errorf("user %s: %w", id, err)
	}

	o, err := resource.Found(a)
	o.Exists = exists
	if !exists && (plan{User: w}).managesHome() {
		o.Dir = cmp.Or(w.Home, "/home/"+id)
	}

	return o, err
}

func (c *Type) account(ctx context.Context, id string) (a account, exists bool, err error) {
	o, err := c.observe(id)
	shadow, shadowErr := c.sys.Shadow(id)
	_, hasGroup, groupErr := c.sys.LookupGroup(ctx, id)
	a = account{User: o.user, Group: o.group, Groups: o.groups, Shadow: shadow, HasGroup: hasGroup}
	if sys.CheckPath(a.Home) == nil {
		_, err := c.sys.Lstat(a.Home)
		a.HasHome = err == nil
	}

	return a, o.exists, errors.Join(err, shadowErr, groupErr)
}

// Restore implements resource.Restorer. A user that existed before is never removed: it gets its attributes back, or is
// recreated if the agent removed it. A user that the agent added is removed. Unless it is purged, it is only locked
// while it owns managed files or a home with data, or has its own password or crontab.
//
// The agent calls it when no application declares the user any more.
func (c *Type) Restore(ctx context.Context, id string, release resource.Release) (resource.Plan, error) {
	if c.sys.Confined() {
		return resource.Plan{}, resource.ErrUnavailable
	}

	var old account
	current, exists, err := c.account(ctx, id)
	if err = errors.Join(err, release.Decode(&old)); err != nil {
		return resource.Plan{}, err
	}

	// recreate sets the password last, so an interrupted call leaves the account with a locked one.
	halfRestored := current.UID == old.UID && current.Hash == "!" && old.Hash != "!"
	switch {
	// The user existed originally, and the agent deleted it because it was declared absent. An uninstall brings it back.
	// Merely editing that declaration out of the application (Dropped) does not, so that revoked access stays revoked.
	case release.ShouldRecreate() && !release.Dropped && (!exists || halfRestored), !exists && release.UndoesRemoval():
		return resource.Plan{
			Effect: resource.Restored,
			Detail: "it was removed",
			Do: func(ctx context.Context) error {
				return c.withTools(ctx, func(t tools) error { return c.recreate(ctx, t, id, old) })
			},
		}, nil
	case !exists:
		return resource.Plan{Effect: resource.Missing}, nil
	// The user did not exist originally and was declared absent, so somebody else has created it.
	case !release.Exists && !release.Purge && release.WasAbsent():
		return resource.Foreign(), nil
	// The user existed before, or came with a package.
	case !release.Added || len(release.Packages) > 0:
		return c.planAttributes(id, release, old, current)
	}

	if reason := c.retentionReason(ctx, release, current); reason != "" && !release.Purge {
		return c.planRetention(release, current, reason)
	}

	// Deleting a user also deletes the group with its name. Keep that group if it existed before or is a resource itself.
	keepGroup := old.HasGroup || slices.Contains(release.Change.Recorded("groups"), id)
	return resource.Plan{
		Effect: resource.Removed,
		Do: func(ctx context.Context) error {
			return c.withTools(ctx, func(t tools) error {
				if err := c.delete(ctx, t, current.User, release.Dropped); err != nil || !keepGroup || !current.HasGroup {
					return err
				}

				return t.ensureGroup(ctx, id, current.GID)
			})
		},
	}, nil
}

// recreate recreates a removed user from its record, with its primary group, expiry and password hash. The home
// directory was never deleted. Supplementary groups that are missing are skipped, because restoring a group restores
// its members. It can be repeated after an interruption.
func (c *Type) recreate(ctx context.Context, tools tools, id string, old account) error {
	groups, err := c.sys.Groups()
	current, userErr := c.observe(id)
	if err = errors.Join(err, userErr); err != nil {
		return err
	}

	if !slices.ContainsFunc(groups, func(g sys.Group) bool { return g.GID == old.GID }) {
		name := old.Group

		// The record has only a number if the group was missing then too.
		if resourcetype.CheckAccountName("group", name) != nil {
			name = id
		}

		if err := tools.ensureGroup(ctx, name, old.GID); err != nil {
			return err
		}
	}

	if !current.exists {
		if err := c.addAgain(ctx, tools, id, old, groups); err != nil {
			return err
		}
	}

	created, err := c.sys.Shadow(id)
	if err != nil {
		return err
	}

	original := old.Shadow
	if _, isBusyBox := tools.(busyBox); isBusyBox { // it cannot restore password aging
		original = created
		original.Expiry = old.Expiry
	}

	original.Hash = cmp.Or(old.Hash, created.Hash)
	return c.setShadow(ctx, tools, id, created, original)
}

// addAgain adds a deleted account as it was recorded, and gives it its credentials back.
func (c *Type) addAgain(ctx context.Context, tools tools, id string, old account, groups []sys.Group) error {
	if err := c.renameCredentials(old.User, revokedSuffix, ""); err != nil {
		return err
	}

	p := plan{
		gid: old.GID,
		User: resourcetype.User{
			UID:        &old.UID,
			Home:       old.Home,
			Shell:      old.Shell,
			FullName:   old.Gecos,
			CreateHome: new(false),
		},
	}

	for _, g := range groups {
		if slices.Contains(old.Groups, g.Name) {
			p.groups = append(p.groups, g.Name)
		}
	}

	p.System = old.UID < firstPersonalID
	return tools.add(ctx, id, p)
}

// firstPersonalID is the lowest UID of a regular user. Lower ones belong to system users.
const firstPersonalID = 1000

// planAttributes plans to restore the recorded values of the attributes that applications have declared. Other
// attributes stay, such as a password that the user chose. Groups that no longer exist are skipped. If an edit dropped
// the resource, access that it revoked is not granted again.
func (c *Type) planAttributes(id string, r resource.Release, old, current account) (resource.Plan, error) {
	all, err := c.sys.Groups()
	old.Groups = slices.DeleteFunc(old.Groups, func(name string) bool {
		return !slices.ContainsFunc(all, func(g sys.Group) bool { return g.Name == name })
	})
	if r.Dropped {
		old = withoutRevoked(old, current)
	}

	differs := map[string]bool{
		"uid":        old.UID != current.UID,
		"loginGroup": old.GID != current.GID,
		"groups":     !slices.Equal(old.Groups, current.Groups),
		"home":       old.Home != current.Home,
		"shell":      old.Shell != current.Shell,
		"fullName":   old.Gecos != current.Gecos,
	}

	maps.DeleteFunc(differs, func(attribute string, differs bool) bool { return !differs || !r.Declares(attribute) })
	shadow := restoredShadow(r, old.Shadow, current.Shadow)
	var shadowDiff resource.Diff
	compareShadow(&shadowDiff, current.Shadow, shadow)
	for attribute := range shadowDiff.Expected {
		differs[attribute] = true
	}

	if err != nil || len(differs) == 0 {
		return resource.Unchanged(), err
	}

	// modify looks only at the keys of the Diff, which are the names of passwd(5).
	reported := map[string]string{"home": "dir", "loginGroup": "group", "fullName": "gecos"}
	var d resource.Diff
	for attribute := range differs {
		d.Add(cmp.Or(reported[attribute], attribute), nil, nil)
	}

	p := plan{
		gid:    old.GID,
		groups: old.Groups,
		User: resourcetype.User{
			UID:        &old.UID,
			Home:       old.Home,
			Shell:      old.Shell,
			FullName:   old.Gecos,
			CreateHome: &old.HasHome,
		},
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(slices.Sorted(maps.Keys(differs)), ", "),
		Do: func(ctx context.Context) error {
			return c.withTools(ctx, func(t tools) error {
				if err := c.modify(ctx, t, p, current.User, d); err != nil {
					return err
				}

				return c.setShadow(ctx, t, id, current.Shadow, shadow)
			})
		},
	}, nil
}

// restoredShadow returns the entry current with the values of old for the attributes that applications have declared.
func restoredShadow(r resource.Release, old, current sys.Shadow) sys.Shadow {
	restored := current
	if r.Declares("accountLocked") || r.Declares("expires") {
		restored.Expiry = old.Expiry
	}

	// With keepPassword, the agent has not replaced a password that the account had.
	keptPassword := r.Declares("keepPassword") && hasPassword(old.Hash)
	switch {
	case r.Declares("password") && !keptPassword:
		restored.Hash = old.Hash
	case !r.Declares("accountLocked"):
	case isPasswordLocked(old.Hash):
		restored.Hash = lockedHash(current.Hash)
	default:
		restored.Hash = unlockedHash(current.Hash)
	}

	original := agingFields(resourcetype.User{}, &old)
	for i, field := range agingFields(resourcetype.User{}, &restored) {
		if r.Declares(field.attribute) {
			*field.value = *original[i].value
		}
	}

	return restored
}

// withoutRevoked returns the original account without the access that it lacks now: groups, a login shell, a later
// expiry, and a password that was locked or replaced.
func withoutRevoked(old, current account) account {
	old.Groups = slices.DeleteFunc(old.Groups, func(name string) bool { return !slices.Contains(current.Groups, name) })
	if strings.HasSuffix(current.Shell, "/nologin") || strings.HasSuffix(current.Shell, "/false") {
		old.Shell = current.Shell
	}

	// Dates in this format sort by time, and before "never".
	if resourcetype.ExpiryDate(current.Expiry) < resourcetype.ExpiryDate(old.Expiry) {
		old.Expiry = current.Expiry
	}

	if !isPasswordLocked(old.Hash) {
		old.Hash = current.Hash
	}

	return old
}
