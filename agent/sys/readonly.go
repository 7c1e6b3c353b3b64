package sys

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// readOnlyTempDir is the only writable directory under WithReadOnlyMounts. Covering /tmp would hide the sockets in it.
const readOnlyTempDir = "/dev/shm"

// WithReadOnlyMounts calls f so that all file systems are read-only for the programs that it starts, except for the
// empty directory tempDir. This guards against mistakes, not against a hostile program, which could mount them again.
//
// It requires root and Linux 5.12. Otherwise the programs can write as usual.
func WithReadOnlyMounts(f func(tempDir string) error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()

		// /proc/self shows the mounts of the main thread, which also never ends. Keep it busy, so that another one is used.
		if unix.Gettid() == os.Getpid() {
			defer runtime.UnlockOSThread()
			done <- WithReadOnlyMounts(f)
			return
		}

		// The thread stays locked, so it ends with the goroutine and takes its mount namespace along.
		done <- f(makeMountsReadOnly())
	}()

	return <-done
}

// makeMountsReadOnly moves the calling thread to a read-only copy of its mount namespace, as far as it may. It returns
// the directory for temporary files.
func makeMountsReadOnly() (tempDir string) {
	if unix.Unshare(unix.CLONE_NEWNS) != nil {
		return os.TempDir()
	}

	attributes := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY, Propagation: unix.MS_PRIVATE}
	if unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, attributes) != nil {
		return os.TempDir()
	}

	// If this fails, a program that needs a temporary file reports that it cannot create one.
	_ = unix.Mount("tmpfs", readOnlyTempDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "size=64m")
	return readOnlyTempDir
}
