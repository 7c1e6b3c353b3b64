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
	// Xattrs are the extended attributes that WriteFile sets. If nil, the replaced file's attributes are kept.
	Xattrs *Xattrs `json:"-"`
}

// inParentDir safely opens name's parent directory, and calls do with it and with the last element of name. do must not
// follow a link at that element. An error from do is wrapped in an fs.PathError for op, unless it is ErrUnsafePath.
func (m *Machine) inParentDir(op Op, name string, do func(dir directory, base string) error) error {
	if op == OpStat || op == OpOpen { // these sync nothing
		return m.withParentDir(m.atDir, op, name, do)
	}

	return m.withParentDir(m.inDir, op, name, do)
}

// dirOpener safely opens the directory name, and calls do with it.
type dirOpener func(name string, do func(dir directory) error) error

// withParentDir is like inParentDir, but opens the directory with open.
func (m *Machine) withParentDir(open dirOpener, op Op, name string, do func(dir directory, base string) error) error {
	if err := m.checkHook(op, name); err != nil {
		return err
	}

	return open(path.Dir(name), func(dir directory) error {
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

// infoOf converts the result of stat(2). Block and character devices both get the type fs.ModeDevice.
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
		if err != nil {
			f.Close()
			return err
		}

		if !info.Mode().IsRegular() {
			f.Close()
			return errors.New("is not a regular file")
		}

		return nil
	})
	if err != nil {
		return nil, err
	}

	return f, nil
}

// MaxDigest is the size in bytes of the largest file that Digest reads.
const MaxDigest = 1 << 30

// ErrTooLarge is returned by Digest for a file that is larger than MaxDigest. The limit exists because any user can
// create a sparse file of any size.
var ErrTooLarge = errors.New("the file is too large to compare its content")

// Digest returns the SHA-256 of a regular file's content in hexadecimal.
func (m *Machine) Digest(ctx context.Context, name string) (string, error) {
	_, digest, err := m.Inspect(ctx, name, MaxDigest)
	return digest, err
}

