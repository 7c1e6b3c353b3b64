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

// walk follows a path component by component, with a descriptor of each directory, so that nobody can replace a part
// between a check and its use. The rules are those of systemd-tmpfiles: links are followed only if root (or the agent's
// user) owns them, and the directory of another user leads only to what that user owns. Such a user could otherwise put
// a link to /etc, or somebody else's directory, in place of the one that was described.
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

// trusted reports whether only privileged users decide what is in the directories of a user.
func trusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }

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

func (w *walk) at() directory { return w.dirs[len(w.dirs)-1] }

// push makes an open directory the current one, after the check of its owner.
func (w *walk) push(fd int, name string) error {
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	if err == nil && len(w.dirs) > 0 {
		if err = w.at().allows(name, st.Uid); err != nil && isMountedByRoot(fd) {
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

// allows returns an error if the directory belongs to an unprivileged user, and name in it to somebody else.
func (d directory) allows(name string, uid uint32) error {
	if trusted(d.uid) || uid == d.uid {
		return nil
	}

	return fmt.Errorf("%w: %s belongs to user %d, but its directory to user %d, who can replace it; "+
		"give both the same owner, or the directory to root", ErrUnsafePath, name, uid, d.uid)
}

// follow walks down a path. If final is set, the last part may be a file: it stays, and follow returns its name in the
// current directory.
func (w *walk) follow(name string, final bool) (base string, err error) {
	parts := strings.Split(name, "/")
	for len(parts) > 0 {
		part := parts[0]
		parts = parts[1:]
		switch part {
		case "", ".":
			continue
		case "..": // only in the targets of links
			if len(w.dirs) > 1 {
				_ = unix.Close(w.at().fd)
				w.dirs = w.dirs[:len(w.dirs)-1]
			} else if w.m.confined != nil {
				return "", fmt.Errorf("%s: %w", name, errEscapes)
			}

			continue
		}

		at := path.Join(w.at().name, part)

		// Opened for reading, so that automatic mounts take place; a directory that may only be searched is opened without.
		fd, err := unix.Openat(w.at().fd, part, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.EACCES) {
			fd, err = unix.Openat(w.at().fd, part, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		}

		if err == nil {
			if err = w.push(fd, at); err != nil {
				return "", err
			}

			continue
		}

		if !errors.Is(err, unix.ENOTDIR) && !errors.Is(err, unix.ELOOP) {
			return "", &fs.PathError{Op: string(OpOpen), Path: at, Err: err}
		}

		target, isLink, err := w.link(part, at)
		switch {
		case err != nil:
			return "", err
		case isLink && path.IsAbs(target) && w.m.confined != nil:
			return "", fmt.Errorf("%s: %w", at, errEscapes)
		case isLink && path.IsAbs(target):
			for _, d := range w.dirs[1:] {
				_ = unix.Close(d.fd)
			}

			w.dirs = w.dirs[:1]
			fallthrough
		case isLink:
			parts = append(strings.Split(target, "/"), parts...)
		case final && len(parts) == 0:
			return part, nil
		default:
			return "", &fs.PathError{Op: string(OpOpen), Path: at, Err: unix.ENOTDIR}
		}
	}

	return "", nil
}

// link reads a link in the current directory, if part is one.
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

	if !trusted(st.Uid) {
		return "", true, fmt.Errorf(
			"%w: %s is a link of user %d, and only links of root are followed; name the place to which it leads",
			ErrUnsafePath, at, st.Uid)
	}

	if err := w.at().allows(at, st.Uid); err != nil {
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

// CheckProtected returns ErrUnsafePath if an unprivileged user can add entries to a directory, or replace one above it.
// Of a missing directory it checks the part that exists. Use it before another program follows the path.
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
		// O_PATH cannot be synced
		if dir.fd, err = unix.Openat(dir.fd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
			return &fs.PathError{Op: string(OpOpen), Path: name, Err: err}
		}

		defer unix.Close(dir.fd) //nolint:errcheck // the callers sync what they write
		return do(dir)
	})
}

// mayGive returns an error if changing the owner or the mode of a file or directory in d could give an unprivileged
// user something that was not described: somebody else's directory that the user moved there, or another name (hard
// link) of somebody else's file.
func (d directory) mayGive(name string, st *unix.Stat_t) error {
	if shared := !trusted(d.uid) || d.mode&0o022 != 0; shared && st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink > 1 {
		return fmt.Errorf("%w: %s has %d names (hard links), and others may write to its directory; replace it by a copy",
			ErrUnsafePath, name, st.Nlink)
	}

	return d.allows(name, st.Uid)
}
