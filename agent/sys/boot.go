package sys

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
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

// BootJob is a program that runs once at each boot, without the agent: by systemd, else by OpenRC's service local, else by cron.
type BootJob struct {
	Name   string
	Argv   []string
	Unit   string // the systemd unit, up to the line ExecStart
	Target string // that wants the unit
}

// bootFile is a job in the form for one init system.
type bootFile struct {
	sign          string // a directory that exists where this form is used
	name, content string
	link          string // enables a unit
	perm          uint32
}

// files returns the forms of a job, the preferred one first.
func (j BootJob) files() []bootFile {
	var forSystemd, forShell string
	for _, word := range j.Argv {
		forSystemd += " " + strings.NewReplacer("%", "%%", "$", "$$").Replace(strconv.Quote(word))
		forShell += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	units, unit := "/etc/systemd/system/", j.Name+".service"
	return []bootFile{{
		sign: "/run/systemd/system", name: units + unit, link: units + j.Target + ".wants/" + unit, perm: 0o644,
		content: fmt.Sprintf("%sExecStart=%s\n[Install]\nWantedBy=%s\n", j.Unit, forSystemd[1:], j.Target),
	}, {
		sign: "/etc/local.d", name: "/etc/local.d/" + j.Name + ".start", perm: 0o755,
		content: "#!/bin/sh\nPATH=" + SearchPath + forShell + " &\n",
	}, {
		sign: "/etc", name: "/etc/cron.d/" + j.Name, perm: 0o644,
		content: "PATH=" + SearchPath + "\n@reboot root" + strings.ReplaceAll(forShell, "%", `\%`) + "\n",
	}}
}

// bootFile returns the form of a job for this machine.
func (m *Machine) bootFile(j BootJob) (f bootFile, err error) {
	for _, f = range j.files() {
		if _, err = m.Lstat(f.sign); !errors.Is(err, fs.ErrNotExist) {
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

func (f bootFile) paths() []string { return strings.Fields(f.link + " " + f.name) }

// HasBootJob reports whether a job is as CreateBootJob leaves it.
func (m *Machine) HasBootJob(j BootJob) (bool, error) {
	job, err := m.bootFile(j)
	if err != nil {
		return false, err
	}
	var found []byte
	f, err := m.Open(job.name)
	if err == nil {
		defer f.Close()
		found, err = io.ReadAll(io.LimitReader(f, int64(len(job.content))+1))
	}
	if err == nil && job.link != "" {
		_, err = m.Lstat(job.link)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return string(found) == job.content, err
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
	if err := m.WriteFile(job.name, []byte(job.content), Attr{Perm: job.perm}); err != nil || job.link == "" {
		return err
	}
	return m.Symlink(job.name, job.link, Attr{})
}

// DeleteBootJob deletes a job if it exists.
func (m *Machine) DeleteBootJob(j BootJob) error {
	for _, name := range j.Paths() {
		if err := m.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
