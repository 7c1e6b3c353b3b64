package sys

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"
)

// IsOpenForWriting reports whether a program has a regular file open for writing. It returns false if the file is
// missing or the kernel cannot tell, as on a network file system.
func (m *Machine) IsOpenForWriting(name string) (bool, error) {
	f, err := m.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}

	defer f.Close()

	// The kernel refuses a read lease while there is a writer. The signal of a broken lease is ignored by the runtime.
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); !errors.Is(err, unix.EAGAIN) {
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing ends it, too, unless a child has the descriptor
		return false, nil
	}

	var st unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &st); err != nil {
		return false, &fs.PathError{Op: "statfs", Path: name, Err: err}
	}

	kind := uint32(st.Type)

	// Network file systems refuse most leases even without a writer.
	return kind != unix.NFS_SUPER_MAGIC && kind != unix.CIFS_SUPER_MAGIC && kind != unix.SMB2_SUPER_MAGIC, nil
}
