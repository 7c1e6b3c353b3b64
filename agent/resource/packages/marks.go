package packages

import (
	"context"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// This file reads and sets the mark with which package managers tell dependencies ("automatic") from the packages that
// somebody has asked for. A cleanup such as apt-get autoremove removes automatic packages that nothing needs.

const (
	aptMarks    = "/var/lib/apt/extended_states"
	zypperMarks = "/var/lib/zypp/AutoInstalled"
)

// setAutomatic sets or clears the mark of a package, unless it is already in that state or not installed.
func (m manager) setAutomatic(ctx context.Context, id string, on bool) error {
	db, s, err := m.find(ctx, id)
	if err != nil || !s.installed() {
		return err
	}

	if automatic, err := m.isAutomatic(ctx, db, s); err != nil || automatic == on {
		return err
	}

	return m.markAutomatic(ctx, s, on)
}

// isAutomatic implements provider. It reads apt's file, because apt-mark is too slow for every drift check.
func (p aptGet) isAutomatic(_ context.Context, db database, s status) (automatic bool, err error) {
	var name, arch string
	err = pkgmgr.Lines(p.sys, aptMarks, func(line string) {
		switch key, value, _ := strings.Cut(line, ": "); key {
		case "Package":
			name = value
			arch = "all"
		case "Architecture":
			arch = value
		case "Auto-Installed":
			// apt lists a package for all architectures under the native one.
			isSame := db.aptName(name+":"+arch) == s.name || (s.arch == "all" && name == s.name)
			automatic = automatic || (isSame && value == "1")
		}
	})

	return automatic, err
}

func (p aptGet) markAutomatic(ctx context.Context, s status, on bool) error {
	verb := "manual"
	if on {
		verb = "auto"
	}

	_, err := pkgmgr.Change(ctx, p.sys, "apt-mark", verb, exactNames, apt.NoStatusCache, "--", s.name)
	return err
}

// dnfMarks caches the packages that dnf counts as installed by a user, because asking takes about a second.
type dnfMarks struct {
	mu     sync.Mutex
	stamp  string // of the files from which manual was read; "" if it must be read again
	manual []string
}

// marksStamp returns a string that changes with the installed packages and with the marks of dnf 4 and dnf5.
func (p dnf) marksStamp() (string, error) {
	return pkgmgr.Stamp(p.sys, append(pkgmgr.RPMFiles(),
		"/var/lib/dnf/history.sqlite", "/var/lib/dnf/history.sqlite-wal", "/usr/lib/sysimage/libdnf5/packages.toml")...)
}

// userInstalled returns the installed packages that are not marked as dependencies.
func (p dnf) userInstalled(ctx context.Context) ([]string, error) {
	p.marks.mu.Lock()
	defer p.marks.mu.Unlock()

	stamp, err := p.marksStamp()
	if err != nil || (stamp != "" && stamp == p.marks.stamp) {
		return p.marks.manual, err
	}

	r, err := pkgmgr.Query(ctx, p.sys, p.program, "-q", "--disablerepo=*", dnfIgnoreHolds, "repoquery",
		"--userinstalled", "--qf", "%{name}.%{arch} ")
	if err != nil {
		return nil, err
	}

	p.marks.manual = nil
	for name := range strings.FieldsSeq(r.Stdout) {
		p.marks.manual = append(p.marks.manual, rpmName(name))
	}

	// The query itself may touch dnf's history.
	p.marks.stamp, err = p.marksStamp()
	return p.marks.manual, err
}

// isAutomatic implements provider. yum has no command for the mark. While a transaction runs, dnf might wait for it, so
// the mark is left to a later check.
func (p dnf) isAutomatic(ctx context.Context, _ database, s status) (bool, error) {
	if p.program == "yum" || pkgmgr.Lock(p.sys, pkgname.Dnf) != "" {
		return false, nil
	}

	manual, err := p.userInstalled(ctx)
	return err == nil && !slices.Contains(manual, s.name), err
}

// dnfUsageError is the exit status of dnf5 for a command that it doesn't know.
const dnfUsageError = 2

func (p dnf) markAutomatic(ctx context.Context, s status, on bool) error {
	p.marks.mu.Lock()
	defer p.marks.mu.Unlock()
	p.marks.stamp = ""

	// dnf5 has renamed the marks, and may be installed as dnf.
	marks := []string{"install", "user"}
	if on {
		marks = []string{"remove", "dependency"}
	}

	target := rpmArch().ReplaceAllString(s.name, "") + "." + s.arch
	argv := []string{p.program, "-y", "-q", "--disablerepo=*", dnfIgnoreHolds, "mark"}
	r, err := pkgmgr.Change(ctx, p.sys, append(argv, marks[0], target)...)
	if r.ExitCode == dnfUsageError {
		_, err = pkgmgr.Change(ctx, p.sys, append(argv, marks[1], target)...)
	}

	return err
}

func (p zypper) isAutomatic(ctx context.Context, _ database, s status) (bool, error) {
	automatic, err := p.automatic(ctx, []string{rpmArch().ReplaceAllString(s.name, "")})
	return len(automatic) > 0, err
}

// markAutomatic implements provider by editing zypper's list, for which it has no command.
func (p zypper) markAutomatic(_ context.Context, s status, on bool) error {
	line := rpmArch().ReplaceAllString(s.name, "") + "\n"
	return pkgmgr.Edit(p.sys, zypperMarks, func(text string) string {
		text = strings.Join(without(slices.Collect(strings.Lines(text)), []string{line}), "")
		if on {
			text += line
		}

		return text
	})
}

func (p pacman) isAutomatic(_ context.Context, _ database, s status) (bool, error) {
	desc, err := pkgmgr.ReadFile(p.sys, path.Join(pkgmgr.PacmanLocal, s.name+"-"+s.version, "desc"))
	return strings.Contains(desc, "%REASON%\n1\n"), err
}

func (p pacman) markAutomatic(ctx context.Context, s status, on bool) error {
	reason := "--asexplicit"
	if on {
		reason = "--asdeps"
	}

	_, err := p.run(ctx, true, "-D", reason, "--", s.name)
	return err
}

// isAutomatic implements provider. apk keeps a package for its own sake only if the world file lists it.
func (p apk) isAutomatic(_ context.Context, _ database, s status) (bool, error) {
	world, err := p.world()
	return err == nil && world[s.name] == "", err
}

func (p apk) markAutomatic(ctx context.Context, s status, on bool) error {
	if !on {
		return p.hold(ctx, s, false) // writes an entry without a version
	}

	// An entry with a version is a hold, which stays.
	return pkgmgr.Edit(p.sys, apkWorld, func(text string) string {
		return strings.Join(without(strings.Fields(text), []string{s.name}), "\n") + "\n"
	})
}
