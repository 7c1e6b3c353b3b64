package sys

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const mountTable = "/proc/self/mountinfo"

// watchMounts sends the path of each mount point that appears, disappears or changes, until stop is called. inotify
// does not report mounts, so it polls /proc/self/mountinfo and compares the table with the previous one, as
// proc_pid_mountinfo(5) describes. Without /proc, it returns a nil channel.
func watchMounts() (paths <-chan string, stop func()) {
	// Use a raw descriptor, because the poller of package os would consume the events.
	table, err := unix.Open(mountTable, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, func() {}
	}

	// Closing this pipe interrupts the poll.
	stopped, stopper, err := os.Pipe()
	if err != nil {
		_ = unix.Close(table)
		return nil, func() {}
	}

	out := make(chan string)
	done := make(chan struct{})
	before := readMounts()
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			fds := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(stopped.Fd()), Events: unix.POLLIN}}
			if _, err := unix.Poll(fds, -1); (err != nil && !errors.Is(err, unix.EINTR)) || fds[1].Revents != 0 {
				return
			}

			now := readMounts()
			for _, path := range append(onlyIn(before, now), onlyIn(now, before)...) {
				select {
				case out <- path:
				case <-done:
				}
			}

			before = now
		}
	})

	return out, func() {
		close(done)
		_ = stopper.Close()
		wg.Wait()
		_ = stopped.Close()
		_ = unix.Close(table)
	}
}

// readMounts returns the mount points by their lines in the table.
func readMounts() map[string]string {
	text, _ := os.ReadFile(mountTable) // an empty table causes only needless checks
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	mounts := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.SplitN(line, " ", 6); len(fields) == 6 {
			mounts[line] = unescape.Replace(fields[4])
		}
	}

	return mounts
}

// IsMountPoint reports whether something is mounted on name. Without /proc it returns false.
func (m *Machine) IsMountPoint(name string) bool {
	return slices.Contains(slices.Collect(maps.Values(readMounts())), m.HostPath(m.RealPath(name)))
}

// WithMountPoint calls use with a path in /proc that keeps referring to name, even if users rename or link directories
// in the meantime. The path can also be passed to other programs.
func (m *Machine) WithMountPoint(name string, use func(pinned string) error) error {
	return m.withPathFD(OpOpen, name, func(_ directory, fd int, st *unix.Stat_t) error {
		if st.Mode&unix.S_IFMT == unix.S_IFLNK {
			return fmt.Errorf("%w: %s is a link that users can redirect; name the place to which it leads", ErrUnsafePath, name)
		}

		return use(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd))
	})
}

// Bind also mounts at name what is mounted at source, with the same options. Only root must be able to change source.
func (m *Machine) Bind(source, name string) error {
	return m.WithMountPoint(name, func(pinned string) error { return unix.Mount(source, pinned, "", unix.MS_BIND, "") })
}

// Unmount unmounts the uppermost file system at name. It follows no final link.
func (m *Machine) Unmount(name string) error {
	return m.inParentDir(OpRemove, name, func(dir directory, base string) error {
		return unix.Unmount(fmt.Sprintf("/proc/self/fd/%d/%s", dir.fd, base), unix.UMOUNT_NOFOLLOW)
	})
}

// isMountedByRoot reports whether an open directory is the top of a mount, so that no user can have moved it there.
// FUSE mounts don't count, because users can create them and claim any owner.
func isMountedByRoot(fd int) bool {
	var st unix.Statx_t
	var system unix.Statfs_t
	return unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_TYPE, &st) == nil &&
		st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 &&
		st.Mode&unix.S_IFMT == unix.S_IFDIR && unix.Fstatfs(fd, &system) == nil && system.Type != unix.FUSE_SUPER_MAGIC
}

// onlyIn returns the values of a whose keys are not in b.
func onlyIn(a, b map[string]string) (values []string) {
	for key, value := range a {
		if _, ok := b[key]; !ok {
			values = append(values, value)
		}
	}

	return values
}
