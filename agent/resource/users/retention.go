package users

import (
	"context"
	"encoding/json"
	"os"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// retentionReason says why an account that the agent added must be locked instead of deleted. It returns "" if
// declaring the user again would bring everything back.
func (c *Type) retentionReason(ctx context.Context, r resource.Release, current account) string {
	if name := posix.Remaining(ctx, r.Change, c.sys.Lstat, "owner", current.Name, current.UID); name != "" {
		return "it owns " + name
	}

	switch {
	case r.Undo: // the account is only as old as the failed change
		return ""
	case hasPassword(current.Hash) && unlockedHash(current.Hash) != unlockedHash(lastApplied(r).Password):
		return "it has its own password"
	case slices.ContainsFunc(crontabPaths(current.Name), isFileWithContent) && canLockStopCron():
		return "it has a crontab"
	}

	return ""
}

// canLockStopCron reports whether cron uses PAM. Otherwise, as with BusyBox, it runs the jobs of locked accounts too.
func canLockStopCron() bool {
	return isFileWithContent("/etc/pam.d/cron") || isFileWithContent("/etc/pam.d/crond")
}

func isFileWithContent(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

func lastApplied(r resource.Release) (user resourcetype.User) {
	_ = json.Unmarshal(r.Applied, &user) // nil if the user isn't watched
	return user
}

// undeclaredGroups returns the groups that a user has from outside Muster. The others must return only if an
// application declares them again.
func undeclaredGroups(r resource.Release, current account) []string {
	if r.Undo || r.Change.DeclaresMemberships("users", current.Name) {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(current.Groups), func(group string) bool {
		return r.Change.DeclaresMemberships("groups", group)
	})
}

// groupsAfterUnlock returns a user's current groups, and the ones that the agent took away with a lock if they still
// exist. It returns nil if there is nothing to give back.
func (c *Type) groupsAfterUnlock(id string) (names []string, err error) {
	registry, err := accounts.ReadRegistry(c.sys)
	if err != nil || len(registry.Locked[id].Groups) == 0 {
		return nil, err
	}

	// If somebody has deleted the locked account, a new one inherits nothing.
	current, err := c.observe(id)
	if err != nil || !current.exists {
		return nil, err
	}

	all, err := c.sys.Groups()
	for _, g := range all {
		if slices.Contains(current.groups, g.Name) || slices.Contains(registry.Locked[id].Groups, g.Name) {
			names = append(names, g.Name)
		}
	}

	return names, err
}
