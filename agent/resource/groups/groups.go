// Package groups manages the groups in /etc/group with the shadow tools or BusyBox. The id is the group's name.
package groups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// System is the part of the machine that the resource type uses.
type System interface {
	Confined() bool
	Lstat(name string) (sys.Info, error)
	accounts.Machine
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

// Name returns "groups".
func (c *Type) Name() string { return "groups" }

// Want is the desired state of a group.
type Want = resourcetype.GroupWant

func (c *Type) want(id string, raw json.RawMessage) (Want, error) {
	if c.sys.Confined() {
		return Want{}, fmt.Errorf("group %s: %w", id, resource.ErrUnavailable)
	}

	var w Want
	if err := resourcetype.Decode(id, raw, &w); err != nil {
		return w, fmt.Errorf("group %s: %w", id, err)
	}

	w.GID = resourcetype.ManagedID(w.GID)
	return w, nil
}

func (c *Type) observe(id string) (sys.Group, bool, error) {
	all, err := c.sys.Groups()
	if err != nil {
		return sys.Group{}, false, fmt.Errorf("group %s: %w", id, err)
	}

	group, exists := slicesx.Find(all, func(g sys.Group) bool { return g.Name == id })
	return group, exists, nil
}

// Read returns name, gid and members.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	if _, err := c.want(id, nil); err != nil {
		return nil, err
	}

	g, exists, err := c.observe(id)
	if err != nil {
		return nil, err
	}

	if !exists {
		return resource.State{"present": false, "name": id}, nil
	}

	return resource.State{"present": true, "name": id, "gid": g.GID, "members": append([]string{}, g.Members...)}, nil
}

// Check compares the declared attributes with /etc/group.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	return c.compare(ctx, id, w)
}

func (c *Type) compare(ctx context.Context, id string, w Want) (resource.Diff, error) {
	var d resource.Diff
	g, exists, err := c.observe(id)
	if err != nil {
		return d, err
	}

	if absent := w.Ensure == resource.Absent; absent || !exists {
		if absent == exists {
			d.Add("present", !absent, exists)
		}

		return d, nil
	}

	if w.GID != nil && *w.GID != g.GID {
		d.Add("gid", *w.GID, g.GID)
		d.Summary = fmt.Sprintf("existing files keep the gid %d", g.GID)
	}

	if w.Members == nil {
		return d, nil
	}

	members, _, err := c.resolveMembers(ctx, w)
	if err != nil {
		return d, err
	}

	found, err := c.currentMembers(g, members)
	if err == nil && !slices.Equal(members, found) {
		d.Add("members", members, found)
	}

	return d, err
}

// currentMembers returns the sorted members of a group, including the unwanted ones that only /etc/gshadow lists.
func (c *Type) currentMembers(g sys.Group, wanted []string) ([]string, error) {
	shadowMembers, err := accounts.ShadowMembers(c.sys)
	unwanted := slices.DeleteFunc(shadowMembers[g.Name], func(name string) bool { return slices.Contains(wanted, name) })
	return sortedNames(slices.Concat(g.Members, unwanted)), err
}

// sortedNames returns a sorted copy of names without duplicates. It is not nil.
func sortedNames(names []string) []string {
	return slices.Compact(append([]string{}, slices.Sorted(slices.Values(names))...))
}

// resolveMembers returns the sorted members that the group must have now, and one of them that does not exist, or "".
func (c *Type) resolveMembers(ctx context.Context, w Want) (members []string, missing string, err error) {
	members = []string{}
	for _, name := range sortedNames(w.Members) {
		_, exists, err := c.sys.LookupUser(ctx, name)
		if err != nil {
			return nil, "", err
		}

		if exists || !slices.Contains(w.Joining, name) {
			members = append(members, name)
		}

		if !exists && !slices.Contains(w.Joining, name) {
			missing = name
		}
	}

	return members, missing, nil
}

