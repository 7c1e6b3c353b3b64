//go:build unix

package storage

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// DiskSpace returns the free bytes that this user can write, and the size of the disk under a directory.
func DiskSpace(dir string) (free, total int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("asking for the free space of %s: %w", dir, err)
	}

	//nolint:unconvert // the types of these fields differ between platforms
	return int64(st.Bavail) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), nil
}

// IsFull reports whether err was caused by a full disk or an exhausted quota. It matches the message, because some
// errors don't wrap their cause.
func IsFull(err error) bool {
	return strings.Contains(err.Error(), unix.ENOSPC.Error()) || strings.Contains(err.Error(), unix.EDQUOT.Error())
}
