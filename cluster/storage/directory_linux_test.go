//go:build lab

package storage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// If an overlay's layers are on different file systems, a directory's inode number lasts only while the kernel caches
// the directory.
func TestDirectoryIsNotLostWhenOverlayDropsItsCache(t *testing.T) {
	lower, rest, root := t.TempDir(), t.TempDir(), t.TempDir()
	mount := func(kind, dir, options string) {
		if err := unix.Mount(kind, dir, kind, 0, options); err != nil {
			t.Fatalf("mount %s, which requires root: %v", kind, err)
		}

		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	}

	mount("tmpfs", rest, "")
	if err := errors.Join(os.Mkdir(rest+"/upper", 0o700), os.Mkdir(rest+"/work", 0o700)); err != nil {
		t.Fatal(err)
	}

	mount("overlay", root, "xino=off,lowerdir="+lower+",upperdir="+rest+"/upper,workdir="+rest+"/work")
	lock, err := Lock(root)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()

	s, _ := open(t, filepath.Join(root, "raft"), Bolt)
	files, err := s.OpenFiles(lock)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()

	// A remount drops the unused entries of only this file system.
	if err := unix.Mount("", root, "", unix.MS_REMOUNT, ""); err != nil {
		t.Fatal(err)
	}

	if err := files.Check(); err != nil {
		t.Error(err)
	}
}
