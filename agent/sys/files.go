package sys

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// Info is the result of Lstat.
type Info struct {
	Type     fs.FileMode // the type bits only; 0 is a regular file
	Perm     uint32      // the twelve permission bits as chmod takes them
	UID, GID uint32
	Size     int64
	Modified time.Time
	Changed  time.Time // change time of the inode (ctime)
	Inode    [2]uint64 // the numbers of the device and the inode
	Linked   bool      // the inode has more than one name
}

// Attr is the attributes of a new file or directory. A UID or GID of -1 leaves the process's own.
type Attr struct {
	Perm     uint32
	UID, GID int
	// Xattrs are set by WriteFile. Nil keeps those of the file that it replaces.
	Xattrs *Xattrs `json:"-"`
}

// inParentDir calls do with name's parent directory and the last part of name. do must not follow a link at that last
// part.
func (m *Machine) inParentDir(op Op, name string, do func(dir directory, base string) error) error {
	if err := m.checkHook(op, name); err != nil {
		return err
	}

	in := m.inDir
	if op == OpStat || op == OpOpen { // these sync nothing
		in = m.atDir
	}

	return in(path.Dir(name), func(dir directory) error {
		err := do(dir, path.Base(name))
		if err == nil || errors.Is(err, ErrUnsafePath) {
			return err
		}

		return &fs.PathError{Op: string(op), Path: name, Err: err}
	})
}

// Lstat describes name without following a final link. The error wraps fs.ErrNotExist if name or a directory
// above it does not exist.
func (m *Machine) Lstat(name string) (Info, error) {
	var st unix.Stat_t
	err := m.inParentDir(OpStat, name, func(dir directory, base string) error {
		return unix.Fstatat(dir.fd, base, &st, unix.AT_SYMLINK_NOFOLLOW)
	})
	if err != nil {
		return Info{}, err
	}

	return infoOf(&st), nil
}

func infoOf(st *unix.Stat_t) Info {
	i := Info{
		Perm:     st.Mode & 0o7777,
		UID:      st.Uid,
		GID:      st.Gid,
		Size:     st.Size,
		Inode:    [2]uint64{st.Dev, st.Ino},
		Linked:   st.Nlink > 1,
		Modified: time.Unix(st.Mtim.Unix()),
		Changed:  time.Unix(st.Ctim.Unix()),
	}

	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
	case unix.S_IFDIR:
		i.Type = fs.ModeDir
	case unix.S_IFLNK:
		i.Type = fs.ModeSymlink
	case unix.S_IFIFO:
		i.Type = fs.ModeNamedPipe
	case unix.S_IFSOCK:
		i.Type = fs.ModeSocket
	default:
		i.Type = fs.ModeDevice
	}

	return i
}

// Open opens a regular file for reading. It neither follows a final link nor blocks on a pipe.
func (m *Machine) Open(name string) (f *os.File, err error) {
	err = m.inParentDir(OpOpen, name, func(dir directory, base string) error {
		fd, err := unix.Openat(dir.fd, base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		f = os.NewFile(uintptr(fd), name)
		info, err := f.Stat()
		if err == nil && !info.Mode().IsRegular() {
			err = errors.New("is not a regular file")
		}

		if err != nil {
			f.Close()
		}

		return err
	})
	if err != nil {
		return nil, err
	}

	return f, nil
}

// MaxDigest is the size in bytes of the largest file that Digest reads.
const MaxDigest = 1 << 30

// ErrTooLarge is returned by Digest for a file that is larger than MaxDigest. Any user can make one of any length, with
// holes.
var ErrTooLarge = errors.New("the file is too large to compare its content")

// Digest returns the SHA-256 of a regular file's content in hexadecimal.
func (m *Machine) Digest(ctx context.Context, name string) (string, error) {
	_, digest, err := m.Inspect(ctx, name, MaxDigest)
	return digest, err
}

// Inspect returns what Lstat and Digest do for a regular file, but follows the path once. It fails with ErrTooLarge
// beyond limit bytes.
func (m *Machine) Inspect(ctx context.Context, name string, limit int64) (info Info, digest string, err error) {
	if err := m.checkHook(OpStat, name); err != nil {
		return info, "", err
	}

	var st unix.Stat_t
	regular := func(err error) error {
		if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
			return ErrNotRegular
		}

		return err
	}

	err = m.inParentDir(OpOpen, name, func(dir directory, base string) error {
		// opening a device may have an effect
		if err := regular(unix.Fstatat(dir.fd, base, &st, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
			return err
		}

		fd, err := unix.Openat(dir.fd, base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd) //nolint:errcheck // nothing was written
		if err = regular(unix.Fstat(fd, &st)); err == nil {
			digest, err = digestOf(ctx, fd, st.Size, limit)
		}

		return err
	})

	return infoOf(&st), digest, err
}

// digestOf hashes an open file, which may grow beyond size meanwhile.
func digestOf(ctx context.Context, fd int, size, limit int64) (string, error) {
	h := sha256.New()
	var buf [16 << 10]byte
	for read := int64(0); max(read, size) <= limit; {
		n, err := unix.Read(fd, buf[:])
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return "", err
		case n == 0:
			return hex.EncodeToString(h.Sum(nil)), nil
		case ctx.Err() != nil:
			return "", ctx.Err()
		}

		h.Write(buf[:n])
		read += int64(n)
	}

	return "", ErrTooLarge
}

