package posix

import (
	"context"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// AttrOf returns the attributes with which a file or directory can be made again.
func AttrOf(s System, i sys.Info) sys.Attr {
	if s.Unprivileged() {
		return sys.Attr{Perm: i.Perm, UID: -1, GID: -1}
	}

	return sys.Attr{Perm: i.Perm, UID: int(i.UID), GID: int(i.GID)}
}

// Changes describes the steps from one set of attributes to another, such as "owner root" or "mode 0644".
func Changes(s System, from, to sys.Attr) []string {
	var out []string
	if from.UID != to.UID {
		out = append(out, "owner "+s.UserName(to.UID))
	}

	if from.GID != to.GID {
		out = append(out, "group "+s.GroupName(to.GID))
	}

	if from.Perm != to.Perm {
		out = append(out, "mode "+FormatMode(to.Perm))
	}

	return out
}

// Remaining returns a managed file or directory that will still belong to an account after the change c, or "" if there
// is none. attribute is "owner" or "group", and number is the account's UID or GID. Callers use it to avoid deleting an
// account that still owns data.
func Remaining(
	ctx context.Context,
	c resource.Change,
	lstat func(string) (sys.Info, error),
	attribute, account string,
	number int,
) string {
	for _, resourceType := range []string{"directories", "files"} {
		for _, name := range c.Recorded(resourceType) {
			i, err := lstat(name)
			has := i.UID
			if attribute == "group" {
				has = i.GID
			}

			if err != nil || int(has) != number || c.Effect(ctx, resourceType, name) != resource.Stays {
				continue
			}

			// The file does not count if the same change assigns it to another account.
			if to := c.Wanted(resourceType, name, attribute); to == "" || to == account || to == strconv.Itoa(number) {
				return name
			}
		}
	}

	return ""
}
