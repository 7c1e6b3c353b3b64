package users

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
)

// revokedSuffix is appended to the names of a deleted user's SSH key files and crontab.
const revokedSuffix = ".revoked"

// delete removes an account. It locks the account first, so that a user cannot keep access by making the deletion fail.
// With endsProcesses, it also ends the processes of a regular user.
func (c *Type) delete(ctx context.Context, t tools, u sys.User, endsProcesses bool) error {
	if u.Name == "root" {
		return errors.New("root cannot be removed")
	}

	if err := c.lock(ctx, t, u.Name, nil); err != nil {
		return fmt.Errorf("lock the account before removing it: %w", err)
	}

	if err := c.deleteLocked(ctx, t, u, endsProcesses); err != nil {
		return fmt.Errorf("%w; the account is locked, but still exists: end its processes and retry, "+
			"or declare it as present to unlock it", err)
	}

	return c.forgetLock(u.Name)
}

func (c *Type) deleteLocked(ctx context.Context, t tools, u sys.User, endsProcesses bool) error {
	if endsProcesses {
		if err := c.endProcesses(ctx, u); err != nil {
			return err
		}
	}

	groups, err := c.sys.Groups()
	if err != nil {
		return err
	}

	// The tools also delete the group with the user's name.
	freed := []accounts.Retired{{Name: u.Name, Number: u.UID, Home: u.Home}}
	if i := slices.IndexFunc(groups, func(g sys.Group) bool { return g.Name == u.Name }); i >= 0 {
		freed = append(freed, accounts.Retired{Name: u.Name, Number: groups[i].GID, IsGroup: true})
	}

	if err := accounts.Retire(c.sys, freed...); err != nil {
		return err
	}

	// A later account with the same name must not accept the old keys or run the old jobs.
	if err := c.renameCredentials(u, "", revokedSuffix); err != nil {
		return err
	}

	if err := t.delete(ctx, u); err != nil {
		return errors.Join(err, c.renameCredentials(u, revokedSuffix, ""))
	}

	return nil
}

// renameCredentials changes the suffix of a user's crontab, and of the SSH key files in a home that only this user has.
func (c *Type) renameCredentials(u sys.User, from, to string) error {
	for _, name := range crontabPaths(u.Name) {
		if err := renameIfRegular(name+from, name+to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	isOwn, err := c.ownsHome(u, "")
	if !isOwn {
		return ignoreUnreachable(err)
	}

	for _, base := range []string{"authorized_keys", "authorized_keys2"} {
		if err := ignoreUnreachable(c.sys.RenameBase(path.Join(u.Home, ".ssh", base+from), base+to)); err != nil {
			return err
		}
	}

	return nil
}

// crontabPaths returns where systems keep a user's crontab. Only root and crontab(1) can write to these directories.
func crontabPaths(user string) []string {
	return []string{"/var/spool/cron/crontabs/" + user, "/var/spool/cron/tabs/" + user, "/var/spool/cron/" + user}
}

func renameIfRegular(from, to string) error {
	if info, err := os.Lstat(from); err != nil || !info.Mode().IsRegular() {
		return err
	}

	return os.Rename(from, to)
}

// ignoreUnreachable returns nil for the errors that a user can cause by rearranging the home. They must not prevent the
// removal of the account.
func ignoreUnreachable(err error) error {
	for _, harmless := range []error{
		fs.ErrNotExist, fs.ErrExist, sys.ErrUnsafePath, syscall.ENOTDIR, syscall.EISDIR, syscall.ELOOP,
	} {
		if errors.Is(err, harmless) {
			return nil
		}
	}

	return err
}

// lockedEntry returns s as it is after lock. BusyBox cannot set an expiry, but such systems have no PAM, and sshd then
// refuses all logins to an account whose password is locked.
func lockedEntry(t tools, s sys.Shadow) sys.Shadow {
	s.Hash = lockedHash(s.Hash)
	if _, isBusyBox := t.(busyBox); !isBusyBox {
		s.Expiry = expired
	}

	return s
}

// lock refuses all logins to an account, and records how to unlock it if an application declares it again. It then
// also rejoins groups.
func (c *Type) lock(ctx context.Context, t tools, id string, groups []string) error {
	current, err := c.sys.Shadow(id)
	registry, registryErr := accounts.ReadRegistry(c.sys)
	if err := errors.Join(err, registryErr); err != nil {
		return err
	}

	if _, known := registry.Locked[id]; !known {
		registry.Locked[id] = accounts.Lock{
			Expiry:         current.Expiry,
			PasswordLocked: isPasswordLocked(current.Hash),
			Groups:         groups,
		}
		if err := registry.Save(c.sys); err != nil {
			return err
		}
	}

	return c.setShadow(ctx, t, id, current, lockedEntry(t, current))
}

// forgetLock removes the record that lock has made, if there is one.
func (c *Type) forgetLock(id string) error {
	registry, err := accounts.ReadRegistry(c.sys)
	if err != nil {
		return err
	}

	if _, known := registry.Locked[id]; !known {
		return nil
	}

	delete(registry.Locked, id)
	return registry.Save(c.sys)
}

// planRetention plans the release of an account that the agent added, and that has to stay for a reason.
// Nobody can log in to it afterward, and it loses its additional groups.
func (c *Type) planRetention(r resource.Release, current account, reason string) (resource.Plan, error) {
	t, err := c.tools()
	if err != nil {
		return resource.Plan{}, err
	}

	retention := resource.InUse(reason + ", so it is locked and has no additional groups")
	processes, err := listProcesses(current.UID)
	if err != nil {
		return resource.Plan{}, err
	}

	endsProcesses := false
	if len(processes) > 0 && r.Dropped {
		endsProcesses, err = c.isPerson(current.User)
		if err != nil {
			return resource.Plan{}, err
		}
	}

	if len(processes) > 0 && !endsProcesses {
		retention.Detail += ", but its processes still run"
	}

	isRevoked := current.Shadow == lockedEntry(t, current.Shadow) && len(current.Groups) == 0
	if isRevoked && !endsProcesses {
		return retention, nil
	}

	groups := undeclaredGroups(r, current)
	retention.Do = func(ctx context.Context) error {
		return c.withTools(ctx, func(t tools) error { return c.revoke(ctx, t, current, groups, endsProcesses) })
	}

	return retention, nil
}

// revoke locks an account and removes it from its additional groups. It rejoins undeclared when it is unlocked.
func (c *Type) revoke(ctx context.Context, t tools, current account, undeclared []string, endsProcesses bool) error {
	if err := c.lock(ctx, t, current.Name, undeclared); err != nil {
		return err
	}

	var d resource.Diff
	d.Add("groups", nil, current.Groups)
	if err := t.modify(ctx, current.Name, plan{}, current.User, d); err != nil || !endsProcesses {
		return err
	}

	return c.endProcesses(ctx, current.User)
}
