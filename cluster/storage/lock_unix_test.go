//go:build unix

package storage

import (
	"testing"

	"golang.org/x/sys/unix"
)

// A process that is just being started has a copy of all open files for a moment.
func TestUnlockedDirectoryCanBeLockedDuringProcessStart(t *testing.T) {
	dir := t.TempDir()
	lock, err := Lock(dir)
	if err != nil {
		t.Fatal(err)
	}

	inherited, err := unix.Dup(int(lock.file.Fd()))
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = unix.Close(inherited) }()

	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}

	if lock, err = Lock(dir); err != nil {
		t.Fatal(err)
	}

	if err := lock.Close(); err != nil {
		t.Error(err)
	}
}
