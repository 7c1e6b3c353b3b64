package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// RootWriter is the writer of a file that no unprivileged user can change or replace.
const RootWriter = "root"

// OpenToCopy opens a regular file for reading, without following a final link. f is nil, without an error, if no safe
// path leads to a regular file of that name. writer says who controls the content: RootWriter, "user-UID" or
// "group-GID".
func (m *Machine) OpenToCopy(name string) (f *os.File, writer string, err error) {
	err = m.withPathFD(OpOpen, name, func(dir directory, fd int, st *unix.Stat_t) error {
		if st.Mode&unix.S_IFMT != unix.S_IFREG {
			return nil
		}

		// Reopening through /proc yields the file that was checked, even if name has been replaced in the meantime.
		readFD, err := unix.Open(fmt.Sprint("/proc/self/fd/", fd), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		f = os.NewFile(uintptr(readFD), name)
		writer = dir.writerOf(fd, st)
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, ErrUnsafePath) {
		return nil, "", nil
	}

	return f, writer, err
}

// writerOf names who controls the content of a file in d. The directory takes precedence, because whoever can write to
// it can bring in the files of other users.
func (d directory) writerOf(fd int, st *unix.Stat_t) string {
	file := directory{fd: fd, gid: st.Gid, mode: st.Mode}
	switch {
	case !isTrusted(d.uid):
		return fmt.Sprint("user-", d.uid)
	case d.isPlantable():
		return fmt.Sprint("group-", d.gid)
	case !isTrusted(st.Uid):
		return fmt.Sprint("user-", st.Uid)
	case file.hasOtherWriters():
		return fmt.Sprint("group-", st.Gid)
	}

	return RootWriter
}
