package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// ErrNotRegular is returned by OpenContent for anything but a regular file.
var ErrNotRegular = errors.New("is not a regular file")

// OpenContent opens a regular file for reading, following the links that are safe to follow (see walk). real is the
// file's path on the host with all links resolved.
//
// For anything but a regular file, the error wraps ErrNotRegular. The type is checked on an O_PATH descriptor first,
// because merely opening a device can have an effect.
func (m *Machine) OpenContent(name string) (f *os.File, real string, err error) {
	if err := m.checkHook(OpOpen, name); err != nil {
		return nil, "", err
	}

	w, err := m.newWalk()
	if err != nil {
		return nil, "", err
	}
	defer w.close()

	base, err := w.follow(name, true)
	if err != nil {
		return nil, "", withPath(name, err)
	}

	if base == "" { // the path ends at a directory
		return nil, "", fmt.Errorf("%s %w", name, ErrNotRegular)
	}

	fd, err := unix.Openat(w.at().fd, base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, "", &fs.PathError{Op: string(OpOpen), Path: name, Err: err}
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, "", &fs.PathError{Op: string(OpStat), Path: name, Err: err}
	}

	if infoOf(&st).Type != 0 { // a regular file has no type bits
		return nil, "", fmt.Errorf("%s %w", name, ErrNotRegular)
	}

	procPath := "/proc/self/fd/" + strconv.Itoa(fd)

	// Resolve the directory instead of the file, whose link in /proc ends in " (deleted)" once the file is replaced.
	dir, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(w.at().fd))
	if err != nil {
		return nil, "", fmt.Errorf("find the place of %s: %w", name, err)
	}

	// Reopening through /proc yields the file that was checked, even if name has been replaced in the meantime.
	readFD, err := unix.Open(procPath, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, "", &fs.PathError{Op: string(OpOpen), Path: name, Err: err}
	}

	return os.NewFile(uintptr(readFD), name), filepath.Join(dir, base), nil
}

// withPath replaces the path in an error by the one that the caller gave.
func withPath(name string, err error) error {
	var p *fs.PathError
	if errors.As(err, &p) {
		return &fs.PathError{Op: string(OpOpen), Path: name, Err: p.Err}
	}

	return err
}
