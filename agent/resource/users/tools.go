package users

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
)

// shadow uses useradd, usermod and userdel.
type shadow struct{ *Type }

func (c shadow) delete(ctx context.Context, u sys.User) error {
	return c.tool(ctx, nil, "userdel", "--", u.Name)
}

func (c shadow) setAging(ctx context.Context, id string, flags []string) error {
	return c.tool(ctx, nil, slices.Concat([]string{"chage"}, flags, []string{"--", id})...)
}

// setPassword locks and unlocks a password with usermod, because chpasswd would also reset its age.
func (c shadow) setPassword(ctx context.Context, id, old, hash string) error {
	switch {
	case hash == "!"+old:
		return c.tool(ctx, nil, "usermod", "--lock", "--", id)
	case old == "!"+hash && hash != "":
		return c.tool(ctx, nil, "usermod", "--unlock", "--", id)
	}

	return c.setHash(ctx, id, hash)
}

func (c shadow) ensureGroup(ctx context.Context, name string, gid int) error {
	return c.tool(ctx, nil, "groupadd", "--force", "--gid", strconv.Itoa(gid), "--", name)
}

// add creates the account with useradd. Without a declared primary group, it uses the group with the user's name and
// creates that group if necessary. The caller sets the password hash.
func (c shadow) add(ctx context.Context, id string, p plan) error {
	argv := []string{"useradd"}
	if p.managesHome() {
		if err := c.checkHome(cmp.Or(p.Home, "/home/"+id)); err != nil {
			return err
		}

		argv = append(argv, "--create-home")
	} else {
		argv = append(argv, "--no-create-home")
	}

	if p.System {
		argv = append(argv, "--system")
	}

	if p.UID != nil {
		argv = append(argv, "--uid", strconv.Itoa(*p.UID))
	}

	gid := p.gid
	if gid < 0 {
		// useradd fails if a group has the user's name, unless that group is passed explicitly.
		groups, err := c.sys.Groups()
		if err != nil {
			return err
		}

		if i := slices.IndexFunc(groups, func(g sys.Group) bool { return g.Name == id }); i >= 0 {
			gid = groups[i].GID
		} else {
			argv = append(argv, "--user-group")
		}
	}

	if gid >= 0 {
		argv = append(argv, "--gid", strconv.Itoa(gid))
	}

	argv = append(argv, p.common()...)
	return c.tool(ctx, nil, append(argv, "--", id)...)
}

// common returns the options of useradd for the groups, home, shell and GECOS field, as far as they are declared.
func (p plan) common() []string {
	var argv []string
	if len(p.groups) > 0 {
		argv = append(argv, "--groups", strings.Join(p.groups, ","))
	}

	for _, a := range []struct{ flag, value string }{
		{"--home-dir", p.Home},
		{"--shell", p.Shell},
		{"--comment", p.FullName},
	} {
		if a.value != "" {
			argv = append(argv, a.flag, a.value)
		}
	}

	return argv
}

// modify changes the attributes that differ according to d, with one call of usermod. If the home changes and the agent
// manages it, the directory is moved or created too.
func (c shadow) modify(ctx context.Context, id string, p plan, old sys.User, d resource.Diff) error {
	// usermod leaves the user an administrator of the groups that it removes.
	if d.Has("groups") {
		isUnwanted := func(group, user string) bool { return user == id && !slices.Contains(p.groups, group) }
		if err := accounts.RevokeAdministrators(ctx, c.sys, c.sys, isUnwanted); err != nil {
			return err
		}
	}

	argv := []string{"usermod"}
	for _, a := range []struct{ key, flag, value string }{
		{"group", "--gid", strconv.Itoa(p.gid)},
		{"groups", "--groups", strings.Join(p.groups, ",")},
		{"dir", "--home", p.Home},
		{"shell", "--shell", p.Shell},
		{"gecos", "--comment", p.FullName},
	} {
		if d.Has(a.key) {
			argv = append(argv, a.flag, a.value)
		}
	}

	if d.Has("uid") {
		argv = append(argv, "--uid", strconv.Itoa(*p.UID))
	}

	// "dir" is the Diff's name for the home. changeHome runs usermod itself.
	if d.Has("dir") && p.managesHome() {
		return c.changeHome(ctx, id, p.Home, old, argv)
	}

	if len(argv) == 1 {
		return nil
	}

	return c.tool(ctx, nil, append(argv, "--", id)...)
}

// setHash sets a user's password hash. It passes the hash on standard input, because every user can read a program's
// arguments.
func (c *Type) setHash(ctx context.Context, id, hash string) error {
	return c.tool(ctx, []byte(id+":"+hash+"\n"), "chpasswd", "--encrypted")
}

func (c *Type) tool(ctx context.Context, stdin []byte, argv ...string) error {
	return accounts.Run(ctx, c.sys, stdin, argv...)
}
