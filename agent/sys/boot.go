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

// bootFile returns the file of a job, and for systemd the link that enables it.
func (m *Machine) bootFile(j BootJob) (name, link, content string, perm uint32) {
	var forSystemd, forShell string
	for _, word := range j.Argv {
		forSystemd += " " + strings.NewReplacer("%", "%%", "$", "$$").Replace(strconv.Quote(word))
		forShell += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	switch units, unit := "/etc/systemd/system/", j.Name+".service"; {
	case m.isDir("/run/systemd/system"):
		return units + unit, units + j.Target + ".wants/" + unit, fmt.Sprintf("%sExecStart=%s\n[Install]\nWantedBy=%s\n", j.Unit, forSystemd[1:], j.Target), 0o644
	case m.isDir("/run/openrc") && m.isDir("/etc/local.d"):
		return "/etc/local.d/" + j.Name + ".start", "", "#!/bin/sh\nPATH=" + SearchPath + forShell + " &\n", 0o755
	}
	return "/etc/cron.d/" + j.Name, "", "PATH=" + SearchPath + "\n@reboot root" + strings.ReplaceAll(forShell, "%", `\%`) + "\n", 0o644
}

// BootJobPaths returns the files and links of a job.
func (m *Machine) BootJobPaths(j BootJob) []string {
	name, link, _, _ := m.bootFile(j)
	return strings.Fields(link + " " + name)
}

// HasBootJob reports whether a job is as CreateBootJob leaves it.
func (m *Machine) HasBootJob(j BootJob) (bool, error) {
	name, link, content, _ := m.bootFile(j)
	var found []byte
	f, err := m.Open(name)
	if err == nil {
		defer f.Close()
		found, err = io.ReadAll(io.LimitReader(f, int64(len(content))+1))
	}
	if err == nil && link != "" {
		_, err = m.Lstat(link)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return string(found) == content, err
}

// CreateBootJob makes a job run from the next boot on.
func (m *Machine) CreateBootJob(j BootJob) error {
	if ok, err := m.HasBootJob(j); ok && err == nil {
		return nil
	}
	for _, name := range m.BootJobPaths(j) {
		if err := m.MkdirAll(path.Dir(name)); err != nil {
			return err
		}
	}
	name, link, content, perm := m.bootFile(j)
	if err := m.WriteFile(name, []byte(content), Attr{Perm: perm}); err != nil || link == "" {
		return err
	}
	return m.Symlink(name, link, Attr{})
}

// DeleteBootJob deletes a job if it exists.
func (m *Machine) DeleteBootJob(j BootJob) error {
	for _, name := range m.BootJobPaths(j) {
		if err := m.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
