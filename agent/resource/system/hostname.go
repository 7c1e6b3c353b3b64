package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const kernelHostname = "/proc/sys/kernel/hostname"

type hostname struct{ machine }

// valuePart returns the lines of a file that are neither empty nor comments.
func valuePart(name string) textfile.Part {
	return textfile.Part{
		Path:     name,
		Complete: true,
		Select: textfile.Where(func(line string) bool {
			line = strings.TrimSpace(line)
			return line != "" && line[0] != '#'
		}),
	}
}

// value returns the text of a file's valuePart.
func (m machine) value(name string) (string, error) {
	lines, err := m.Lines(valuePart(name))
	return textfile.Clip(strings.TrimSpace(strings.Join(lines, "\n"))), err
}

func (k hostname) Parts(context.Context, string, *resourcetype.Hostname) ([]textfile.Part, error) {
	return []textfile.Part{valuePart("/etc/hostname")}, nil
}

func (k hostname) Current(context.Context, string) (string, error) { return os.Hostname() }

func (k hostname) Revert(_ context.Context, _, name string, writeFile func() error) error {
	if now, err := os.Hostname(); err != nil || now != name { // a container may lack permission to set it
		if err := unix.Sethostname([]byte(name)); err != nil {
			return fmt.Errorf("set the hostname: %w", err)
		}
	}

	return writeFile()
}

func (k hostname) Read(context.Context, string) (resource.State, error) {
	name, err := os.Hostname()
	return resource.State{"present": true, "name": name}, err
}

func (k hostname) Plan(
	ctx context.Context, id string, a *resourcetype.Hostname,
) (d resource.Diff, apply func() error, err error) {
	stored, storedErr := k.value("/etc/hostname")
	live, err := os.Hostname()
	compare(&d, "name", a.Name, stored)
	compare(&d, "name", a.Name, live)
	return d, func() error {
		return k.Revert(ctx, id, a.Name, func() error { return k.Set(ctx, valuePart("/etc/hostname"), a.Name) })
	}, cmp.Or(storedErr, err)
}

// Watch implements resource.Watcher for the kernel's hostname. sethostname(2) causes no inotify event, so it waits for
// the file in /proc with poll(2). A pipe that is closed when ctx ends interrupts the wait.
func (k hostname) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	fd, err := unix.Open(kernelHostname, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("watch %s: %w", kernelHostname, err)
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written

	stopped, stopper, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("watch %s: %w", kernelHostname, err)
	}
	defer stopped.Close()
	defer stopper.Close()
	defer context.AfterFunc(ctx, func() { _ = stopper.Close() })()
	for ctx.Err() == nil {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}, {Fd: int32(stopped.Fd()), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("watch %s: %w", kernelHostname, err)
		}

		if fds[0].Revents != 0 {
			for _, id := range ids {
				changed(id)
			}
		}
	}

	return nil
}
