package users

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

// managesHome reports whether the home directory is created with the account, and moved when it changes.
func (p plan) managesHome() bool {
	if p.CreateHome != nil {
		return *p.CreateHome
	}

	return !p.System
}

// checkHome refuses a home that a user could redirect, since useradd and usermod follow all links.
func (c *Type) checkHome(home string) error {
	if err := c.sys.CheckProtected(path.Dir(home)); err != nil {
		return fmt.Errorf("the home %s is not created or moved: %w; set createHome to false and declare the directory",
			home, err)
	}

	return nil
}

// changeHome runs the usermod command line, which changes the user's home to home, and makes sure that the directory
// exists. An existing directory at the new path is used as it is. Otherwise the old home is moved there, or a new one
// is created if the old one is missing or does not belong to this user alone.
func (c *Type) changeHome(ctx context.Context, id, home string, old sys.User, usermod []string) error {
	// Something is at the new path already, so only the account changes.
	if _, err := c.sys.Lstat(home); !errors.Is(err, fs.ErrNotExist) {
		if err != nil {
			return err
		}

		return c.tool(ctx, nil, append(usermod, "--", id)...)
	}

	// usermod follows links, so refuse paths that an unprivileged user could redirect.
	if err := c.checkHome(home); err != nil {
		return err
	}

	canMove, err := c.ownsHome(old, home)
	if err != nil {
		return err
	}

	if canMove {
		if err := c.checkHome(old.Home); err != nil {
			return err
		}
	}

	if err := c.sys.MkdirAll(path.Dir(home)); err != nil {
		return err
	}

	if !canMove {
		if err := c.tool(ctx, nil, append(usermod, "--", id)...); err != nil {
			return err
		}

		return c.tool(ctx, nil, "mkhomedir_helper", id)
	}

	if err := c.tool(ctx, nil, append(usermod, "--move-home", "--", id)...); err != nil {
		// usermod changes the account before it moves the directory. Revert the account, so that the next attempt still sees
		// a difference and moves the directory.
		return errors.Join(err, c.tool(ctx, nil, "usermod", "--home", old.Home, "--", id))
	}

	return nil
}

// ownsHome reports whether the home of an account can be moved to another place: it is a directory of that user, and no
// other account has its home there. The homes of many system accounts are directories such as /usr/sbin.
func (c *Type) ownsHome(u sys.User, to string) (bool, error) {
	if u.UID == 0 || sys.CheckPath(u.Home) != nil || strings.HasPrefix(to, u.Home+"/") {
		return false, nil //nolint:nilerr // a home with an invalid path is simply not moved
	}

	info, err := c.sys.Lstat(u.Home)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}

	if err != nil || !info.Type.IsDir() || int(info.UID) != u.UID {
		return false, err
	}

	all, err := c.sys.Users()
	shared := slices.ContainsFunc(all, func(o sys.User) bool {
		return o.Name != u.Name && strings.HasPrefix(o.Home+"/", u.Home+"/")
	})
	return !shared, err
}
