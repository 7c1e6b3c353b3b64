package pkgmgr

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/sleep"
)

// Locks finds out which files other programs have locked.
type Locks interface {
	Files
	Locked(name string) bool
}

// Lock returns the lock that a running package manager holds, or "". It takes no lock itself.
func Lock(l Locks, manager string) string {
	held := l.Locked
	names := []string{"/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"}
	switch manager {
	case pkgname.Dnf, pkgname.Zypper:
		names = append(inRPMDirs(".rpm.lock"), "/run/zypp.pid", "/run/yum.pid", "/var/lib/dnf/rpmdb_lock.pid")
		held = func(name string) bool { return l.Locked(name) || namesProcess(l, name) }
	case pkgname.Pacman:
		if _, err := l.Lstat(PacmanLock); err == nil {
			return PacmanLock
		}

		return ""
	case pkgname.Apk:
		names = []string{"/lib/apk/db/lock"}
		held = func(name string) bool { return flocked(l, name) }
	}

	if i := slices.IndexFunc(names, held); i >= 0 {
		return names[i]
	}

	return ""
}

// Busy reports whether any package manager is changing the machine.
func Busy(l Locks) bool {
	return slices.ContainsFunc(kinds(), func(k kind) bool { return Lock(l, k.name) != "" })
}

// Wait waits until a package manager has ended, such as one that the agent started before its restart.
func Wait(ctx context.Context, l Locks, manager string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for lock := Lock(l, manager); lock != ""; lock = Lock(l, manager) {
		if !sleep.For(ctx, 300*time.Millisecond) {
			advice := "try again when it has ended"
			if lock == PacmanLock {
				advice += ", or remove the file if pacman was killed"
			}

			return fmt.Errorf("another package manager holds the lock %s; %s: %w", lock, advice, ctx.Err())
		}
	}

	return nil
}

// namesProcess reports whether a file has the id of a running process.
func namesProcess(f Files, name string) bool {
	text, _ := ReadFile(f, name) // a file that cannot be read has no number
	pid, err := strconv.Atoi(strings.TrimSpace(text))
	return err == nil && pid > 0 && unix.Kill(pid, 0) == nil
}

// flocked reports whether a file is locked with flock(2). There is no system call to ask that, so it reads /proc/locks.
func flocked(f Files, name string) bool {
	file, _, err := f.OpenContent(name)
	if err != nil {
		return false
	}
	defer file.Close()

	var st unix.Stat_t
	locks, err := ReadFile(f, "/proc/locks")
	if err != nil || unix.Fstat(int(file.Fd()), &st) != nil {
		return false
	}

	for line := range strings.Lines(locks) { // the device is not compared: overlayfs and btrfs show another one there
		if strings.Contains(line, "FLOCK") && strings.Contains(line, "WRITE") &&
			strings.Contains(line, fmt.Sprintf(":%d ", st.Ino)) {
			return true
		}
	}

	return false
}

// Command returns the command for a tool of a package manager other than apt.
func Command(argv ...string) sys.Command {
	return sys.Command{
		Argv:  argv,
		Env:   []string{"HOME=/root", "ZYPP_LOCK_TIMEOUT=600"},
		Limit: 16 << 20,
		Grace: 20 * time.Second,
	}
}

// Query runs a tool that changes nothing. Any status but 0 is an error, and comes with the result.
func Query(ctx context.Context, r apt.Runner, argv ...string) (sys.Result, error) {
	return Run(ctx, r, Command(argv...))
}

// Change is like Query, for a tool that must continue if the agent dies.
func Change(ctx context.Context, r apt.Runner, argv ...string) (sys.Result, error) {
	c := Command(argv...)
	c.OutlivesAgent = true
	return Run(ctx, r, c)
}

// Run is like Query, for a modified Command.
func Run(ctx context.Context, r apt.Runner, c sys.Command) (sys.Result, error) {
	result, err := r.Run(ctx, c)
	if err != nil {
		return result, err
	}

	if result.ExitCode != 0 || result.Truncated {
		reasons := slices.Concat(reasonLines(result.Stdout), reasonLines(result.Stderr))
		return result, fmt.Errorf("%s failed with status %d: %s", c.Argv[0], result.ExitCode, strings.Join(reasons, "; "))
	}

	return result, nil
}

// reasonLines returns the lines from the first error on, or the last ones.
func reasonLines(text string) (lines []string) {
	const keep = 6
	text, _, _ = strings.Cut(text, "Problem repository:") // dnf goes on with all settings, also passwords
	for line := range strings.Lines(text) {
		if words := strings.Fields(aptsource.Redact(line)); len(words) > 0 {
			lines = append(lines, fmt.Sprintf("%.300s", strings.Join(words, " ")))
		}
	}

	for i, line := range lines {
		if strings.HasPrefix(strings.ToLower(line), "error:") {
			return lines[i:min(len(lines), i+keep)]
		}
	}

	return lines[max(0, len(lines)-keep):]
}

// Editor changes the machine's files.
type Editor interface {
	Files
	MkdirAll(name string) error
	WriteFile(name string, content []byte, a sys.Attr) error
}

// Edit replaces the text of a configuration file with the result of edit, and creates the file if it is missing. It
// preserves the file's owner and mode, and writes through a symbolic link. Edits are serialized with a lock file,
// because package holds and repositories may share a configuration file.
func Edit(e Editor, name string, edit func(text string) string) error {
	lock, err := os.OpenFile("/run/muster-packages.lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()

	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", lock.Name(), err)
	}

	defer unix.Flock(int(lock.Fd()), unix.LOCK_UN) //nolint:errcheck // closing unlocks, too

	name, attr, err := prepareTarget(e, name)
	if err != nil {
		return err
	}

	text, err := ReadFile(e, name)
	if err != nil {
		return err
	}

	// End the last line, so that edit can simply append lines.
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}

	return e.WriteFile(name, []byte(edit(text)), attr)
}

// prepareTarget returns a file's path with links resolved, and the attributes that it has to keep. For a missing file,
// it creates the directory.
func prepareTarget(e Editor, name string) (string, sys.Attr, error) {
	file, target, err := e.OpenContent(name)
	if errors.Is(err, fs.ErrNotExist) {
		return name, sys.Attr{Perm: 0o644, UID: -1, GID: -1}, e.MkdirAll(path.Dir(name))
	}

	if err != nil {
		return "", sys.Attr{}, err
	}

	defer file.Close()

	info, err := sys.Stat(file)
	return target, sys.Attr{Perm: info.Perm, UID: int(info.UID), GID: int(info.GID)}, err
}

// CutSection splits an INI file around a section, which ends with its last setting. Without the section, before is the
// whole text.
func CutSection(text, name string) (before, section, after string) {
	start := len(text)
	end := len(text)
	offset := 0
	for line := range strings.Lines(text) {
		switch trimmed := strings.TrimSpace(line); {
		case start < offset && strings.HasPrefix(trimmed, "["):
			return text[:start], text[start:end], text[end:]
		case trimmed == "["+name+"]":
			start = offset
			end = offset + len(line)
		case start < offset && trimmed != "" && trimmed[0] != '#':
			end = offset + len(line)
		}

		offset += len(line)
	}

	return text[:start], text[start:end], text[end:]
}
