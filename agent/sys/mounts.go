package sys

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const mountTable = "/proc/self/mountinfo"

// watchMounts sends each path on which something is mounted or unmounted, until stop is called; inotify reports neither. Without
// /proc it sends nothing. See proc_pid_mountinfo(5).
func watchMounts() (paths <-chan string, stop func()) {
	table, err := unix.Open(mountTable, unix.O_RDONLY|unix.O_CLOEXEC, 0) // the poller of package os would consume its events
	if err != nil {
		return nil, func() {}
	}
	stopped, stopper, err := os.Pipe()
	if err != nil {
		_ = unix.Close(table)
		return nil, func() {}
	}
	out, done, before := make(chan string), make(chan struct{}), readMounts()
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			fds := []unix.PollFd{{Fd: int32(table), Events: unix.POLLPRI}, {Fd: int32(stopped.Fd()), Events: unix.POLLIN}}
			if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) || fds[1].Revents != 0 {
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
		_, _ = stopped.Close(), unix.Close(table)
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

// onlyIn returns the values of a whose keys are not in b.
func onlyIn(a, b map[string]string) (values []string) {
	for key, value := range a {
		if _, ok := b[key]; !ok {
			values = append(values, value)
		}
	}
	return values
}
