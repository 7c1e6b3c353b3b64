// Package posix compares and sets the owner, group and mode of files, directories and links.
package posix

import (
	"context"
	"fmt"
	"os"
	"path"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that the package uses.
type System interface {
	Unprivileged() bool
	LookupUser(ctx context.Context, name string) (sys.User, bool, error)
	LookupGroup(ctx context.Context, name string) (sys.Group, bool, error)
	UserName(uid int) string
	GroupName(gid int) string
}

// Declared holds the declared owner, group and mode.
//
// An undeclared UID or GID is -1, and an undeclared Perm is nil. For an unprivileged agent UID and GID are always -1,
// because it only validates the names.
type Declared struct {
	UID, GID int
	Perm     *uint32
	owner    string
	group    string
}

// Resolve parses an octal mode and looks up an owner and a group, each of which may be a name or a number. An empty
// string leaves the attribute undeclared. It returns an error if the mode is invalid or an account does not exist.
func Resolve(ctx context.Context, s System, owner, group, mode string) (Declared, error) {
	st := Declared{UID: -1, GID: -1, owner: owner, group: group}
	if mode != "" {
		perm, err := ParseMode(mode)
		if err != nil {
			return st, err
		}

		st.Perm = &perm
	}

	if owner != "" {
		user, ok, err := s.LookupUser(ctx, owner)
		if err != nil {
			return st, err
		}

		if !ok {
			return st, fmt.Errorf("user %q does not exist on this machine; create it first or change owner", owner)
		}

		st.UID = user.UID
	}

	if group != "" {
		g, ok, err := s.LookupGroup(ctx, group)
		if err != nil {
			return st, err
		}

		if !ok {
			return st, fmt.Errorf("group %q does not exist on this machine; create it first or change group", group)
		}

		st.GID = g.GID
	}

	// An unprivileged agent cannot change ownership, so it must not report it as drift either.
	if s.Unprivileged() {
		st.UID = -1
		st.GID = -1
	}

	return st, nil
}

// ParseMode parses an octal mode of three to five digits, including setuid, setgid and sticky: "644", "0644",
// "4755".
func ParseMode(text string) (uint32, error) {
	perm, err := strconv.ParseUint(text, 8, 32)
	wellFormed := len(text) >= 3 && len(text) <= 5 && text[0] != '+'
	if err != nil || perm > 0o7777 || !wellFormed {
		return 0, fmt.Errorf("mode %q is not an octal number such as 644 or 0755", text)
	}

	return uint32(perm), nil
}

// FormatMode formats a mode as four octal digits.
func FormatMode(perm uint32) string { return fmt.Sprintf("%04o", perm) }

// Compare adds the attributes that differ to d.
func (st Declared) Compare(s System, i sys.Info, d *resource.Diff) {
	if st.UID >= 0 && st.UID != int(i.UID) {
		d.Add("owner", st.owner, s.UserName(int(i.UID)))
	}

	if st.GID >= 0 && st.GID != int(i.GID) {
		d.Add("group", st.group, s.GroupName(int(i.GID)))
	}

	if st.Perm != nil && *st.Perm != i.Perm {
		d.Add("mode", FormatMode(*st.Perm), FormatMode(i.Perm))
	}
}

// Setter changes an existing file.
type Setter interface {
	Chown(name string, uid, gid int) error
	Chmod(name string, perm uint32) error
}

// Set applies the declared owner, group and mode to the file name, whose current state is i. It changes the owner
// first, because chown clears setuid and setgid. If no mode is declared, Set restores those bits.
func (st Declared) Set(s Setter, name string, i sys.Info) error {
	perm := i.Perm
	if st.Perm != nil {
		perm = *st.Perm
	}

	owned := (st.UID < 0 || st.UID == int(i.UID)) && (st.GID < 0 || st.GID == int(i.GID))
	if !owned {
		if err := s.Chown(name, st.UID, st.GID); err != nil {
			return fmt.Errorf("set owner and group: %w", err)
		}
	}

	if perm != i.Perm || (!owned && perm&0o6000 != 0) {
		if err := s.Chmod(name, perm); err != nil {
			return fmt.Errorf("set mode: %w", err)
		}
	}

	return nil
}

// Attr returns the attributes for a new file. It uses perm if no mode is declared.
func (st Declared) Attr(perm uint32) sys.Attr {
	if st.Perm != nil {
		perm = *st.Perm
	}

	return sys.Attr{Perm: perm, UID: st.UID, GID: st.GID}
}

// Inspector is the part of the machine that Inherit uses.
type Inspector interface {
	Unprivileged() bool
	Lstat(name string) (sys.Info, error)
}

// Inherit returns the attributes for an update of the existing file i. Declared attributes take precedence, and
// the others are inherited from the file. The exception is anything that would let an unprivileged user gain access by
// planting a file: the owner in a world-writable directory, write permission on a file of root, and setuid or setgid
// for another account.
func (st Declared) Inherit(s Inspector, name string, i sys.Info) sys.Attr {
	attr := st.Attr(i.Perm)

	// An agent that is not root sets no owners.
	if s.Unprivileged() {
		return attr
	}

	// The file belongs to a user who is not its declared owner. That user may have planted it if anyone can write to the
	// directory, or if it is meant for root but lies in a user's directory. Then it inherits neither its owner nor any
	// permission beyond 0755.
	if i.UID != 0 && attr.UID != int(i.UID) {
		dir, err := s.Lstat(path.Dir(name) + "/.")
		if err != nil || dir.Perm&0o002 != 0 || (dir.UID != 0 && attr.UID == 0) {
			attr = st.Attr(i.Perm & 0o755)

			// A negative UID or GID means that none is declared.
			if attr.UID < 0 {
				attr.UID = os.Geteuid()
			}

			return attr
		}
	}

	if attr.UID < 0 {
		attr.UID = int(i.UID)
	}

	if attr.GID < 0 {
		attr.GID = int(i.GID)
	}

	// An undeclared mode was chosen by the previous owner, who must not decide who can write to root's file or run a
	// program as somebody else.
	switch {
	case st.Perm != nil || i.UID == 0:
	case attr.UID == 0:
		attr.Perm &= 0o755
	case attr.UID != int(i.UID) || attr.GID != int(i.GID):
		attr.Perm &= 0o777
	}

	return attr
}

// Describe returns the state of an existing file, with the attribute names of contract section 3.6.
func Describe(s System, name string, i sys.Info) resource.State {
	const form = "2006-01-02T15:04:05.000-0700"
	return resource.State{
		"present":          true,
		"path":             name,
		"owner":            s.UserName(int(i.UID)),
		"group":            s.GroupName(int(i.GID)),
		"mode":             FormatMode(i.Perm),
		"creationTime":     i.Changed.UTC().Format(form),
		"modificationTime": i.Modified.UTC().Format(form),
	}
}
