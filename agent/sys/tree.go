package sys

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	killTimeout = 30 * time.Second // after which a process that ignores SIGKILL is given up
	killPoll    = 20 * time.Millisecond
)

// ErrStillRunning is wrapped by the error of Run if processes of a program have survived SIGKILL, as they do while they
// wait for a hung disk.
var ErrStillRunning = errors.New("it could not be stopped")

// AdoptOrphans makes this process the parent of its descendants whose parents exit. No descendant can then get out of
// sight, neither with a new Unix session nor by moving to another systemd unit, as su does.
func AdoptOrphans() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// waitForTree reaps all children of this process until the program with the given id has exited, and returns its exit
// status. If ctx ends first, waitForTree stops all descendants, and returns an error once they are gone.
func waitForTree(ctx context.Context, program int, grace time.Duration) (int, error) {
	exited := make(chan syscall.WaitStatus, 1)
	isEmpty := make(chan struct{})
	go func() {
		for {
			var status syscall.WaitStatus
			id, err := syscall.Wait4(-1, &status, syscall.WALL, nil)
			if errors.Is(err, syscall.ECHILD) {
				close(isEmpty)
				return
			}

			if id == program {
				exited <- status
				return
			}
		}
	}()

	select {
	case status := <-exited:
		return shellStatus(status), nil
	case <-isEmpty:
		return 0, errors.New("its exit status was lost")
	case <-ctx.Done():
	}

	if err := stopDescendants(grace); err != nil {
		return 0, err
	}

	return 0, context.Cause(ctx)
}

// stopDescendants sends SIGTERM to all descendants of this process, and SIGKILL to those that remain after grace. What
// they start in order to clean up gets no SIGTERM.
func stopDescendants(grace time.Duration) error {
	signalDescendants(syscall.SIGTERM, syscall.SIGCONT)
	for start := time.Now(); HasChildren(); time.Sleep(killPoll) {
		if time.Since(start) < grace {
			continue
		}

		left := signalDescendants(syscall.SIGKILL)
		if time.Since(start) > grace+killTimeout {
			return fmt.Errorf("%w: the processes %v still run", ErrStillRunning, left[:min(len(left), 10)])
		}
	}

	return nil
}

// signalDescendants returns the ids of the processes that it has signaled.
func signalDescendants(signals ...syscall.Signal) (ids []int) {
	for _, process := range Descendants(os.Getpid()) {
		ids = append(ids, process.ID)
		for _, signal := range signals {
			_ = syscall.Kill(process.ID, signal) // it may have ended
		}
	}

	return ids
}

// HasChildren reaps the children that have exited, and reports whether others remain. Unlike a list from /proc, this
// can't miss a process that keeps forking.
func HasChildren() bool {
	for {
		id, err := syscall.Wait4(-1, nil, syscall.WNOHANG|syscall.WALL, nil)
		if id <= 0 {
			return !errors.Is(err, syscall.ECHILD)
		}
	}
}
