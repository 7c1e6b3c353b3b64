// Package users manages the accounts in /etc/passwd with the shadow tools or BusyBox. The id is the login name.
package users

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// System is the part of the machine that the resource type uses.
type System interface {
	Confined() bool
	accounts.Machine
	Shadow(name string) (sys.Shadow, error)
	RenameBase(name, to string) error
	Lstat(name string) (sys.Info, error)
	CheckProtected(dir string) error
	MkdirAll(name string) error
	LockAccounts(ctx context.Context) (func(), error)
	accounts.Runner
	Watch(ctx context.Context, names []string, changed func(name string)) error
}

// Options configures New.
type Options struct{}

// Type implements resource.Type and resource.Watcher.
type Type struct{ sys System }

// New returns the resource type for a machine.
func New(s System, _ Options) *Type { return &Type{sys: s} }

// Name returns "users".
func (c *Type) Name() string { return "users" }

var hashForm = regexp.MustCompile(`^([!*]+|!?\$[0-9a-z]+\$[./A-Za-z0-9$=,+-]+)$`)

// parse validates the user name id, and decodes and validates the attributes. It does not look at the machine.
func parse(id string, raw json.RawMessage) (resourcetype.User, error) {
	var w resourcetype.User
	if err := resourcetype.Decode(id, raw, &w); err != nil {
		return w, err
	}

	// The server hashes a plain password before it sends it.
	if w.Password != "" && !hashForm.MatchString(w.Password) {
		return w, errors.New(`password is not a hash in the form of crypt(5), such as "$y$..." or "$6$..."; ` +
			"a plain password is not accepted")
	}

	w.UID = resourcetype.ManagedID(w.UID)
	return w, nil
}

// plan has the attributes of a user, with resolved groups.
type plan struct {
	resourcetype.User
	gid    int      // the number of the primary group, or -1 if none is declared
	groups []string // sorted; empty also if Groups is nil

	// hasFullName is also set for an empty name. The server omits those, so only a revert asks for one.
	hasFullName bool
}

// plan parses the attributes and looks up the user's groups, which may be given as names or numbers. The supplementary
// groups in the result are sorted names. A group that does not exist is an error, unless the user is to be removed.
func (c *Type) plan(ctx context.Context, id string, raw json.RawMessage) (plan, error) {
	// An agent that is confined to a directory cannot manage the machine's accounts.
	if c.sys.Confined() {
		return plan{}, resource.ErrUnavailable
	}

	w, err := parse(id, raw)
	if err != nil {
		return plan{}, err
	}

	var declared struct{ FullName *string }
	_ = json.Unmarshal(raw, &declared) // parse has validated it

	p := plan{User: w, gid: -1, hasFullName: declared.FullName != nil}
	if w.Ensure == resource.Absent {
		return p, nil
	}

	lookUpGroup := func(name string) (sys.Group, error) {
		g, ok, err := c.sys.LookupGroup(ctx, name)
		if err != nil {
			return sys.Group{}, err
		}

		if !ok {
			return sys.Group{}, fmt.Errorf(
				"group %q does not exist on this machine; create it first or change the group", name)
		}

		return g, nil
	}

	if w.PrimaryGroup() != "" {
		g, err := lookUpGroup(w.PrimaryGroup())
		if err != nil {
			return p, err
		}

		p.gid = g.GID
	}

	if p.Groups == nil {
		if p.Groups, err = c.groupsAfterUnlock(id); err != nil {
			return p, err
		}
	}

	for _, name := range p.Groups {
		if name == "" {
			continue
		}

		g, err := lookUpGroup(name)
		if err != nil {
			return p, err
		}

		p.groups = append(p.groups, g.Name)
	}

	slices.Sort(p.groups)
	p.groups = slices.Compact(p.groups)
	return p, nil
}

// Read returns name, uid, gid, group, groups, dir, shell and gecos (contract section 3.6), but not the password
// hash.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	// Planning without attributes only validates the name and checks that the agent is not confined.
	if _, err := c.plan(ctx, id, nil); err != nil {
		return nil, fmt.Errorf("user %s: %w", id, err)
	}

	o, err := c.observe(id)
	if err != nil {
		return nil, fmt.Errorf("user %s: %w", id, err)
	}

	if !o.exists {
		return resource.State{"present": false, "name": id}, nil
	}

	return resource.State{
		"present": true,
		"name":    id,
		"uid":     o.user.UID,
		"gid":     o.user.GID,
		"group":   o.group,
		"groups":  o.groups,
		"dir":     o.user.Home,
		"shell":   o.user.Shell,
		"gecos":   o.user.Gecos,
	}, nil
}

type observed struct {
	exists bool
	user   sys.User
	group  string   // name of the primary group, or its number
	groups []string // the others, sorted
}

