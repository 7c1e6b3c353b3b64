package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// Stat describes an open file.
func Stat(f *os.File) (Info, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return Info{}, &fs.PathError{Op: string(OpStat), Path: f.Name(), Err: err}
	}

	return infoOf(&st), nil
}

// RealPath resolves the links above name, as far as the directories exist and the links are safe.
func (m *Machine) RealPath(name string) string {
	parent := path.Dir(name)
	if parent == name {
		return name
	}

	if m.atDir(parent, func(dir directory) error {
		parent = dir.name
		return nil
	}) != nil {
		parent = m.RealPath(parent)
	}

	return path.Join(parent, path.Base(name))
}

// ReadDir returns the names in a directory, unsorted. It does not follow a final link.
func (m *Machine) ReadDir(name string) (names []string, err error) {
	err = m.inParentDir(OpOpen, name, func(dir directory, base string) error {
		fd, err := unix.Openat(dir.fd, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		f := os.NewFile(uintptr(fd), name)
		defer f.Close()
		names, err = f.Readdirnames(0)
		return unwrapPathError(err)
	})

	return names, err
}

// Readlink returns the target and the attributes of a symbolic link.
func (m *Machine) Readlink(name string) (target string, i Info, err error) {
	err = m.withPathFD(OpOpen, name, func(_ directory, fd int, st *unix.Stat_t) error {
		buf := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(fd, "", buf)
		target = string(buf[:max(n, 0)])
		i = infoOf(st)
		return err
	})

	return target, i, err
}

// Symlink atomically replaces name by a symbolic link with the owner and group of a.
func (m *Machine) Symlink(target, name string, a Attr) error {
	return m.inParentDir(OpCreate, name, func(dir directory, base string) error {
		temp := dir.tempName(base)
		if err := unix.Symlinkat(target, dir.fd, temp); err != nil {
			return err
		}

		if err := m.initLink(dir, temp, base, a); err != nil {
			return errors.Join(err, unix.Unlinkat(dir.fd, temp, 0))
		}

		if err := unix.Renameat(dir.fd, temp, dir.fd, base); err != nil {
			return errors.Join(err, unix.Unlinkat(dir.fd, temp, 0))
		}

		return unix.Fsync(dir.fd)
	})
}

// initLink sets the label and owner of the new link temp, which will be renamed to base. It fails if the owner of the
// directory has replaced the link with something else.
func (m *Machine) initLink(dir directory, temp, base string, a Attr) error {
	fd, err := unix.Openat(dir.fd, temp, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}

	defer unix.Close(fd) //nolint:errcheck // nothing was written

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}

	if st.Mode&unix.S_IFMT != unix.S_IFLNK || !isTrusted(st.Uid) {
		return fmt.Errorf("%w: a link in %s was replaced while it was created", ErrUnsafePath, dir.name)
	}

	if err := m.selinux.setLabel(fd, path.Join(dir.name, base)); err != nil {
		return err
	}

	return unix.Fchownat(fd, "", a.UID, a.GID, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW)
}

// Link atomically replaces name with a hard link to the regular file target. They must not be the same file already. It
// links the descriptor that it has checked, so nobody can swap the target in between. It returns ErrUnsafePath if
// target is somebody else's file in an unprivileged user's directory.
func (m *Machine) Link(target, name string) error {
	return m.atDir(path.Dir(target), func(from directory) error {
		f, err := m.Open(target)
		if err != nil {
			return err
		}

		defer f.Close()

		i, err := Stat(f)
		if err != nil {
			return err
		}

		if err := from.checkOwner(target, i.UID); err != nil {
			return err
		}

		return m.inParentDir(OpCreate, name, func(dir directory, base string) error {
			// link(2) cannot replace a file, so link under a temporary name and rename that.
			temp := dir.tempName(base)
			if err := unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", f.Fd()), dir.fd,
				temp, unix.AT_SYMLINK_FOLLOW); err != nil {
				return err
			}

			if err := unix.Renameat(dir.fd, temp, dir.fd, base); err != nil {
				return errors.Join(err, unix.Unlinkat(dir.fd, temp, 0))
			}

			return unix.Fsync(dir.fd)
		})
	})
}

// RenameBase renames name to the name to in the same directory. It replaces an existing file, link or empty directory.
func (m *Machine) RenameBase(name, to string) error {
	return m.inParentDir(OpRename, name, func(dir directory, base string) error {
		if err := unix.Renameat(dir.fd, base, dir.fd, to); err != nil {
			return err
		}

		return unix.Fsync(dir.fd)
	})
}

// Rename is like RenameBase, for another directory of the same file system.
func (m *Machine) Rename(name, to string) error {
	return m.inDir(path.Dir(to), func(target directory) error {
		return m.inParentDir(OpRename, name, func(dir directory, base string) error {
			if err := unix.Renameat(dir.fd, base, target.fd, path.Base(to)); err != nil {
				return err
			}

			return errors.Join(unix.Fsync(target.fd), unix.Fsync(dir.fd))
		})
	})
}

// OpenRoot opens a directory for work on a whole tree. No link in the tree leads out of it.
func (m *Machine) OpenRoot(name string) (root *os.Root, err error) {
	err = m.atDir(name, func(dir directory) error {
		root, err = os.OpenRoot(fmt.Sprint("/proc/self/fd/", dir.fd))
		return err
	})

	return root, err
}
