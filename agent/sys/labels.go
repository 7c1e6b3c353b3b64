package sys

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const labelName = "security.selinux"

// WrongLabel describes a file whose SELinux type differs from the type that the policy specifies for its path.
type WrongLabel struct {
	Path          string
	Found, Wanted string // types
}

// String describes the difference in a sentence.
func (w WrongLabel) String() string {
	return fmt.Sprintf("%.300s has the SELinux type %s instead of %s", w.Path, w.Found, w.Wanted)
}

// labeledFile is a file with its current label.
type labeledFile struct {
	labelKey
	device uint64
	label  string
}

// readLabel describes the file fd, which may have been opened with O_PATH. realPath is where the file is or will be.
func readLabel(fd int, realPath string) (labeledFile, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return labeledFile{}, err
	}

	var buf [4096]byte
	n, err := unix.Getxattr("/proc/self/fd/"+strconv.Itoa(fd), labelName, buf[:])
	if err != nil && !isUnsupported(err) {
		return labeledFile{}, fmt.Errorf("read the SELinux label: %w", err)
	}

	label := strings.TrimRight(string(buf[:max(n, 0)]), "\x00")
	return labeledFile{labelKey{realPath, infoOf(&st).Type}, st.Dev, label}, nil
}

// setLabel sets the policy's label for realPath on the file fd, unless its current label is acceptable. It does nothing
// if s is nil. Every method of Machine that creates a file calls it before the file becomes visible.
func (s *SELinux) setLabel(fd int, realPath string) error {
	if s == nil {
		return nil
	}

	file, err := readLabel(fd, realPath)
	if err != nil {
		return err
	}

	labels, err := s.lookup(file.labelKey)
	if errors.Is(err, errNoMatchpathcon) {
		return nil // installing it requires writing files, and FindWrongLabels reports that it is missing
	}

	wanted := labels[file.labelKey]
	if err != nil || s.accepts(file.label, wanted) {
		return err
	}

	err = unix.Setxattr("/proc/self/fd/"+strconv.Itoa(fd), labelName, []byte(wanted+"\x00"), 0)
	if err != nil && !isUnsupported(err) {
		return fmt.Errorf("set the SELinux label %s: %w", wanted, err)
	}

	return nil
}

// LabelNew sets the policy's label on f, a temporary file that will be renamed to name. It is for files that are not
// written with WriteFile. It does nothing if s is nil.
func (s *SELinux) LabelNew(f *os.File, name string) error {
	if s == nil {
		return nil
	}

	return s.setLabel(int(f.Fd()), s.m.RealPath(name))
}

// withFile opens name with O_PATH, without following a final link, and calls do with its directory and descriptor.
func (s *SELinux) withFile(name string, do func(dir directory, fd int, realPath string) error) error {
	return s.m.inParentDir(OpStat, name, func(dir directory, base string) error {
		fd, err := unix.Openat(dir.fd, base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}

		defer unix.Close(fd) //nolint:errcheck // nothing was written

		return do(dir, fd, path.Join(dir.name, base))
	})
}

// FindWrongLabels returns the files, directories and links among names that restorecon would relabel. It skips the
// names that don't exist or cannot be reached safely.
func (s *SELinux) FindWrongLabels(names []string) ([]WrongLabel, error) {
	var files []labeledFile
	var keys []labelKey
	for _, name := range names {
		var file labeledFile
		err := s.withFile(name, func(_ directory, fd int, realPath string) (err error) {
			file, err = readLabel(fd, realPath)
			return err
		})

		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR), errors.Is(err, ErrUnsafePath):
		case err != nil:
			return nil, err
		case file.fileType&^(fs.ModeDir|fs.ModeSymlink) == 0:
			files = append(files, file)
			keys = append(keys, file.labelKey)
		}
	}

	labels, err := s.lookup(keys...)
	if err != nil {
		return nil, err
	}

	var wrong []WrongLabel
	hasLabels := map[uint64]bool{} // by device
	for _, file := range files {
		wanted := labels[file.labelKey]
		if s.accepts(file.label, wanted) {
			continue
		}

		if _, ok := hasLabels[file.device]; !ok {
			hasLabels[file.device] = supportsLabels(file.device)
		}

		if hasLabels[file.device] {
			wrong = append(wrong, WrongLabel{file.path, LabelType(file.label), LabelType(wanted)})
		}
	}

	return wrong, nil
}

// supportsLabels reports whether each file of a file system can have its own label. On FAT, most NFS shares and mounts
// with the option context, all files have the same label.
func supportsLabels(device uint64) bool {
	number := fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device))
	for line := range readMounts() {
		if fields := strings.Fields(line); fields[2] == number {
			return slices.Contains(strings.Split(fields[len(fields)-1], ","), "seclabel")
		}
	}

	return true // Btrfs subvolumes have device numbers that are not in the table
}

// Relabel sets the policy's label on an existing file, directory or link. It fails with ErrUnsafePath for a hard link
// that an unprivileged user may have made to somebody else's file.
func (s *SELinux) Relabel(name string) error {
	return s.withFile(name, func(dir directory, fd int, realPath string) error {
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil {
			return err
		}

		if err := dir.checkHardLinks(name, &st); err != nil {
			return err
		}

		return s.setLabel(fd, realPath)
	})
}
