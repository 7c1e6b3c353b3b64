package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrUnsafePath is returned for a path on which an unprivileged user can redirect the agent.
var ErrUnsafePath = errors.New("unsafe path")

// errEscapes is returned for a path that leads out of Options.Root.
var errEscapes = errors.New("the path escapes from the root directory of the agent")

// maxLinks is the number of symbolic links that a path may contain, as in the kernel.
const maxLinks = 40

// walk resolves a path one element at a time, and keeps a descriptor of each directory, so that nobody can replace an
// element between its check and its use.
//
// It follows the same rules as systemd-tmpfiles. A link is followed only if root or the agent's user owns it, and an
// unprivileged user's directory may lead only to what that user owns. Otherwise the user could replace a managed
// directory with a link to /etc, or with somebody else's directory.
type walk struct {
	m       *Machine
	dirs    []directory // open ones, from the root to the current one
	links   int
	exposed bool   // an unprivileged user can replace a part of the path
	user    uint32 // what this user owns does not count as exposed
}

// directory is an open directory.
type directory struct {
	fd   int
	uid  uint32
	mode uint32
	name string // for errors
}

// isTrusted reports whether uid is root or the agent's own user.
func isTrusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }

func (m *Machine) newWalk() (*walk, error) {
	fd, err := unix.Open(m.root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: string(OpOpen), Path: m.root, Err: err}
	}

	w := &walk{m: m, dirs: make([]directory, 0, 8)}
	return w, w.push(fd, "/")
}

func (w *walk) close() {
	for _, d := range w.dirs {
		_ = unix.Close(d.fd) // nothing was written
	}
}

// at returns the current directory.
func (w *walk) at() directory { return w.dirs[len(w.dirs)-1] }

// push makes an open directory the current one, after the check of its owner.
func (w *walk) push(fd int, name string) error {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	if err == nil && len(w.dirs) > 0 {
		if err = w.at().checkOwner(name, st.Uid); err != nil && isMountedByRoot(fd) {
			err = nil
		}
	}

	if err != nil {
		_ = unix.Close(fd)
		return err
	}

	w.exposed = w.exposed || w.writableByUsers(&st)
	w.dirs = append(w.dirs, directory{fd: fd, uid: st.Uid, mode: st.Mode, name: name})
	return nil
}

// checkOwner returns ErrUnsafePath if d belongs to an unprivileged user, but its entry name belongs to another user,
// uid.
func (d directory) checkOwner(name string, uid uint32) error {
	if isTrusted(d.uid) || uid == d.uid {
		return nil
	}

	return fmt.Errorf("%w: %s belongs to user %d, but its directory to user %d, who can replace it; "+
		"use the same owner for both, or make root the directory's owner", ErrUnsafePath, name, uid, d.uid)
}

// follow walks down the path name, following the links that are safe, and leaves the walk in the last directory.
//
// If final is set, the last element may be something other than a directory, and follow returns its name in the current
// directory. base is "" if the path ends at a directory.
func (w *walk) follow(name string, final bool) (base string, err error) {
	parts := strings.Split(name, "/")
	for len(parts) > 0 {
		part := parts[0]
		parts = parts[1:]

		entered, err := w.enter(part, name)
		if err != nil {
			return "", err
		}

		if entered {
			continue
		}

		fullPath := path.Join(w.at().name, part)
		target, isLink, err := w.link(part, fullPath)
		switch {
		case err != nil:
			return "", err
		case !isLink && final && len(parts) == 0:
			return part, nil
		case !isLink:
			return "", &fs.PathError{Op: string(OpOpen), Path: fullPath, Err: unix.ENOTDIR}
		case path.IsAbs(target) && w.m.confined != nil:
			return "", fmt.Errorf("%s: %w", fullPath, errEscapes)
		case path.IsAbs(target):
			w.returnToRoot()
		}

		// Continue with the link's target, followed by the rest of the path.
		parts = append(strings.Split(target, "/"), parts...)
	}

	return "", nil
}

