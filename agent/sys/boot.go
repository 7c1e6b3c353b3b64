package sys

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// BootID returns the id of the current boot, or "".
func BootID() string {
	data, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(data))
}

// SinceBoot returns the time since the boot, by a clock that is never set.
func SinceBoot() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0
	}

	return time.Duration(ts.Nano())
}

// BootJob is a program that runs once at each boot, without the agent: as a service of systemd or OpenRC, else by cron.
type BootJob struct {
	Name  string
	Argv  []string
	Unit  string // the systemd unit, up to the line ExecStart
	Early bool   // the boot waits for the job before it starts the network, where the init system allows that
}

// bootFile is a job in the form for one init system.
type bootFile struct {
	// marker is a path whose existence shows that the machine uses this init system.
	marker        string
	name, content string
	links         []string // enable a service
	perm          uint32
}

// files returns the files that would install the job with systemd, OpenRC and cron, in that order of preference. The
// arguments are quoted for each system's syntax.
func (j BootJob) files() []bootFile {
	var forSystemd, forShell string
	for _, word := range j.Argv {
		forSystemd += " " + strings.NewReplacer("%", "%%", "$", "$$").Replace(strconv.Quote(word))
		forShell += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}

	target := "multi-user.target"
	depend := "after net"
	background := " </dev/null >/dev/null 2>&1 &"
	runlevels := []string{"/etc/runlevels/default/" + j.Name}
	if j.Early {
		// Run before the network starts, but after the nftables service, which deletes all firewall rules.
		target = "sysinit.target"
		depend = "after localmount nftables; before net muster-agent"
		background = ""
		runlevels = append(runlevels, "/etc/runlevels/boot/"+j.Name) // in addition, because Debian never enters this runlevel
	}

	units := "/etc/systemd/system/"
	unit := j.Name + ".service"
	return []bootFile{{
		marker:  "/run/systemd/system",
		name:    units + unit,
		links:   []string{units + target + ".wants/" + unit},
		perm:    0o644,
		content: fmt.Sprintf("%sExecStart=%s\n[Install]\nWantedBy=%s\n", j.Unit, forSystemd[1:], target),
	}, {
		marker: "/run/openrc/softlevel",
		name:   "/etc/init.d/" + j.Name,
		links:  runlevels,
		perm:   0o755,
		content: fmt.Sprintf("#!/sbin/openrc-run\ndepend() { %s; }\nstart() {\n\tenv -i PATH=%s%s%s\n}\n",
			depend, SearchPath, forShell, background),
	}, {
		marker:  "/etc",
		name:    "/etc/cron.d/boot-" + j.Name, // the prefix avoids muster-NAME, which cron resources use
		perm:    0o644,
		content: "PATH=" + SearchPath + "\n@reboot root" + strings.ReplaceAll(forShell, "%", `\%`) + "\n",
	}}
}

// bootFile returns the form of a job for this machine.
func (m *Machine) bootFile(j BootJob) (f bootFile, err error) {
	for _, f = range j.files() {
		if _, err = m.Lstat(f.marker); !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
	}

	return f, nil
}

// Paths returns the links and files that a job may have.
func (j BootJob) Paths() (names []string) {
	for _, f := range j.files() {
		names = append(names, f.paths()...)
	}

	return names
}

func (f bootFile) paths() []string { return append(slices.Clone(f.links), f.name) }

// HasBootJob reports whether a job is as CreateBootJob leaves it.
func (m *Machine) HasBootJob(j BootJob) (bool, error) {
	job, err := m.bootFile(j)
	if err != nil {
		return false, err
	}

	found, err := m.readBootFile(job.name, int64(len(job.content))+1, job.links)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}

	return string(found) == job.content, err
}

// readBootFile returns up to limit bytes of a job's file, and checks that the links that enable it exist.
func (m *Machine) readBootFile(name string, limit int64, links []string) ([]byte, error) {
	f, err := m.Open(name)
	if err != nil {
		return nil, err
	}

	defer f.Close()

	found, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil {
		return nil, err
	}

	for _, link := range links {
		if _, err := m.Lstat(link); err != nil {
			return found, err
		}
	}

	return found, nil
}

// CreateBootJob makes a job run from the next boot on.
func (m *Machine) CreateBootJob(j BootJob) error {
	if ok, err := m.HasBootJob(j); ok && err == nil {
		return nil
	}

	job, err := m.bootFile(j)
	if err != nil {
		return err
	}

	for _, name := range job.paths() {
		if err := m.MkdirAll(path.Dir(name)); err != nil {
			return err
		}
	}

	err = m.WriteFile(job.name, []byte(job.content), Attr{Perm: job.perm})
	for i := 0; i < len(job.links) && err == nil; i++ {
		err = m.Symlink(job.name, job.links[i], Attr{})
	}

	return err
}

// DeleteBootJob deletes a job if it exists.
func (m *Machine) DeleteBootJob(j BootJob) error {
	for _, name := range j.Paths() {
		if err := UnlessMissing(m.Remove(name)); err != nil {
			return err
		}
	}

	return nil
}
