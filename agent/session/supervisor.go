package session

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
)

const (
	hangupGrace = 2 * time.Second // how long a program has to end after each signal
	hangupPoll  = 50 * time.Millisecond
	killTimeout = time.Minute     // after which a process that survives SIGKILL is given up
	readTimeout = 5 * time.Second // for the server to read the rest of a stream that has ended
	reapDelay   = time.Second     // between two searches for orphans that have exited
)

// supervise runs the server, and terminates everything that the session has started if the session is revoked.
// streamEnded must be closed when the stream ends. The calling process must have no other children.
func (s *server) supervise(streamEnded <-chan struct{}) error {
	if err := sys.AdoptOrphans(); err != nil {
		return fmt.Errorf("keep track of the session's processes: %w", err)
	}

	go reapOrphans(s.ctx)
	served := make(chan error, 1)
	go func() { served <- s.serve() }()

	select {
	case <-s.ctx.Done():
	case <-streamEnded:
		// A client can keep the server from reading by flooding it with requests. That must not hide a revocation.
		defer time.AfterFunc(readTimeout, func() { s.end(errRevoked) }).Stop()
		<-s.ctx.Done()
	}

	var err error
	select {
	case err = <-served:
	case <-time.After(hangupGrace):
	}

	if errors.Is(context.Cause(s.ctx), errRevoked) {
		terminateDescendants()
	}

	// Exiting earlier could lose the last output and the reason for the end.
	<-streamEnded
	return err
}

// programs returns the descendants of this process that a shell has started, and the shells themselves. The others,
// which are su, the starters and helper programs, share the Unix session of this process.
func programs() []sys.Process {
	own, _ := unix.Getsid(0) // it can't fail for the caller
	return slices.DeleteFunc(sys.Descendants(os.Getpid()), func(p sys.Process) bool { return p.Session == own })
}

// reapOrphans reaps the programs that this process has adopted, until ctx ends. It can't wait for just any child,
// because that would take the exit status away from os/exec.
func reapOrphans(ctx context.Context) {
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, syscall.SIGCHLD)
	defer signal.Stop(exited)

	for {
		select {
		case <-ctx.Done():
			return
		case <-exited:
		}

		for _, p := range programs() {
			_, _ = syscall.Wait4(p.ID, nil, syscall.WNOHANG|syscall.WALL, nil) // it may still run, or have a parent
		}

		time.Sleep(reapDelay)
	}
}

// terminateDescendants asks all programs to end, kills them after hangupGrace, and returns when this process has no
// children left. It spares su and the starters for another hangupGrace, so that they can close their PAM sessions.
func terminateDescendants() {
	signalAll(programs(), syscall.SIGHUP, syscall.SIGTERM, syscall.SIGCONT)
	for start := time.Now(); sys.HasChildren() && time.Since(start) < killTimeout; time.Sleep(hangupPoll) {
		switch elapsed := time.Since(start); {
		case elapsed > 2*hangupGrace:
			signalAll(sys.Descendants(os.Getpid()), syscall.SIGKILL)
		case elapsed > hangupGrace:
			signalAll(programs(), syscall.SIGKILL)
		}
	}
}

func signalAll(processes []sys.Process, signals ...syscall.Signal) {
	for _, p := range processes {
		for _, signal := range signals {
			_ = syscall.Kill(p.ID, signal) // it may have ended
		}
	}
}
