package plugin

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
)

// processTree finds the descendants of this process, which is a subreaper: no process can leave or join them.
type processTree struct {
	descends map[int]bool // by pid, as of the last list
}

// list returns the ids of the descendants. It examines only processes that are new since the last call.
func (t *processTree) list() (pids []int) {
	ids, _ := sys.ProcessIDs() // the next call tries again
	before := t.descends
	self := os.Getpid()
	t.descends = map[int]bool{0: false, self: true}
	for _, pid := range ids {
		if pid == self {
			continue
		}

		if descends, known := before[pid]; known {
			t.descends[pid] = descends
		}

		if descends, _ := t.classify(pid); descends {
			pids = append(pids, pid)
		}
	}

	return pids
}

// classify follows the parents of a process. known is false if one of them has just ended.
func (t *processTree) classify(pid int) (descends, known bool) {
	descends, known = t.descends[pid]
	if known {
		return descends, true
	}

	status := readStatus(pid)
	if status == "" {
		return false, false
	}

	descends, known = t.classify(statusField(status, "PPid"))
	if known {
		t.descends[pid] = descends
	}

	return descends, known
}

func readStatus(pid int) string {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // the process may have ended
	return string(status)
}

func statusField(status, name string) (n int) {
	_, rest, _ := strings.Cut(status, "\n"+name+":")
	_, _ = fmt.Sscan(rest, &n) // a zombie has no memory
	return n
}

// usage returns the number of descendants, and the memory that they have written to. Address space does not count: the
// runtimes of Go, Java and Node.js reserve gigabytes.
func (t *processTree) usage() (processes, kib int) {
	pids := t.list()
	for _, pid := range pids {
		status := readStatus(pid)
		kib += statusField(status, "RssAnon") + statusField(status, "RssShmem") + statusField(status, "VmSwap")
	}

	return len(pids), kib
}

// kill kills the descendants with their process groups, which a process cannot escape by forking quickly.
func (t *processTree) kill() {
	for _, pid := range t.list() {
		if group, err := unix.Getpgid(pid); err == nil && group > 1 && group != unix.Getpgrp() {
			_ = unix.Kill(-group, unix.SIGKILL) // it may have ended
		}

		_ = unix.Kill(pid, unix.SIGKILL)
	}
}

// reap kills descendants until this process has no child left.
func (t *processTree) reap() {
	for deadline := time.Now().Add(killTimeout); time.Now().Before(deadline); {
		switch pid, err := unix.Wait4(-1, nil, unix.WNOHANG|unix.WALL, nil); {
		case errors.Is(err, unix.ECHILD):
			return
		case pid == 0:
			t.kill()
			time.Sleep(time.Millisecond)
		}
	}
}

// killOrphans kills the processes that a dead supervisor left behind: the ones in its session, and the ones with mark
// in their environment. It repeats until several scans in a row find none, or killTimeout is over.
func killOrphans(session int, mark string) {
	const quietRounds = 3 // the environment cannot be read while a process starts another program
	deadline := time.Now().Add(killTimeout)
	for quiet := 0; quiet < quietRounds && time.Now().Before(deadline); quiet++ {
		ids, _ := sys.ProcessIDs() // the next round tries again
		for _, pid := range ids {
			if isOrphan(pid, session, mark) {
				_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
				quiet = -1
			}
		}

		time.Sleep(sampleInterval)
	}
}

func isOrphan(pid, session int, mark string) bool {
	if own, err := unix.Getsid(pid); err == nil && own == session {
		return !strings.Contains(readStatus(pid), "\nState:\tZ")
	}

	environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // a zombie has none
	return strings.Contains(string(environment), mark)
}
