package sys

import (
	"errors"
	"fmt"
	"io/fs"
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
// The rules for links and for the directories that users can write to are in trust.go.
type walk struct {
	m       *Machine
	dirs    []directory // open ones, from the root to the current one
	links   int
	exposed bool   // an unprivileged user can replace a part of the path
	user    uint32 // what this user owns does not count as exposed
	// visit, unless it is nil, is called before an element is looked up in the directory with the path dir.
	visit func(dir, element string)
}

// directory is an open directory.
type directory struct {
	fd     int
	uid    uint32
	gid    uint32
	mode   uint32
	name   string  // its path without links
	shared sharing // the shared directory at or above it
}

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
	var above sharing
	err := unix.Fstat(fd, &st)
	if err == nil && len(w.dirs) > 0 {
		above = w.at().shared
		if err = w.at().checkOwner(name, st.Uid); err != nil && isMountedByRoot(fd) {
			err = nil
		}
	}

	if err != nil {
		_ = unix.Close(fd)
		return err
	}

	w.exposed = w.exposed || w.writableByUsers(&st)
	dir := directory{fd: fd, uid: st.Uid, gid: st.Gid, mode: st.Mode, name: name}
	dir.shared = dir.sharingBelow(above)
	w.dirs = append(w.dirs, dir)
	return nil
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
		}

		if base, err = w.followLink(fullPath, target, final && len(parts) == 0); err != nil {
			return "", err
		}
	}

	return base, nil
}

// followLink is like follow, for the target of the link name in the current directory.
func (w *walk) followLink(name, target string, final bool) (base string, err error) {
	from := w.at()
	if path.IsAbs(target) {
		if w.m.confined != nil {
			return "", fmt.Errorf("%s: %w", name, errEscapes)
		}

		w.returnToRoot()
	}

	if base, err = w.follow(target, final); err != nil {
		return "", err
	}

	return base, from.checkDestination(name, w.at())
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

	if w.visit != nil {
		w.visit(w.at().name, part)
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

	if err := w.at().checkLink(at, st.Uid); err != nil {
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

// Resolve returns the path without links of the existing file or directory to which name leads. Unlike RealPath, it
// follows a final link too, and returns ErrUnsafePath for a link that must not be followed.
func (m *Machine) Resolve(name string) (string, error) {
	w, err := m.newWalk()
	if err != nil {
		return "", err
	}

	defer w.close()

	base, err := w.follow(name, true)
	if err != nil {
		return "", err
	}

	return path.Join(w.at().name, base), nil
}

// IsExposed reports whether an unprivileged user can replace name, or add entries to it.
func (m *Machine) IsExposed(name string) bool {
	return errors.Is(m.CheckProtected(path.Dir(name)), ErrUnsafePath) || errors.Is(m.CheckProtected(name), ErrUnsafePath)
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
