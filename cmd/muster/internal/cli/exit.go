package cli

import (
	"errors"
	"fmt"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// Exit statuses, which muster help exit-codes lists.
const (
	exitDone        = 0
	exitFailed      = 1
	exitDifferences = 2  // success with differences, for --detailed-exitcode
	exitTasksFailed = 3  // a task failed during a wait
	exitWaitOver    = 4  // the work waits for hosts, a window or an approval, or the wait was cut short
	exitConflict    = 6  // the name is taken, the object is in use or in the wrong state
	exitUsage       = 64 // invalid command line or file
	exitUnreachable = 69 // no response, or the cluster has no leader
	exitNotAllowed  = 77 // wrong credentials, or no permission
)

// statusError is an error with a specific exit status.
type statusError struct {
	status  int
	err     error
	printed bool // already printed
}

func (e *statusError) Error() string   { return e.err.Error() }
func (e *statusError) Unwrap() error   { return e.err }
func (e *statusError) ExitStatus() int { return e.status }

// errDifferences ends a successful command that found differences with exit status 2.
var errDifferences = &statusError{exitDifferences, errors.New("there are differences"), true}

func usageError(err error) error { return &statusError{status: exitUsage, err: err} }

func usagef(format string, args ...any) error { return usageError(fmt.Errorf(format, args...)) }

// failedf returns the error of a command whose work has failed on hosts, or won't reach them.
func failedf(format string, args ...any) error {
	return &statusError{status: exitTasksFailed, err: fmt.Errorf(format, args...)}
}

// failedError reports the number of failed tasks or changes after a wait.
func failedError(failed int, what string) error {
	if failed == 1 {
		return failedf("a %s failed", what)
	}

	return failedf("%d %ss failed", failed, what)
}

// unfinishedf returns the error of a command whose work continues without it.
func unfinishedf(format string, args ...any) error {
	return &statusError{status: exitWaitOver, err: fmt.Errorf(format, args...)}
}

// exitStatus returns the exit status for the error of a command.
func exitStatus(err error) int {
	var own interface{ ExitStatus() int }
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, &own):
		return own.ExitStatus()
	case client.IsUnreachable(err):
		return exitUnreachable
	}

	switch model.CodeOf(err) {
	case model.Conflict, model.Changed:
		return exitConflict
	case model.Unauthenticated, model.Reauthenticate, model.Forbidden:
		return exitNotAllowed
	case model.Unavailable, model.Unknown:
		return exitUnreachable
	}

	return exitFailed
}
