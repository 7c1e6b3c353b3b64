package sys

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// maxProgramCopy is the size in bytes of the largest program that runs from a copy.
const maxProgramCopy = 256 << 20

// writableByUsers reports whether an unprivileged user may change a file, or replace root's entries of a directory. The
// group's bits are also the mask of an access control list.
func (w *walk) writableByUsers(st *unix.Stat_t) bool {
	sticky := st.Mode&unix.S_IFMT == unix.S_IFDIR && st.Mode&unix.S_ISVTX != 0
	return (!isTrusted(st.Uid) && st.Uid != w.user) || (st.Mode&0o022 != 0 && !sticky)
}

// copyIfExposed keeps root from running a program that an unprivileged user has tampered with. It returns nil if only
// trusted users can change the file and its path.
//
// Otherwise it copies the program into memory, and returns the copy if its SHA-256 is digest. The copy's name is a path
// that can be executed. Verifying the file in place would not be enough, because the user could replace it after the
// check.
func (m *Machine) copyIfExposed(name, digest string) (*os.File, error) {
	w, err := m.newWalk()
	if err != nil {
		return nil, err
	}
	defer w.close()

	base, err := w.follow(name, true)
	if err != nil {
		return nil, err
	}

	// w.exposed means that an unprivileged user can replace a directory on the way.
	var st unix.Stat_t
	if err := unix.Fstatat(w.at().fd, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil ||
		(!w.exposed && !w.writableByUsers(&st)) {
		return nil, err
	}

	f, _, err := m.OpenContent(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	// Running a copy must not bypass a noexec mount.
	var mount unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &mount) == nil && mount.Flags&unix.ST_NOEXEC != 0 {
		return nil, errors.New("its file system is mounted with noexec; move the file to another file system")
	}

	fd, err := unix.MemfdCreate("program", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}

	private := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd))
	if err := copyVerified(private, f, digest); err != nil {
		private.Close()
		return nil, err
	}

	return private, nil
}

// copyVerified copies a program, and fails unless the copy has the given digest.
func copyVerified(to io.Writer, from io.Reader, digest string) error {
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(to, sum), io.LimitReader(from, maxProgramCopy)); err != nil {
		return err
	}

	if hex.EncodeToString(sum.Sum(nil)) != digest {
		return fmt.Errorf("%w: it does not have the expected content, and users other than root can change it; "+
			"apply the file again, or keep it where only root can write", ErrUnsafePath)
	}

	return nil
}

// StatProtected describes the file or directory to which name leads. It returns ErrUnsafePath if an unprivileged user
// can change or replace it.
func (m *Machine) StatProtected(name string) (Info, error) { return m.StatProtectedFor(name, 0) }

// StatProtectedFor is like StatProtected, but also trusts one user.
func (m *Machine) StatProtectedFor(name string, uid int) (Info, error) {
	w, err := m.newWalk()
	if err != nil {
		return Info{}, err
	}
	defer w.close()

	w.user = uint32(uid)
	base, err := w.follow(name, true)
	if err != nil {
		return Info{}, err
	}

	var st unix.Stat_t
	if err := unix.Fstatat(w.at().fd, base, &st, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH); err != nil {
		return Info{}, &os.PathError{Op: string(OpStat), Path: name, Err: err}
	}

	if w.exposed || w.writableByUsers(&st) || st.Mode&0o022 != 0 {
		return Info{}, fmt.Errorf("%w: others than root can change %s or a directory above it; use chown root and chmod go-w",
			ErrUnsafePath, name)
	}

	return infoOf(&st), nil
}
