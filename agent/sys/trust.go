package sys

import (
	"encoding/binary"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// This file decides what an unprivileged user may have put into a directory. There are three kinds of such directories:
//
//   - A user's directory may lead only to what that user owns.
//   - A shared directory belongs to root, but users can rename its entries. They decide which file has which name
//     anywhere below it. Its subdirectories are entered, because that is how groups work together, but no link leads
//     out of it, and nothing in it is handed over.
//   - In a sticky directory such as /tmp, users can't rename root's entries. But they can bring in root's files and
//     links from their own directories.

// staffGID is the group to which Debian may assign /usr/local.
const staffGID = 50

// isTrusted reports whether uid is root or the agent's own user.
func isTrusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }

// isWithin reports whether name is dir or below it.
func isWithin(name, dir string) bool {
	return name == dir || strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}

// sharing describes a shared directory. It is zero for a path without one.
type sharing struct {
	top string
	gid uint32
}

// sharingBelow returns the sharing of d, whose parent has the sharing above. Nested directories of one group count as
// one.
func (d directory) sharingBelow(above sharing) sharing {
	if above.top != "" && isMountedByRoot(d.fd) {
		above = sharing{}
	}

	isShared := isTrusted(d.uid) && d.mode&unix.S_ISVTX == 0 && d.hasOtherWriters()
	if !isShared || (above.top != "" && above.gid == d.gid) {
		return above
	}

	return sharing{top: d.name, gid: d.gid}
}

// hasOtherWriters reports whether unprivileged users besides its owner can write to d.
func (d directory) hasOtherWriters() bool {
	switch {
	case d.mode&0o002 != 0:
		return true
	case d.mode&0o020 == 0: // the group's bits also limit an access control list
		return false
	}

	return !d.hasTrustedGroup() || hasWritersInACL(d.fd)
}

// hasTrustedGroup reports whether the group of d is part of the system. Ubuntu lets its logger write to /var/log, where
// links to other disks are common. Whoever writes to /usr/local can replace root's programs anyway.
func (d directory) hasTrustedGroup() bool {
	isStaff := d.gid == staffGID && isWithin(d.name, "/usr/local")
	return d.gid == 0 || int(d.gid) == os.Getegid() || d.name == "/var/log" || isStaff
}

// hasWritersInACL reports whether an access control list names a user or group that may write. If the list can't be
// read, it is assumed to.
func hasWritersInACL(fd int) bool {
	// These are from the kernel's posix_acl_xattr.h and posix_acl.h.
	const (
		headerSize = 4
		entrySize  = 8
		namedUser  = 2
		namedGroup = 8
	)

	attributes, err := readXattrs(fd)
	acl := attributes[aclName]
	if len(acl) < headerSize {
		return err != nil
	}

	for entry := range slices.Chunk(acl[headerSize:], entrySize) {
		tag := binary.LittleEndian.Uint16(entry)
		if (tag == namedUser || tag == namedGroup) && binary.LittleEndian.Uint16(entry[2:])&unix.W_OK != 0 {
			return true
		}
	}

	return false
}

// isOpenSticky reports whether d is like /tmp.
func (d directory) isOpenSticky() bool {
	return isTrusted(d.uid) && d.mode&unix.S_ISVTX != 0 && d.hasOtherWriters()
}

// isPlantable reports whether an unprivileged user can make a file appear in d, or replace d.
func (d directory) isPlantable() bool {
	return !isTrusted(d.uid) || d.shared.top != "" || d.hasOtherWriters()
}

// checkOwner returns ErrUnsafePath if d belongs to an unprivileged user, but its entry name belongs to another user,
// uid.
func (d directory) checkOwner(name string, uid uint32) error {
	if isTrusted(d.uid) || uid == d.uid {
		return nil
	}

	return fmt.Errorf("%w: %s belongs to user %d, but its directory to user %d, who can replace it; "+
		"review it, and run chown yourself so that both have the same owner or the directory belongs to root",
		ErrUnsafePath, name, uid, d.uid)
}

// checkLink returns ErrUnsafePath if the link name in d, which belongs to uid, must not be followed.
func (d directory) checkLink(name string, uid uint32) error {
	switch {
	case !isTrusted(uid):
		return fmt.Errorf("%w: %s is a link of user %d, and only links of root are followed; "+
			"name the place to which it leads", ErrUnsafePath, name, uid)
	case d.isOpenSticky():
		return fmt.Errorf("%w: %s is a link that a user may have moved there; name the place to which it leads",
			ErrUnsafePath, name)
	}

	return d.checkOwner(name, uid)
}