// enter moves to the directory part, which is one element of the path name. It returns false, without an error, if part
// exists but is a link or a file.
func (w *walk) enter(part, name string) (entered bool, err error) {
	switch part {
	case "", ".":
		return true, nil
	case "..": // only in the targets of links
		if len(w.dirs) > 1 {
			_ = unix.Close(w.at().fd)
			w.dirs = w.dirs[:len(w.dirs)-1]
		} else if w.m.confined != nil {
			return false, fmt.Errorf("%s: %w", name, errEscapes)
		}

		return true, nil
	}

	// Opening for reading triggers automounts. O_PATH is the fallback for a directory that may only be searched.
	fd, err := unix.Openat(w.at().fd, part, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.EACCES) {
		fd, err = unix.Openat(w.at().fd, part, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	}

	if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return false, nil
	}

	at := path.Join(w.at().name, part)
	if err != nil {
		return false, &fs.PathError{Op: string(OpOpen), Path: at, Err: err}
	}

	return true, w.push(fd, at)
}

// returnToRoot closes all directories except the root, for a link with an absolute target.
func (w *walk) returnToRoot() {
	for _, d := range w.dirs[1:] {
		_ = unix.Close(d.fd)
	}

	w.dirs = w.dirs[:1]
}

// link reports whether part in the current directory is a symbolic link, and returns its target. at is the full path,
// for errors. It returns ErrUnsafePath for a link that an unprivileged user owns or could have replaced, and ELOOP
// after maxLinks links.
func (w *walk) link(part, at string) (target string, isLink bool, err error) {
	fd, err := unix.Openat(w.at().fd, part, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", false, &fs.PathError{Op: string(OpOpen), Path: at, Err: err}
	}

	defer unix.Close(fd) //nolint:errcheck // nothing was written

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFLNK {
		return "", false, err
	}

	if !isTrusted(st.Uid) {
		return "", true, fmt.Errorf(
			"%w: %s is a link of user %d, and only links of root are followed; name the place to which it leads",
			ErrUnsafePath, at, st.Uid)
	}

	if err := w.at().checkOwner(at, st.Uid); err != nil {
		return "", true, err
	}

	w.links++
	if w.links > maxLinks {
		return "", true, &fs.PathError{Op: string(OpOpen), Path: at, Err: unix.ELOOP}
	}

	buf := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd, "", buf)
	if err != nil {
		return "", true, &fs.PathError{Op: string(OpOpen), Path: at, Err: err}
	}

	return string(buf[:n]), true, nil
}

// CheckProtected returns ErrUnsafePath if an unprivileged user can add entries to dir, or replace a directory above it.
// If dir does not exist, the existing part of its path is checked. Call it before handing the path to another program.
func (m *Machine) CheckProtected(dir string) error {
	w, err := m.newWalk()
	if err != nil {
		return err
	}

	defer w.close()

	if _, err := w.follow(dir, false); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if w.exposed || w.at().mode&0o022 != 0 {
		return fmt.Errorf("%w: others than root can write to %s or a directory above it", ErrUnsafePath, w.at().name)
	}

	return nil
}

// atDir calls do with a directory, whose descriptor can only be used to name what is in it.
func (m *Machine) atDir(name string, do func(dir directory) error) error {
	w, err := m.newWalk()
	if err != nil {
		return err
	}

	defer w.close()
	if _, err := w.follow(name, false); err != nil {
		return err
	}

	return do(w.at())
}

// inDir calls do with a directory, which is open for reading.
func (m *Machine) inDir(name string, do func(dir directory) error) error {
	return m.atDir(name, func(dir directory) (err error) {
		// Reopen it, because a descriptor with O_PATH cannot be synced.
		if dir.fd, err = unix.Openat(dir.fd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
			return &fs.PathError{Op: string(OpOpen), Path: name, Err: err}
		}

		defer unix.Close(dir.fd) //nolint:errcheck // the callers sync what they write
		return do(dir)
	})
}

// checkAttributeChange returns ErrUnsafePath if changing the owner or mode of name in d could hand an unprivileged user
// something that is not meant for them: somebody else's directory that the user moved there, or a hard link to somebody
// else's file.
func (d directory) checkAttributeChange(name string, st *unix.Stat_t) error {
	if err := d.checkHardLinks(name, st); err != nil {
		return err
	}

	return d.checkOwner(name, st.Uid)
}

// checkHardLinks returns ErrUnsafePath if name in d may be a hard link that an unprivileged user has made.
func (d directory) checkHardLinks(name string, st *unix.Stat_t) error {
	if shared := !isTrusted(d.uid) || d.mode&0o022 != 0; shared && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink > 1 {
		return fmt.Errorf("%w: %s has %d names (hard links), and others may write to its directory; replace it by a copy",
			ErrUnsafePath, name, st.Nlink)
	}

	return nil
}
