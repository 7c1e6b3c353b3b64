package services

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/sys"
)

// readProc returns a file of a process, or "" if the process has ended.
func readProc(pid int, name string) (string, error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
	if errors.Is(err, syscall.ESRCH) {
		return "", nil
	}

	return string(data), sys.UnlessMissing(err)
}

// visitProcesses calls visit with a file of each process.
func visitProcesses(file string, visit func(pid int, content string) error) error {
	ids, err := sys.ProcessIDs()
	for _, pid := range ids {
		content, err := readProc(pid, file)
		if err != nil {
			return err
		}

		if err := visit(pid, content); err != nil {
			return err
		}
	}

	return err
}

// isAlive and isOrphan take the text of /proc/PID/status.
func isAlive(status string) bool  { return status != "" && !strings.Contains(status, "\nState:\tZ") }
func isOrphan(status string) bool { return strings.Contains(status, "\nPPid:\t1\n") }

// livePIDs returns the processes in pid files that have not ended.
func livePIDs(m System, files ...string) (pids []int, err error) {
	for _, name := range files {
		text, _, err := readFile(m, name)
		if err != nil {
			return nil, err
		}

		var pid int
		if _, err := fmt.Sscan(text, &pid); err != nil || slices.Contains(pids, pid) {
			continue
		}

		status, err := readProc(pid, "status")
		if err != nil {
			return nil, err
		}

		if isAlive(status) {
			pids = append(pids, pid)
		}
	}

	return pids, nil
}

// maxDaemons bounds the processes that are found by name, since any user can start such processes.
const maxDaemons = 16

// findDaemons returns the processes in pid files. For a script that names no pid file, it also searches daemons by
// name.
func (s script) findDaemons(m System, pidFiles []string) ([]int, error) {
	pids, err := livePIDs(m, pidFiles...)
	if err != nil || len(pids) > 0 || len(s.pidFiles) > 0 || !s.present {
		return pids, err
	}

	name := fmt.Sprintf("Name:\t%.15s\n", cmp.Or(s.daemon, s.name)) // the kernel keeps 15 bytes
	err = visitProcesses("status", func(pid int, status string) error {
		if strings.HasPrefix(status, name) && isAlive(status) && isOrphan(status) && len(pids) < maxDaemons {
			pids = append(pids, pid)
		}

		return nil
	})

	return pids, err
}

// transition says what is changing a service at the moment.
type transition struct {
	script   bool // its script starts or stops it
	runlevel bool // the machine boots or shuts down
}

// findTransition reports whether the service's script, a boot or a shutdown is running. It looks at root's processes,
// because System V keeps no record of what it is doing.
func findTransition(id string) (t transition, err error) {
	err = visitProcesses("cmdline", func(pid int, cmdline string) error {
		found := parseTransition(strings.TrimSuffix(id, ".service"), cmdline)
		if found == (transition{}) {
			return nil
		}

		status, err := readProc(pid, "status")
		if strings.Contains(status, "\nUid:\t0\t") {
			t.runlevel = t.runlevel || found.runlevel

			// A subshell in the background keeps the script's arguments.
			t.script = t.script || (found.script && !isOrphan(status))
		}

		return err
	})

	return t, err
}

// parseTransition recognizes command lines such as "/bin/sh /etc/init.d/NAME restart" and "/bin/sh /etc/init.d/rc 2".
func parseTransition(name, cmdline string) (t transition) {
	argv := strings.Split(strings.TrimSuffix(cmdline, "\x00"), "\x00")
	last := argv[len(argv)-1]
	changes := slices.Contains([]string{"start", "stop", "restart", "try-restart",
		"condrestart", "reload", "force-reload"}, last)
	t.runlevel = path.Base(argv[0]) == "openrc"
	for _, arg := range argv[:min(len(argv)-1, 3)] {
		base := path.Base(arg)
		if strings.HasPrefix(arg, "/etc/rc") && len(base) > 3 && strings.ContainsAny(base[:1], "SK") {
			base = base[3:]
		}

		t.script = t.script || (changes && base == name && (strings.HasPrefix(arg, "/etc/") || arg == "./"+name))
		t.runlevel = t.runlevel || slices.Contains([]string{"/etc/init.d/rc", "/etc/rc.d/rc", "/lib/init/rc"}, arg)
	}

	return t
}