// setMembers makes members the only members of a group. It removes the others first, so that a failure leaves no access
// behind. The caller holds the accounts lock.
func (c *Type) setMembers(ctx context.Context, id string, members []string) error {
	g, _, err := c.observe(id)
	busyBox, toolsErr := accounts.OnlyBusyBox()
	if err := errors.Join(err, toolsErr); err != nil {
		return err
	}

	isUnwanted := func(group, user string) bool { return group == id && !slices.Contains(members, user) }
	if err := accounts.RevokeAdministrators(ctx, c.sys, c.sys, isUnwanted); err != nil {
		return err
	}

	current, err := c.currentMembers(g, members)
	if err != nil {
		return err
	}

	for _, name := range slices.Concat(current, members) {
		var argv []string
		switch isWanted := slices.Contains(members, name); {
		case isWanted && slices.Contains(g.Members, name):
			continue
		case isWanted && busyBox:
			argv = []string{"addgroup", name, id}
		case isWanted:
			argv = []string{"gpasswd", "--add", name, "--", id}
		case busyBox:
			argv = []string{"delgroup", name, id}
		default:
			argv = []string{"gpasswd", "--delete", name, "--", id}
		}

		if err := accounts.Run(ctx, c.sys, nil, argv...); err != nil {
			return err
		}
	}

	return nil
}

// Apply creates, renumbers or removes the group, and sets its members. Files that belong to the old number are not
// changed.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	unlock, err := c.sys.LockAccounts(ctx)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("group %s: %w", id, err)
	}

	defer unlock()

	d, err := c.compare(ctx, id, w)
	if err != nil || d.Empty() {
		return d, err
	}

	if err := c.change(ctx, id, w, d); err != nil {
		return resource.Diff{}, fmt.Errorf("group %s: %w", id, err)
	}

	return d, nil
}

// Provider implements resource.Detector.
func (c *Type) Provider(context.Context) resource.Provider {
	return accounts.Provider(c.sys.Confined())
}

// command returns the command line that removes the difference d by deleting, creating or renumbering the group. It
// uses the shadow tools, or BusyBox if they are missing. BusyBox cannot renumber a group, so that is an error.
func command(id string, w Want, d resource.Diff) (argv []string, err error) {
	busyBox, err := accounts.OnlyBusyBox()

	// "present" differs if the group has to be created or deleted. Deletion is handled first.
	create := d.Has("present")
	switch {
	case err != nil:
		return nil, err
	case w.Ensure == resource.Absent && busyBox:
		return []string{"delgroup", id}, nil // it does not accept "--"
	case w.Ensure == resource.Absent:
		return []string{"groupdel", "--", id}, nil
	case create && busyBox:
		argv = []string{"addgroup"}
	case create:
		argv = []string{"groupadd"}
	case busyBox:
		return nil, accounts.NeedsShadow("change the gid of an existing group")
	default:
		argv = []string{"groupmod"}
	}

	if create && w.System {
		argv = append(argv, "--system")
	}

	if w.GID != nil {
		argv = append(argv, "--gid", strconv.Itoa(*w.GID))
	}

	return append(argv, "--", id), nil
}

// change removes the difference d. The caller holds the accounts lock.
func (c *Type) change(ctx context.Context, id string, w Want, d resource.Diff) error {
	managesMembers := w.Members != nil && w.Ensure != resource.Absent
	members, missing, err := c.resolveMembers(ctx, w)
	if err != nil {
		return err
	}

	if managesMembers && missing != "" {
		return fmt.Errorf("the member %q does not exist on this machine; declare the user, or remove it from members",
			missing)
	}

	if d.Expected["present"] != nil || d.Expected["gid"] != nil {
		if err := c.changeGroup(ctx, id, w, d); err != nil {
			return err
		}
	}

	if !managesMembers {
		return nil
	}

	return c.setMembers(ctx, id, members)
}

// changeGroup creates, renumbers or removes the group. A number that it frees is never chosen for another group.
func (c *Type) changeGroup(ctx context.Context, id string, w Want, d resource.Diff) error {
	old, exists, err := c.observe(id)
	if err != nil {
		return err
	}

	if exists {
		err = accounts.Retire(c.sys, accounts.Retired{Name: id, Number: old.GID, IsGroup: true})
	} else if w.GID == nil {
		w.GID, err = accounts.ChooseNumber(ctx, c.sys, accounts.NewAccount{Name: id, IsGroup: true, IsSystem: w.System})
	}

	if err != nil {
		return err
	}

	argv, err := command(id, w, d)
	if err != nil {
		return err
	}

	return accounts.Run(ctx, c.sys, nil, argv...)
}

// Watch reports every id whenever /etc/group was replaced.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return fmt.Errorf("groups: %w", resource.ErrUnavailable)
	}

	return c.sys.Watch(ctx, []string{"/etc/group"}, func(string) {
		for _, id := range ids {
			changed(id)
		}
	})
}
