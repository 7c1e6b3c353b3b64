package storage

import (
	"fmt"
	"strings"

	"golang.org/x/sys/windows"
)

// DiskSpace returns the bytes of the disk under a directory: those that this user can still write, and all.
func DiskSpace(dir string) (free, total int64, err error) {
	path, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, 0, fmt.Errorf("asking for the free space of %s: %w", dir, err)
	}

	var mine, all, any uint64
	if err := windows.GetDiskFreeSpaceEx(path, &mine, &all, &any); err != nil {
		return 0, 0, fmt.Errorf("asking for the free space of %s: %w", dir, err)
	}

	return int64(mine), int64(all), nil
}

// IsFull reports whether err was caused by a full disk. It matches the message, because some errors don't wrap their
// cause.
func IsFull(err error) bool { return strings.Contains(err.Error(), windows.ERROR_DISK_FULL.Error()) }