// WriteFile atomically replaces name by a regular file: it writes and syncs a temporary file in the same
// directory and renames it. A final link is replaced, not followed. The temporary file of an interrupted call
// is removed.
func (m *Machine) WriteFile(name string, content []byte, a Attr) error {
	return m.inDir(path.Dir(name), func(dir directory) error {
		w := writer{m: m, dir: dir.fd, dirOwner: dir.uid, base: path.Base(name), name: name}
		w.temp = dir.tempName(w.base)
		if err := w.write(content, a); err != nil {
			_ = unix.Unlinkat(w.dir, w.temp, 0) // the first error is returned
			return err
		}

		return nil
	})
}

// tempName returns a free name for what will replace base. It is always the same, so that what an interrupted call left
// is deleted, unless other users could occupy it.
func (d directory) tempName(base string) string {
	sum := sha256.Sum256([]byte(base))
	name := ".muster-" + hex.EncodeToString(sum[:8])
	if err := unix.Unlinkat(d.fd, name, 0); (err != nil && !errors.Is(err, fs.ErrNotExist)) || d.mode&unix.S_ISVTX != 0 {
		return ".muster-" + rand.Text()
	}

	return name
}

type writer struct {
	m                *Machine
	dir              int
	dirOwner         uint32
	base, temp, name string
}

func (w writer) step(op Op, do func() error) error {
	if err := w.m.checkHook(op, w.name); err != nil {
		return err
	}

	if err := do(); err != nil {
		return &fs.PathError{Op: string(op), Path: w.name, Err: err}
	}

	return nil
}

func (w writer) write(content []byte, a Attr) error {
	var f *os.File
	err := w.step(OpCreate, func() error {
		// The content may be secret, so the mode is 0600 until the owner is set.
		fd, err := unix.Openat(w.dir, w.temp, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
		if err == nil {
			f = os.NewFile(uintptr(fd), w.name)
		}

		return err
	})
	if err != nil {
		return err
	}

	defer f.Close()

	steps := []struct {
		op Op
		do func() error
	}{
		{OpWrite, func() error {
			_, err := f.Write(content)
			return unwrapPathError(err)
		}},
		{OpChown, func() error {
			if a.UID < 0 && a.GID < 0 {
				return nil
			}

			return unwrapPathError(f.Chown(a.UID, a.GID))
		}},
		{OpWrite, func() error {
			if a.Xattrs != nil {
				return a.Xattrs.replace(f)
			}

			// With a default ACL, the owner of the directory could read or write a file that is described as somebody else's.
			if !trusted(w.dirOwner) && a.UID != int(w.dirOwner) {
				if err := removeACL(f); err != nil {
					return err
				}
			}

			return w.keepAttributes(f)
		}},
		// After chown, which clears setuid and setgid.
		{OpChmod, func() error { return unix.Fchmod(int(f.Fd()), a.Perm) }},
		{OpSync, func() error { return unwrapPathError(f.Sync()) }},
		{OpRename, func() error {
			err := unix.Renameat(w.dir, w.temp, w.dir, w.base)
			if errors.Is(err, unix.EBUSY) { // something is mounted on the file, such as /etc/resolv.conf of a container
				err = w.overwrite(content, a)
			}

			return err
		}},
		{OpSyncDir, func() error { return unix.Fsync(w.dir) }},
	}

	for _, s := range steps {
		if err := w.step(s.op, s.do); err != nil {
			return err
		}
	}

	return nil
}

// overwrite writes to the existing file, which cannot be replaced.
func (w writer) overwrite(content []byte, a Attr) error {
	fd, err := unix.Openat(w.dir, w.base, unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}

	f := os.NewFile(uintptr(fd), w.name)
	defer f.Close()

	if a.UID >= 0 || a.GID >= 0 {
		err = f.Chown(a.UID, a.GID)
	}

	if err == nil {
		err = unix.Fchmod(fd, a.Perm)
	}

	if err == nil {
		_, err = f.Write(content)
	}

	if err == nil {
		err = f.Truncate(int64(len(content)))
	}

	if err == nil {
		err = f.Sync()
	}

	return unwrapPathError(errors.Join(err, unix.Unlinkat(w.dir, w.temp, 0)))
}

// keepAttributes copies the access control list and the extended attributes of the file that f replaces, if both have
// the same owner: another one could have granted access to itself. Capabilities are not copied, since they were given
// to the old content.
func (w writer) keepAttributes(f *os.File) error {
	fd, err := unix.Openat(w.dir, w.base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written

	var old, st unix.Stat_t
	if err := errors.Join(unix.Fstat(fd, &old), unix.Fstat(int(f.Fd()), &st)); err != nil ||
		old.Mode&unix.S_IFMT != unix.S_IFREG || old.Uid != st.Uid {
		return err
	}

	x, err := readXattrs(fd)
	if err != nil {
		return err
	}

	return x.ForOtherContent().set(f)
}

// unwrapPathError removes the file name from an error, since step adds it.
func unwrapPathError(err error) error {
	var p *fs.PathError
	if errors.As(err, &p) {
		return p.Err
	}

	return err
}

// change calls do with a descriptor (O_PATH) of a file or directory whose owner or mode may be changed.
func (m *Machine) change(op Op, name string, do func(fd int, st *unix.Stat_t, safe error) error) error {
	return m.inParentDir(op, name, func(dir directory, base string) error {
		fd, err := unix.Openat(dir.fd, base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd) //nolint:errcheck // nothing was written

		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil {
			return err
		}

		safe := dir.mayGive(name, &st)
		if safe != nil && isMountedByRoot(fd) {
			safe = nil
		}

		return do(fd, &st, safe)
	})
}

// Chmod sets the twelve permission bits of a file or directory. It fails for a link, and with ErrUnsafePath if it would
// add permissions to what an unprivileged user may have put there.
func (m *Machine) Chmod(name string, perm uint32) error {
	return m.change(OpChmod, name, func(fd int, st *unix.Stat_t, safe error) error {
		switch {
		case st.Mode&unix.S_IFMT == unix.S_IFLNK:
			return unix.ELOOP
		case safe != nil && perm&^st.Mode != 0:
			return safe
		}

		return chmod(fd, perm)
	})
}

// chmod changes a file by its descriptor. fchmod does not accept one with O_PATH, but chmod accepts its entry in /proc.
func chmod(fd int, perm uint32) error { return unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), perm) }