// Inspect returns the attributes and the hexadecimal SHA-256 of a regular file, resolving its path only once. The error
// wraps ErrNotRegular for other types of files, and ErrTooLarge if the file has more than limit bytes.
func (m *Machine) Inspect(ctx context.Context, name string, limit int64) (info Info, digest string, err error) {
	if err := m.checkHook(OpStat, name); err != nil {
		return info, "", err
	}

	var st unix.Stat_t
	requireRegular := func(err error) error {
		if err == nil && st.Mode&unix.S_IFMT != unix.S_IFREG {
			return ErrNotRegular
		}

		return err
	}

	err = m.withParentDir(m.readingOpener(ctx), OpOpen, name, func(dir directory, base string) error {
		// Check the type before opening, because opening a device may have an effect. Check it again afterward, in case the
		// file was replaced in between.
		if err := requireRegular(unix.Fstatat(dir.fd, base, &st, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
			return err
		}

		fd, err := unix.Openat(dir.fd, base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		defer unix.Close(fd) //nolint:errcheck // nothing was written
		if err := requireRegular(unix.Fstat(fd, &st)); err != nil {
			return err
		}

		digest, err = digestOf(ctx, fd, st.Size, limit)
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
		return m.newWriter(dir, name).writeOrDiscard(content, a)
	})
}

// tempName returns an unused name for the temporary file that will replace base. The name is derived from base, so that
// the leftover of an interrupted call is found and deleted. It is random if the leftover cannot be deleted, or if the
// directory is sticky and other users could occupy the name.
func (d directory) tempName(base string) string {
	sum := sha256.Sum256([]byte(base))
	name := ".muster-" + hex.EncodeToString(sum[:8])
	if err := unix.Unlinkat(d.fd, name, 0); (err != nil && !errors.Is(err, fs.ErrNotExist)) || d.mode&unix.S_ISVTX != 0 {
		return ".muster-" + rand.Text()
	}

	return name
}

// writer replaces one file atomically. dir is the descriptor of its directory, base and temp are names in that
// directory, and name is the full path for errors.
type writer struct {
	m                *Machine
	dir              int
	dirOwner         uint32
	base, temp, name string
	realPath         string             // name with its links resolved
	isReplaced       bool               // a user may have planted the existing file
	beforeRename     func(fd int) error // receives the complete temporary file
}

func (m *Machine) newWriter(dir directory, name string) *writer {
	base := path.Base(name)
	return &writer{
		m:            m,
		dir:          dir.fd,
		dirOwner:     dir.uid,
		base:         base,
		temp:         dir.tempName(base),
		name:         name,
		realPath:     path.Join(dir.name, base),
		beforeRename: func(int) error { return nil },
	}
}

func (w *writer) writeOrDiscard(content []byte, a Attr) error {
	err := w.write(content, a)
	if err != nil {
		_ = unix.Unlinkat(w.dir, w.temp, 0) // the first error is returned
	}

	return err
}

func (w *writer) step(op Op, do func() error) error {
	if err := w.m.checkHook(op, w.name); err != nil {
		return err
	}

	if err := do(); err != nil {
		return &fs.PathError{Op: string(op), Path: w.name, Err: err}
	}

	return nil
}

// write creates the temporary file, fills it, sets its attributes, syncs it, and renames it over the target. Each
// operation is a separate step, so that errors name it and tests can make it fail. After an error, the caller removes
// the temporary file.
func (w *writer) write(content []byte, a Attr) error {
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
		{OpChown, func() error { return dropInheritedAccess(f, w.dirOwner, a) }},
		{OpChown, func() error {
			if a.UID < 0 && a.GID < 0 {
				return nil
			}

			return unwrapPathError(f.Chown(a.UID, a.GID))
		}},
		{OpWrite, func() error { return w.setXattrs(f, a) }},
		{OpWrite, func() error { return w.m.selinux.setLabel(int(f.Fd()), w.realPath) }},
		// The mode is set after the owner, because chown clears setuid and setgid.
		{OpChmod, func() error { return unix.Fchmod(int(f.Fd()), a.Perm) }},
		{OpSync, func() error { return unwrapPathError(f.Sync()) }},
		{OpRename, func() error {
			if err := w.beforeRename(int(f.Fd())); err != nil {
				return err
			}

			return w.replaceTarget(content, a)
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

// setXattrs sets the extended attributes of the temporary file f: the ones in a, or else the replaced file's.
func (w *writer) setXattrs(f *os.File, a Attr) error {
	if a.Xattrs != nil {
		return a.Xattrs.replace(f)
	}

	if w.isReplaced {
		return nil
	}

	return w.keepAttributes(f)
}

// replaceTarget renames the temporary file over the target. If the target is a mount point, such as /etc/resolv.conf in
// a container, it is overwritten in place instead.
func (w *writer) replaceTarget(content []byte, a Attr) error {
	err := unix.Renameat(w.dir, w.temp, w.dir, w.base)
	if errors.Is(err, unix.EBUSY) {
		return w.overwrite(content, a)
	}

	return err
}

// overwrite writes content into the existing target file and removes the temporary file. This is not atomic, so it is
// only for a file that cannot be replaced. The owner and mode are set first, because the content may be secret.
func (w *writer) overwrite(content []byte, a Attr) error {
	fd, err := unix.Openat(w.dir, w.base, unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}

	f := os.NewFile(uintptr(fd), w.name)
	defer f.Close()

	err = overwriteOpen(f, fd, content, a)
	return unwrapPathError(errors.Join(err, unix.Unlinkat(w.dir, w.temp, 0)))
}

// overwriteOpen replaces the attributes and the content of f, whose descriptor is fd.
func overwriteOpen(f *os.File, fd int, content []byte, a Attr) error {
	if a.UID >= 0 || a.GID >= 0 {
		if err := f.Chown(a.UID, a.GID); err != nil {
			return err
		}
	}

	if err := unix.Fchmod(fd, a.Perm); err != nil {
		return err
	}

	if _, err := f.Write(content); err != nil {
		return err
	}

	// The old content may have been longer.
	if err := f.Truncate(int64(len(content))); err != nil {
		return err
	}

	return f.Sync()
}

// keepAttributes copies the ACL and the extended attributes of the replaced file to f. It copies nothing if the owners
// differ, because the old owner could have granted itself access. Capabilities are never copied, because they were
// granted to the old content.
func (w *writer) keepAttributes(f *os.File) error {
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

// withPathFD opens name with O_PATH, without following a final link, and calls do with its directory, descriptor and
// status.
func (m *Machine) withPathFD(op Op, name string, do func(dir directory, fd int, st *unix.Stat_t) error) error {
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

		return do(dir, fd, &st)
	})
}

// Chmod sets the twelve permission bits of a file or directory. It fails for a link. It fails with ErrUnsafePath if it
// would add permissions to a file that an unprivileged user may have planted there.
func (m *Machine) Chmod(name string, perm uint32) error {
	return m.withPathFD(OpChmod, name, func(dir directory, fd int, st *unix.Stat_t) error {
		if st.Mode&unix.S_IFMT == unix.S_IFLNK {
			return unix.ELOOP
		}

		if err := dir.checkAttributeChange(name, fd, st, Attr{Perm: perm, UID: -1, GID: -1}); err != nil {
			return err
		}

		if err := m.noteChange(dir, name, fd, func(a *access) { a.Perm = perm }); err != nil {
			return err
		}

		return chmod(fd, perm)
	})
}

// chmod changes a file by its descriptor. fchmod does not accept one with O_PATH, but chmod accepts its entry in /proc.
func chmod(fd int, perm uint32) error { return unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), perm) }

// Chown sets the owner and group of name without following a link; -1 leaves one unchanged. It fails with ErrUnsafePath
// if an unprivileged user may have put somebody else's file or directory there.
func (m *Machine) Chown(name string, uid, gid int) error {
	return m.withPathFD(OpChown, name, func(dir directory, fd int, st *unix.Stat_t) error {
		if err := dir.checkAttributeChange(name, fd, st, Attr{UID: uid, GID: gid}); err != nil {
			return err
		}

		err := m.noteChange(dir, name, fd, func(a *access) {
			if uid >= 0 {
				a.UID = uint32(uid)
			}

			if gid >= 0 {
				a.GID = uint32(gid)
			}
		})
		if err != nil {
			return err
		}

		return unix.Fchownat(fd, "", uid, gid, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW)
	})
}

// Mkdir creates one directory with exactly these attributes, regardless of the umask. If a specifies no owner and the
// parent belongs to an unprivileged user, the new directory belongs to that user too.
func (m *Machine) Mkdir(name string, a Attr) error {
	return m.inParentDir(OpMkdir, name, func(parent directory, base string) error {
		if err := unix.Mkdirat(parent.fd, base, 0o700); err != nil {
			return err
		}

		err := m.initDirectory(parent, base, name, a)
		if err != nil {
			// Remove it, or the next attempt would accept it with the wrong attributes.
			_ = unix.Unlinkat(parent.fd, base, unix.AT_REMOVEDIR)
		}

		return err
	})
}

// initDirectory sets the label, owner and mode of the directory base that was just created in parent. name is its full
// path. If parent belongs to an unprivileged user, that user is the default owner. A UID or GID of -1 is left
// unchanged.
func (m *Machine) initDirectory(parent directory, base, name string, a Attr) error {
	fd, err := unix.Openat(parent.fd, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}

	f := os.NewFile(uintptr(fd), name)
	defer f.Close()

	if parent.isPlantable() {
		// A user may have swapped in another directory to gain access to its files. Ours is empty.
		if _, err := f.Readdirnames(1); !errors.Is(err, io.EOF) {
			return fmt.Errorf("%w: %s was replaced while it was created", ErrUnsafePath, name)
		}
	}

	if a.UID < 0 && !isTrusted(parent.uid) {
		a.UID = int(parent.uid)
	}

	if err := dropInheritedAccess(f, parent.uid, a); err != nil {
		return err
	}

	if err := m.selinux.setLabel(fd, path.Join(parent.name, base)); err != nil {
		return err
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

// UnlessMissing returns err, or nil if err only says that a file does not exist.
func UnlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	return err
}
