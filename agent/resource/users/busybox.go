package users

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
)

// tools changes accounts.
type tools interface {
	add(ctx context.Context, id string, p plan) error
	modify(ctx context.Context, id string, p plan, old sys.User, d resource.Diff) error
	delete(ctx context.Context, u sys.User) error
	// setAging sets when the account and its password expire. flags are the options of chage.
	setAging(ctx context.Context, id string, flags []string) error
	// setPassword replaces the password hash old.
	setPassword(ctx context.Context, id, old, hash string) error
	// ensureGroup creates a group unless one has that name.
	ensureGroup(ctx context.Context, name string, gid int) error
}

// Provider implements resource.Detector.
func (c *Type) Provider(context.Context) resource.Provider {
	return accounts.Provider(c.sys.Confined())
}

func (c *Type) tools() (tools, error) {
	only, err := accounts.OnlyBusyBox()
	if only {
		return busyBox{c}, err
	}

	return shadow{c}, err
}

// busyBox uses the applets of BusyBox. Some do not accept "--"; a valid name cannot begin with a dash.
type busyBox struct{ *Type }

// add creates the account with adduser, and then adds it to its supplementary groups one at a time. The caller sets the
// password hash.
func (b busyBox) add(ctx context.Context, id string, p plan) error {
	home := cmp.Or(p.Home, "/home/"+id)

	// -D sets no password, and -g is the GECOS field. Below, -H creates no home, -S makes a system user, and -G names the
	// primary group.
	argv := []string{"adduser", "-D", "-h", home, "-g", p.FullName}
	createHome, err := b.prepareHome(p, home)
	if err != nil {
		return err
	}

	if !createHome {
		argv = append(argv, "-H")
	}

	if p.System {
		argv = append(argv, "-S")
	}

	if p.Shell != "" {
		argv = append(argv, "-s", p.Shell)
	}

	if p.UID != nil {
		argv = append(argv, "-u", strconv.Itoa(*p.UID))
	}

	group, err := b.primaryGroup(ctx, id, p)
	if err != nil {
		return err
	}

	if group != "" {
		argv = append(argv, "-G", group)
	}

	if err := b.tool(ctx, nil, append(argv, id)...); err != nil {
		return err
	}

	return b.setGroups(ctx, id, p.groups)
}

// prepareHome reports whether adduser should create the home, and if so creates its parent. An existing directory is
// left alone, because adduser would transfer it to the user.
func (b busyBox) prepareHome(p plan, home string) (bool, error) {
	if !p.managesHome() {
		return false, nil
	}

	if _, err := b.sys.Lstat(home); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	if err := b.checkHome(home); err != nil {
		return false, err
	}

	return true, b.sys.MkdirAll(path.Dir(home))
}

// primaryGroup returns the primary group to pass to adduser, or "" if adduser will create a suitable one. adduser does
// not create a group for a system user, or if another group has the user's number, so primaryGroup creates it in those
// cases.
func (b busyBox) primaryGroup(ctx context.Context, id string, p plan) (string, error) {
	all, err := b.sys.Groups()
	if err != nil {
		return "", err
	}

	numberTaken := false
	for _, g := range all {
		// p.gid is -1 if no primary group is declared. The group with the user's name is then the default.
		if g.GID == p.gid || (p.gid < 0 && g.Name == id) {
			return g.Name, nil
		}

		numberTaken = numberTaken || (p.UID != nil && g.GID == *p.UID)
	}

	switch {
	case p.gid >= 0:
		return p.PrimaryGroup(), nil
	case p.System:
		return id, b.tool(ctx, nil, "addgroup", "-S", id)
	case numberTaken:
		return id, b.tool(ctx, nil, "addgroup", id)
	}

	return "", nil
}

// setGroups makes a user a member of exactly these groups, besides the primary one.
func (b busyBox) setGroups(ctx context.Context, id string, groups []string) error {
	o, err := b.observe(id)
	if err != nil {
		return err
	}

	for _, g := range o.groups {
		if g != o.group && !slices.Contains(groups, g) {
			if err := b.tool(ctx, nil, "delgroup", id, g); err != nil {
				return err
			}
		}
	}

	for _, g := range groups {
		if !slices.Contains(o.groups, g) {
			if err := b.tool(ctx, nil, "addgroup", id, g); err != nil {
				return err
			}
		}
	}

	return nil
}

// modify changes the groups of an account. Any other difference is an error, because BusyBox has
// no usermod.
func (b busyBox) modify(ctx context.Context, id string, p plan, _ sys.User, d resource.Diff) error {
	if slices.ContainsFunc([]string{"uid", "group", "dir", "shell", "gecos"}, d.Has) {
		return accounts.NeedsShadow("change the uid, primary group, home, shell or fullName of an existing user")
	}

	if !d.Has("groups") {
		return nil
	}

	return b.setGroups(ctx, id, p.groups)
}

// delete removes the account with deluser. deluser also deletes any group with the user's name, so delete refuses if
// that group is not this user's alone.
func (b busyBox) delete(ctx context.Context, u sys.User) error {
	groups, err := b.sys.Groups()
	users, usersErr := b.sys.Users()
	if err := cmp.Or(err, usersErr); err != nil {
		return err
	}

	if i := slices.IndexFunc(groups, func(g sys.Group) bool { return g.Name == u.Name }); i >= 0 {
		g := groups[i]
		uses := func(other sys.User) bool {
			return other.Name != u.Name && (other.GID == g.GID || slices.Contains(g.Members, other.Name))
		}
		if g.GID != u.GID || slices.ContainsFunc(users, uses) {
			return accounts.NeedsShadow("delete a user and keep the group " + g.Name + ", which is not only this user's")
		}
	}

	return b.tool(ctx, nil, "deluser", u.Name)
}

func (busyBox) setAging(context.Context, string, []string) error {
	return accounts.NeedsShadow("lock an account, or change when it or its password expires")
}

func (b busyBox) setPassword(ctx context.Context, id, _, hash string) error {
	return b.setHash(ctx, id, hash)
}

func (b busyBox) ensureGroup(ctx context.Context, name string, gid int) error {
	if _, found, err := b.sys.LookupGroup(ctx, name); found || err != nil {
		return err
	}

	return b.tool(ctx, nil, "addgroup", "-g", strconv.Itoa(gid), name)
}