// Chown sets the owner and group of name without following a link; -1 leaves one unchanged. It fails with ErrUnsafePath
// if an unprivileged user may have put somebody else's file or directory there.
func (m *Machine) Chown(name string, uid, gid int) error {
	return m.change(OpChown, name, func(fd int, _ *unix.Stat_t, safe error) error {
		if safe != nil {
			return safe
		}

		return unix.Fchownat(fd, "", uid, gid, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW)
	})
}

// Mkdir creates one directory with exactly these attributes, regardless of the umask. In the directory of an
// unprivileged user, a new one without a stated owner belongs to that user, too.
func (m *Machine) Mkdir(name string, a Attr) error {
	return m.inParentDir(OpMkdir, name, func(dir directory, base string) (err error) {
		if err := unix.Mkdirat(dir.fd, base, 0o700); err != nil {
			return err
		}

		defer func() {
			if err != nil { // the next call would accept it with the wrong attributes
				_ = unix.Unlinkat(dir.fd, base, unix.AT_REMOVEDIR)
			}
		}()

		fd, err := unix.Openat(dir.fd, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		f := os.NewFile(uintptr(fd), name)
		defer f.Close()

		if !trusted(dir.uid) { // its owner may have replaced the new directory by another one
			if _, err := f.Readdirnames(1); !errors.Is(err, io.EOF) {
				return fmt.Errorf("%w: %s was replaced while it was created", ErrUnsafePath, name)
			}
		}

		if a.UID < 0 && !trusted(dir.uid) {
			a.UID = int(dir.uid)
		}

		if a.UID >= 0 || a.GID >= 0 {
			if err := m.checkHook(OpChown, name); err != nil {
				return err
			}

			if err := unix.Fchown(fd, a.UID, a.GID); err != nil {
				return err
			}
		}

		if err := m.checkHook(OpChmod, name); err != nil {
			return err
		}

		return unix.Fchmod(fd, a.Perm)
	})
}

// MkdirAll creates name and its missing parents with mode 0755. Links to directories count as directories.
func (m *Machine) MkdirAll(name string) error {
	exists := func() error { return m.inDir(name, func(directory) error { return nil }) }
	err := exists()
	if err == nil || name == "/" || !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := m.MkdirAll(path.Dir(name)); err != nil {
		return err
	}

	err = m.Mkdir(name, Attr{Perm: 0o755, UID: -1, GID: -1})
	if errors.Is(err, fs.ErrExist) { // created concurrently, or a dangling link
		err = exists()
	}

	return err
}

// Remove deletes a file, a link or an empty directory.
func (m *Machine) Remove(name string) error {
	return m.inParentDir(OpRemove, name, func(dir directory, base string) error {
		err := unix.Unlinkat(dir.fd, base, 0)
		if errors.Is(err, unix.EISDIR) {
			err = unix.Unlinkat(dir.fd, base, unix.AT_REMOVEDIR)
		}

		if err != nil {
			return err
		}

		return unix.Fsync(dir.fd)
	})
}
