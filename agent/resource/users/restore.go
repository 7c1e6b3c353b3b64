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
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// account is the recorded state of a user.
type account struct {
	sys.User
	Group    string // name of the primary group, or its number
	Groups   []string
	Hash     string
	Expiry   string
	HasHome  bool // the home directory exists
	HasGroup bool // a group with the user's name exists
}

// Record implements resource.Restorer.
func (c *Collection) Record(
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
	if !exists && (plan{Want: w}).managesHome() {
		o.Dir = cmp.Or(w.Home, "/home/"+id)
	}

	return o, err
}

func (c *Collection) account(ctx context.Context, id string) (a account, exists bool, err error) {
	o, err := c.observe(id)
	hash, hashErr := c.sys.PasswordHash(id)
	expiry, expiryErr := c.sys.AccountExpiry(id)
	_, hasGroup, groupErr := c.sys.LookupGroup(ctx, id)
	a = account{User: o.user, Group: o.group, Groups: o.groups, Hash: hash, Expiry: expiry, HasGroup: hasGroup}
	if sys.CheckPath(a.Home) == nil {
		_, err := c.sys.Lstat(a.Home)
		a.HasHome = err == nil
	}

	return a, o.exists, errors.Join(err, hashErr, expiryErr, groupErr)
}

// Restore implements resource.Restorer. A user that was there is never removed. One that was added stays while it owns
// data, unless it is purged: the next user with its number would get the data.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if c.sys.Confined() {
		return resource.Plan{}, resource.ErrUnavailable
	}

	var old account
	is, exists, err := c.account(ctx, id)
	if err = errors.Join(err, r.Decode(&old)); err != nil {
		return resource.Plan{}, err
	}

	switch {
	case r.PutsBack() && !r.Dropped && (!exists || (is.UID == old.UID && is.Hash == "!" && old.Hash != "!")):
		// or it was interrupted
		return resource.Plan{
			Effect: resource.Restored,
			Detail: "it was removed",
			Do:     func(ctx context.Context) error { return c.putBack(ctx, id, old) },
		}, nil
	case !exists:
		return resource.Plan{Effect: resource.Missing}, nil
	case !r.Exists && !r.Purge && r.WasAbsent():
		return resource.Foreign(), nil
	}

	if !r.Added || r.Package != "" {
		return c.planAttributes(id, r, old, is)
	}

	if name := posix.Remaining(ctx, r.Change, c.sys.Lstat, "owner", id, is.UID); name != "" && !r.Purge {
		return resource.InUse("it owns " + name), nil
	}

	keepGroup := old.HasGroup || slices.Contains(r.Change.Recorded("groups"), id)
	return resource.Plan{
		Effect: resource.Removed,
		Do: func(ctx context.Context) error {
			if _, err := c.apply(ctx, id, json.RawMessage(`{"ensure":"absent"}`), false); err != nil ||
				!keepGroup || !is.HasGroup {
				return err
			}

			tools, err := c.tools()
			if err != nil {
				return err
			}

			return tools.ensureGroup(ctx, id, is.GID) // a login group with the user's name was deleted with the user
		},
	}, nil
}

// putBack creates a user again as it was. Its home directory has stayed. Groups that are missing get their members when
// they are put back.
func (c *Collection) putBack(ctx context.Context, id string, was account) error {
	unlock, err := c.sys.LockAccounts(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	tools, err := c.tools()
	all, groupsErr := c.sys.Groups()
	o, userErr := c.observe(id)
	if err = errors.Join(err, groupsErr, userErr); err != nil {
		return err
	}

	if !slices.ContainsFunc(all, func(g sys.Group) bool { return g.GID == was.GID }) {
		name := was.Group
		if !nameForm.MatchString(name) {
			name = id
		}

		err = tools.ensureGroup(ctx, name, was.GID)
	}

	if err == nil && !o.exists {
		p := plan{
			gid:  was.GID,
			Want: Want{UID: &was.UID, Home: was.Home, Shell: was.Shell, Gecos: was.Gecos, CreateHome: new(false)},
		}

		for _, g := range all {
			if slices.Contains(was.Groups, g.Name) {
				p.groups = append(p.groups, g.Name)
			}
		}

		p.System = was.UID < firstPersonalID
		err = tools.add(ctx, id, p)
	}

	if err == nil && was.Expiry != "" { // before the password, so that an expired account is never open
		err = tools.setExpiry(ctx, id, was.Expiry)
	}

	if err != nil || was.Hash == "" {
		return err
	}

	return c.setHash(ctx, id, was.Hash)
}

// firstPersonalID is the lowest number of a user that is no system user.
const firstPersonalID = 1000

// planAttributes plans to restore the attributes that applications have stated. Others, such as a password that the
// user chose, stay.
func (c *Collection) planAttributes(id string, r resource.Release, was, is account) (resource.Plan, error) {
	all, err := c.sys.Groups()
	was.Groups = slices.DeleteFunc(was.Groups, func(name string) bool {
		return !slices.ContainsFunc(all, func(g sys.Group) bool { return g.Name == name })
	})
	if r.Dropped {
		was = withoutRevoked(was, is)
	}

	differs := map[string]bool{
		"uid":          was.UID != is.UID,
		"group":        was.GID != is.GID,
		"groups":       !slices.Equal(was.Groups, is.Groups),
		"home":         was.Home != is.Home,
		"shell":        was.Shell != is.Shell,
		"gecos":        was.Gecos != is.Gecos,
		"passwordHash": was.Hash != is.Hash,
	}

	maps.DeleteFunc(differs, func(attribute string, differs bool) bool { return !differs || !r.States(attribute) })
	if err != nil || len(differs) == 0 {
		return resource.Unchanged(), err
	}

	var d resource.Diff
	for attribute := range differs {
		d.Add(strings.Replace(attribute, "home", "dir", 1), nil, nil)
	}

	p := plan{
		gid:    was.GID,
		groups: was.Groups,
		Want: Want{
			UID:          &was.UID,
			Home:         was.Home,
			Shell:        was.Shell,
			Gecos:        was.Gecos,
			PasswordHash: was.Hash,
			CreateHome:   &was.HasHome,
		},
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(slices.Sorted(maps.Keys(differs)), ", "),
		Do: func(ctx context.Context) error {
			unlock, err := c.sys.LockAccounts(ctx)
			if err != nil {
				return err
			}
			defer unlock()

			tools, err := c.tools()
			if err != nil {
				return err
			}

			return tools.modify(ctx, id, p, is.User, d)
		},
	}, nil
}

// withoutRevoked returns the original account without the access that it lacks now: groups, a login shell, and a
// password that was locked or replaced.
func withoutRevoked(was, is account) account {
	was.Groups = slices.DeleteFunc(was.Groups, func(name string) bool { return !slices.Contains(is.Groups, name) })
	if strings.HasSuffix(is.Shell, "/nologin") || strings.HasSuffix(is.Shell, "/false") {
		was.Shell = is.Shell
	}

	if !strings.HasPrefix(was.Hash, "!") && !strings.HasPrefix(was.Hash, "*") {
		was.Hash = is.Hash
	}

	return was
}