// observe reads the user's account and group memberships from the account files. A missing user is not an error.
func (c *Type) observe(id string) (observed, error) {
	users, err := c.sys.Users()
	if err != nil {
		return observed{}, err
	}

	i := slices.IndexFunc(users, func(u sys.User) bool { return u.Name == id })
	if i < 0 {
		return observed{}, nil
	}

	all, err := c.sys.Groups()
	if err != nil {
		return observed{}, err
	}

	// The primary group is shown by its number unless the loop finds its name.
	o := observed{exists: true, user: users[i], group: strconv.Itoa(users[i].GID), groups: []string{}}
	for _, g := range all {
		if g.GID == o.user.GID {
			o.group = g.Name
		}

		if slices.Contains(g.Members, id) {
			o.groups = append(o.groups, g.Name)
		}
	}

	slices.Sort(o.groups)
	return o, nil
}

// Check compares the declared attributes with the account files. A different password hash is shown as "***".
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	p, err := c.plan(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("user %s: %w", id, err)
	}

	d, o, err := c.compare(id, p)
	if err != nil {
		return d, fmt.Errorf("user %s: %w", id, err)
	}

	if o.exists && !d.Empty() { // the API contract reports these even if they are not declared
		d.Context = resource.State{
			"dir":    o.user.Home,
			"shell":  o.user.Shell,
			"gecos":  o.user.Gecos,
			"groups": append([]string{}, o.groups...),
		}
	}

	return d, nil
}

// compare returns how the account differs from p, and the account itself. A missing or unwanted account differs only in
// "present". The password hash never appears in the Diff.
func (c *Type) compare(id string, p plan) (resource.Diff, observed, error) {
	var d resource.Diff
	o, err := c.observe(id)
	if err != nil {
		return d, o, err
	}

	if absent := p.Ensure == resource.Absent; absent || !o.exists {
		if absent == o.exists {
			d.Add("present", !absent, o.exists)
		}

		return d, o, nil
	}

	if p.Groups != nil {
		if o.groups, err = c.addShadowGroups(o.groups, id, p.groups); err != nil {
			return d, o, err
		}
	}

	d = compareAttributes(p, o)
	current, desired, err := c.planShadow(id, p.User)
	compareShadow(&d, current, desired)
	return d, o, err
}

// addShadowGroups adds to a user's sorted groups the unwanted ones in which only /etc/gshadow lists the user.
func (c *Type) addShadowGroups(groups []string, id string, wanted []string) ([]string, error) {
	shadowMembers, err := accounts.ShadowMembers(c.sys)
	for group, members := range shadowMembers {
		if slices.Contains(members, id) && !slices.Contains(wanted, group) {
			groups = append(groups, group)
		}
	}

	slices.Sort(groups)
	return slices.Compact(groups), err
}

// compareAttributes compares the declared attributes of an existing account, except for the ones in /etc/shadow.
func compareAttributes(p plan, o observed) (d resource.Diff) {
	if p.UID != nil && *p.UID != o.user.UID {
		d.Add("uid", *p.UID, o.user.UID)
		d.Summary = fmt.Sprintf("files outside the home directory keep the uid %d", o.user.UID)
	}

	if p.gid >= 0 && p.gid != o.user.GID {
		d.Add("group", p.PrimaryGroup(), o.group)
	}

	// Being listed as a member of the primary group has no effect, so it is not a difference.
	others := slices.DeleteFunc(slices.Clone(o.groups), func(g string) bool {
		return g == o.group && !slices.Contains(p.groups, g)
	})
	if p.Groups != nil && !slices.Equal(p.groups, others) {
		d.Add("groups", append([]string{}, p.groups...), o.groups)
	}

	for _, a := range []struct{ name, want, have string }{
		{"dir", p.Home, o.user.Home},
		{"shell", p.Shell, o.user.Shell},
	} {
		if a.want != "" && a.want != a.have {
			d.Add(a.name, a.want, a.have)
		}
	}

	if p.hasFullName && p.FullName != o.user.Gecos {
		d.Add("gecos", p.FullName, o.user.Gecos)
	}

	return d
}

// Apply creates, changes or removes the account. An account that cannot be removed is left locked.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	p, err := c.plan(ctx, id, raw)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("user %s: %w", id, err)
	}

	var diff resource.Diff
	err = c.withTools(ctx, func(t tools) (err error) {
		diff, err = c.apply(ctx, t, id, p)
		return err
	})
	if err != nil {
		return resource.Diff{}, fmt.Errorf("user %s: %w", id, err)
	}

	return diff, nil
}

// withTools calls do while holding the accounts lock.
func (c *Type) withTools(ctx context.Context, do func(tools) error) error {
	unlock, err := c.sys.LockAccounts(ctx)
	if err != nil {
		return err
	}

	defer unlock()

	t, err := c.tools()
	if err != nil {
		return err
	}

	return do(t)
}

