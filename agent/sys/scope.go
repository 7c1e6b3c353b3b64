package sys

import (
	"context"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// scopeTimeout bounds the wait for a systemd that does not answer.
	scopeTimeout = 30 * time.Second
	// A daemon may fork while it is being moved, so moving is repeated.
	moveRounds = 20
	movePause  = 50 * time.Millisecond
)

// hasSystemd reports whether this process can ask systemd for scopes.
func (m *Machine) hasSystemd() bool {
	return !m.Confined() && os.Geteuid() == 0 && m.isDir("/run/systemd/system")
}

func scopeName() string { return "muster-" + strings.ToLower(rand.Text()[:12]) + ".scope" }

// ScopeCommand returns a command line that runs argv in a new systemd scope, or nil if the machine has no way to do
// that. The command line fails if systemd refuses.
func (m *Machine) ScopeCommand(name, description string, argv []string) []string {
	// Some versions of systemd-run expand variables in arguments.
	if !m.hasSystemd() || strings.Contains(strings.Join(argv, ""), "$") {
		return nil
	}

	systemdRun, err := m.program("systemd-run")
	if err != nil {
		return nil
	}

	options := []string{"--scope", "--quiet", "--collect", "--unit=" + name, "--description=" + description, "--"}
	return slices.Concat([]string{systemdRun}, options, argv)
}

// StopScope stops the processes of a systemd scope, if there is one.
func (m *Machine) StopScope(ctx context.Context, name string) {
	if m.hasSystemd() {
		_, _ = m.Run(ctx, Command{Argv: []string{"systemctl", "stop", name}}) // the scope ends with its last process
	}
}

// InScope returns a command line that runs argv in its own systemd scope, so that stopping the agent's unit does not
// kill it. It returns argv unchanged if no scope can be created: a broken systemd must not prevent the installation of
// the package that repairs it.
func (m *Machine) InScope(ctx context.Context, argv []string) []string {
	wrap := func(argv ...string) []string {
		return m.ScopeCommand(scopeName(), filepath.Base(argv[0])+", started by muster-agent", argv)
	}

	scoped := wrap(argv...)
	harmless := wrap("true")
	if scoped == nil || harmless == nil {
		return argv
	}

	ctx, cancel := context.WithTimeout(ctx, scopeTimeout)
	defer cancel()

	// A failure of systemd-run looks like a failure of the program, so first try a scope with a harmless command.
	probe := exec.CommandContext(ctx, harmless[0], harmless[1:]...)
	probe.Env = []string{"PATH=" + SearchPath}
	if probe.Run() != nil {
		return argv
	}

	return scoped
}

// unitProcesses returns the ids of the processes in the agent's systemd service, and nil if the agent is not part of a
// service.
func (m *Machine) unitProcesses() []string {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil || !m.hasSystemd() {
		return nil
	}

	for line := range strings.Lines(string(groups)) {
		_, group, _ := strings.Cut(strings.TrimSpace(line), ":/")
		if !strings.HasSuffix(group, ".service") {
			continue
		}

		for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/systemd"} {
			if pids, err := os.ReadFile(filepath.Join(mount, group, "cgroup.procs")); err == nil {
				return strings.Fields(string(pids))
			}
		}
	}

	return nil
}

// releaseDaemons moves the processes that a program left running from the agent's systemd service to a new scope, so
// that they survive a stop of the agent. before is the result of unitProcesses from before the program started, and
// readers are the processes that drain the daemons' output. If systemd refuses, the processes stay where they are.
func (m *Machine) releaseDaemons(ctx context.Context, program string, before, readers []string) {
	ctx, cancel := context.WithTimeout(ctx, scopeTimeout)
	defer cancel()
	failed := false
	for range moveRounds {
		// A daemon has been orphaned, so it no longer descends from the agent's earlier processes. It may fork while it is
		// moved, so repeat until none is left.
		pids := slices.DeleteFunc(m.unitProcesses(), func(pid string) bool {
			return !slices.Contains(readers, pid) && descendsFrom(pid, before)
		})
		if len(pids) == 0 {
			return
		}

		// One process that has already ended fails the whole request, so after a failure move only one.
		if failed {
			pids = pids[:1]
		}

		r, err := m.Run(ctx, Command{Argv: slices.Concat([]string{
			"busctl", "call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1",
			"org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))", scopeName(), "fail", "3",
			"Description", "s", "Background processes of " + program, "CollectMode", "s", "inactive-or-failed",
			"PIDs", "au", strconv.Itoa(len(pids)),
		}, pids, []string{"0"})})
		if err != nil {
			return
		}

		failed = r.ExitCode != 0
		time.Sleep(movePause)
	}
}

// descendsFrom reports whether a process or one of its ancestors is in pids.
func descendsFrom(pid string, pids []string) bool {
	for !slices.Contains(pids, pid) {
		status, err := os.ReadFile("/proc/" + pid + "/status")
		if err != nil {
			return false
		}

		_, rest, _ := strings.Cut(string(status), "\nPPid:\t")
		pid, _, _ = strings.Cut(rest, "\n")
	}

	return true
}
