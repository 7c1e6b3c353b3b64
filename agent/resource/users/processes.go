package users

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
)

const (
	// processGrace is how long a removed user's processes have to exit before they are killed.
	processGrace = 2 * time.Second
	// processTimeout is how long the agent tries to end them.
	processTimeout = 30 * time.Second
	processPoll    = 50 * time.Millisecond
)

// isPerson reports whether an account is a regular one, and the only one with its number. The processes of other
// accounts may be services that the machine needs.
func (c *Type) isPerson(u sys.User) (bool, error) {
	regular, err := accounts.ReadRange(c.sys, "UID", false)
	if err != nil {
		return false, err
	}

	all, err := c.sys.Users()
	isShared := slices.ContainsFunc(all, func(other sys.User) bool { return other.UID == u.UID && other.Name != u.Name })
	return err == nil && u.UID != 0 && regular.Contains(u.UID) && !isShared, err
}

// endProcesses ends the sessions and processes of a person, which would otherwise keep their groups and open files. It
// does nothing for other accounts.
func (c *Type) endProcesses(ctx context.Context, u sys.User) error {
	if isPerson, err := c.isPerson(u); !isPerson {
		return err
	}

	if err := c.endSessions(ctx, u); err != nil {
		return err
	}

	start := time.Now()
	signal := syscall.SIGTERM
	for {
		pids, err := listProcesses(u.UID)
		if err != nil || len(pids) == 0 {
			return err
		}

		if time.Since(start) > processTimeout || ctx.Err() != nil {
			return fmt.Errorf("process %d of the user is still running: stop the service that starts it", pids[0])
		}

		for _, pid := range pids {
			_ = syscall.Kill(pid, signal) // the next round shows whether it has exited
		}

		// Signal 0 has no effect, so that each process receives SIGTERM only once.
		signal = 0
		if time.Since(start) > processGrace {
			signal = syscall.SIGKILL
		}

		time.Sleep(processPoll)
	}
}

// endSessions asks systemd-logind to end a user's sessions, including the programs that sudo has started in them, and
// not to start the user's services at boot.
func (c *Type) endSessions(ctx context.Context, u sys.User) error {
	for _, request := range []struct{ state, verb string }{
		{"/var/lib/systemd/linger/" + u.Name, "disable-linger"},
		{"/run/systemd/users/" + strconv.Itoa(u.UID), "terminate-user"},
	} {
		_, err := c.sys.Lstat(request.state)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		if err != nil {
			return fmt.Errorf("end the user's sessions: %w", err)
		}

		// The exit status is ignored, because the user may have just logged out.
		if _, err := c.sys.Run(ctx, sys.Command{Argv: []string{"loginctl", request.verb, "--", u.Name}}); err != nil {
			return fmt.Errorf("end the user's sessions: %w", err)
		}
	}

	return nil
}

// listProcesses returns the live processes whose real user is uid. It skips the containers that root has started, where
// the same number is a different user.
func listProcesses(uid int) ([]int, error) {
	ids, err := sys.ProcessIDs()
	if err != nil {
		return nil, err
	}

	var pids []int
	for _, pid := range ids {
		data, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status") // the process may have exited
		status := string(data)

		// A process whose first thread has exited looks like a zombie, although its other threads run.
		isZombie := strings.Contains(status, "\nState:\tZ") && strings.Contains(status, "\nThreads:\t1\n")
		if isZombie || !strings.Contains(status, "\nUid:\t"+strconv.Itoa(uid)+"\t") {
			continue
		}

		// A user needs a new user namespace to create a PID namespace.
		if !isInOtherNamespace(strconv.Itoa(pid), "pid") || isInOtherNamespace(strconv.Itoa(pid), "user") {
			pids = append(pids, pid)
		}
	}

	return pids, nil
}

// isInOtherNamespace reports whether a process is known to have another namespace of some kind than the agent.
func isInOtherNamespace(pid, kind string) bool {
	own, ownErr := os.Readlink("/proc/self/ns/" + kind)
	other, err := os.Readlink("/proc/" + pid + "/ns/" + kind)
	return ownErr == nil && err == nil && own != other
}