// apply creates, modifies or deletes the account, and returns what differed.
func (c *Type) apply(ctx context.Context, t tools, id string, p plan) (resource.Diff, error) {
	diff, current, err := c.compare(id, p)
	switch {
	case err != nil || diff.Empty():
		return diff, err
	case p.Ensure == resource.Absent:
		return diff, c.delete(ctx, t, current.user, true)
	case !current.exists:
		err = c.create(ctx, t, id, p)
	default:
		err = c.modify(ctx, t, p, current.user, diff)
	}

	if err != nil {
		return diff, err
	}

	return diff, c.applyShadow(ctx, t, id, p.User)
}

// create adds an account with a number that no removed account had.
func (c *Type) create(ctx context.Context, t tools, id string, p plan) (err error) {
	if p.UID != nil {
		err = c.checkNotInherited(id, *p.UID, cmp.Or(p.Home, "/home/"+id))
	} else {
		p.UID, err = accounts.ChooseNumber(ctx, c.sys, accounts.NewAccount{Name: id, IsSystem: p.System})
	}

	if err != nil {
		return err
	}

	if err := c.createOwnGroup(ctx, t, id, p); err != nil {
		return err
	}

	return t.add(ctx, id, p)
}

// createOwnGroup creates the group with a new user's name if the tools could otherwise pick a retired number for it.
func (c *Type) createOwnGroup(ctx context.Context, t tools, id string, p plan) error {
	if p.gid >= 0 || p.UID == nil {
		return nil
	}

	registry, err := accounts.ReadRegistry(c.sys)
	users, usersErr := c.sys.Users()
	groups, groupsErr := c.sys.Groups()
	if err := errors.Join(err, usersErr, groupsErr); err != nil || len(registry.Retired) == 0 {
		return err
	}

	// The tools will refuse a number that another user has, and the group must not be left behind.
	if slices.ContainsFunc(users, func(u sys.User) bool { return u.UID == *p.UID }) {
		return nil
	}

	// The tools give the group the user's number if that is free and in the range.
	isTaken := slices.ContainsFunc(groups, func(g sys.Group) bool { return g.GID == *p.UID })
	isRetired := slices.ContainsFunc(registry.Retired, func(old accounts.Retired) bool {
		return old.IsGroup && old.Number == *p.UID && old.Name != id
	})
	allowed, err := accounts.ReadRange(c.sys, "GID", p.System)
	if err != nil || (!isTaken && !isRetired && allowed.Contains(*p.UID)) {
		return err
	}

	gid := p.UID
	if isTaken || isRetired {
		gid, err = accounts.ChooseNumber(ctx, c.sys, accounts.NewAccount{Name: id, IsGroup: true, IsSystem: p.System})
	}

	if err != nil {
		return err
	}

	return t.ensureGroup(ctx, id, *gid)
}

// checkNotInherited returns an error if a user would get the home of a removed user along with the number uid. A user
// whose own home is that directory takes it over on purpose.
func (c *Type) checkNotInherited(id string, uid int, home string) error {
	registry, err := accounts.ReadRegistry(c.sys)
	if err != nil {
		return err
	}

	for _, old := range registry.Retired {
		isOtherUser := !old.IsGroup && old.Name != id && old.Home != home
		if !isOtherUser || old.Number != uid || sys.CheckPath(old.Home) != nil {
			continue
		}

		info, err := c.sys.Lstat(old.Home)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}

		if err == nil && int(info.UID) == uid {
			return fmt.Errorf("uid %d belonged to the removed user %s, and still owns %s: choose another uid, "+
				"or delete that directory or change its owner", uid, old.Name, old.Home)
		}
	}

	return nil
}

// modify changes the attributes in d, except for the ones in /etc/shadow.
func (c *Type) modify(ctx context.Context, t tools, p plan, old sys.User, d resource.Diff) error {
	if d.Has("uid") {
		if err := c.checkNotInherited(old.Name, *p.UID, cmp.Or(p.Home, old.Home)); err != nil {
			return err
		}

		// usermod changes the owner only of the files in the home.
		if err := accounts.Retire(c.sys, accounts.Retired{Name: old.Name, Number: old.UID}); err != nil {
			return err
		}
	}

	return t.modify(ctx, old.Name, p, old, d)
}

// accountFiles returns the files that the tools replace.
func accountFiles() []string { return []string{"/etc/passwd", "/etc/group", "/etc/shadow"} }

// Watch reports every id whenever an account file was replaced.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return fmt.Errorf("users: %w", resource.ErrUnavailable)
	}

	return c.sys.Watch(ctx, accountFiles(), func(string) {
		for _, id := range ids {
			changed(id)
		}
	})
}