// checkDestination returns ErrUnsafePath if the link name in d has led out of a shared directory, to destination.
func (d directory) checkDestination(name string, destination directory) error {
	if d.shared.top == "" || isWithin(destination.shared.top, d.shared.top) {
		return nil
	}

	return fmt.Errorf("%w: the link %s leads out of %s, where users can rename entries; name the place to which it leads",
		ErrUnsafePath, name, d.shared.top)
}

// checkAttributeChange returns ErrUnsafePath if changing the open entry name of d to the attributes to could
// hand an unprivileged user something that is not meant for them, because they have moved or linked it there.
func (d directory) checkAttributeChange(name string, fd int, st *unix.Stat_t, to Attr) error {
	old := infoOf(st)
	addedPerm := to.Perm &^ old.Perm
	changesOwner := to.UID >= 0 && to.UID != int(old.UID)
	changesGroup := to.GID >= 0 && to.GID != int(old.GID)
	if (addedPerm == 0 && !changesOwner && !changesGroup) || isMountedByRoot(fd) {
		return nil
	}

	if err := d.checkHardLinks(name, st); err != nil {
		return err
	}

	if err := d.checkOwner(name, old.UID); err != nil {
		return err
	}

	if old.Type.IsRegular() && addedPerm&(unix.S_ISUID|unix.S_ISGID) != 0 && d.isPlantable() {
		return fmt.Errorf("%w: %s does not become setuid or setgid, because a user may have replaced it; "+
			"declare its content, or keep it where only root can write", ErrUnsafePath, name)
	}

	mayBeMoved := d.shared.top != "" || (d.isOpenSticky() && !old.Type.IsDir())
	if mayBeMoved && (changesOwner || (isTrusted(old.UID) && !old.isPublic())) {
		return fmt.Errorf("%w: %s belongs to user %d, and another user may have moved it there; "+
			"review it, and use chown or chmod yourself", ErrUnsafePath, name, old.UID)
	}

	return nil
}

// dropInheritedAccess removes the group and the access control lists that the new file or directory f has inherited
// from a user's directory, unless f is meant for that user. They can set the setgid bit or a default ACL at any time.
// Call it before f gets its attributes a.
func dropInheritedAccess(f *os.File, dirOwner uint32, a Attr) error {
	if isTrusted(dirOwner) || a.UID == int(dirOwner) {
		return nil
	}

	info, err := Stat(f)
	if err != nil {
		return err
	}

	if err := removeACL(f, aclName); err != nil {
		return err
	}

	if info.Type.IsDir() {
		if err := removeACL(f, defaultACLName); err != nil {
			return err
		}
	}

	// A file system that assigns the owner itself, such as NFS with root_squash, would refuse the change.
	if int(info.GID) == os.Getegid() || !isTrusted(info.UID) {
		return nil
	}

	return unix.Fchown(int(f.Fd()), -1, os.Getegid())
}

// isPublic reports whether everybody can read a file, or list and enter a directory.
func (i Info) isPublic() bool {
	return i.Perm&unix.S_IROTH != 0 && (!i.Type.IsDir() || i.Perm&unix.S_IXOTH != 0)
}

// checkHardLinks returns ErrUnsafePath if name in d may be a hard link that an unprivileged user has made.
func (d directory) checkHardLinks(name string, st *unix.Stat_t) error {
	if (d.isPlantable() || d.mode&0o022 != 0) && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink > 1 {
		return fmt.Errorf("%w: %s has %d names (hard links), and others may write to its directory; replace it by a copy",
			ErrUnsafePath, name, st.Nlink)
	}

	return nil
}

// CheckAssignedByRoot returns ErrUnsafePath unless root must have assigned dir to its owner uid. In a directory such as
// /tmp, any user could have created it in order to receive what the agent puts there.
func (m *Machine) CheckAssignedByRoot(dir string, uid uint32) error {
	if isTrusted(uid) {
		return nil
	}

	above, err := m.Resolve(dir)
	if err != nil {
		return err
	}

	for ; above != "/"; above = path.Dir(above) {
		if i, err := m.Lstat(above); err != nil {
			return err
		} else if i.UID != uid {
			break
		}
	}

	return m.CheckProtected(above)
}
