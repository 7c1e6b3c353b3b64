package session

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/sys"
)

// StartArgument follows Command in the arguments of the process that calls StartShell.
const StartArgument = "start"

// The descriptors that the starter inherits, in addition to the shell's standard input. The agent's binary is passed as
// a descriptor, because an upgrade may replace the file, and the account may have no access to its path.
const (
	fdBinary = 3 + iota
	fdControl
	fdReport
	fdStdout
	fdStderr
	fdSFTPInput
	fdSFTPOutput

	inheritedBinary = "/proc/self/fd/3"
)

// startRequest is the first message on fdControl. The numbers of signals for the shell follow.
type startRequest struct {
	Shell, Home string
	Command     []byte // empty for a login shell; JSON would damage a string that is not UTF-8
	SFTP        bool
	Terminal    bool
	Locale, Env []string // the variables from PAM take precedence over Locale, and Env over those
	Context     string   // for SELinux; "" keeps the current one
}

// exit says how a shell has ended. The starter writes it to fdReport.
type exit struct {
	Status int
	Signal syscall.Signal // 0 unless a signal ended the shell
	Core   bool
}

// StartShell is the main function of the starter, which su runs as the session's account after it has opened a PAM
// session. The starter runs the account's shell as sshd does, and reports how it ended. See DESIGN.md.
func StartShell() error {
	for fd := fdBinary; fd <= fdStderr; fd++ {
		syscall.CloseOnExec(fd)
	}

	control := json.NewDecoder(os.NewFile(fdControl, "control"))
	var request startRequest
	if err := control.Decode(&request); err != nil {
		return errors.New("the agent starts this command by itself: to open a session, use muster ssh")
	}

	sys.ResetOOMScore()
	cmd := shellCommand(request)
	if err := os.Chdir(request.Home); err != nil {
		// This is sshd's message, in which the C library capitalizes the reason.
		reason := errors.Unwrap(err).Error()
		reason = strings.ToUpper(reason[:1]) + reason[1:]
		fmt.Fprintf(cmd.Stderr, "Could not chdir to home directory %s: %s\n", request.Home, reason)
		_ = os.Chdir("/") // the shell works in any directory
	}

	runtime.LockOSThread() // the context is set for one thread
	if request.Context != "" {
		if err := setSELinuxContext(request.Context); err != nil {
			return fmt.Errorf("enter the SELinux context %s: %w", request.Context, err)
		}
	}

	if err := cmd.Start(); err != nil {
		return err
	}

	go func() {
		var signal syscall.Signal
		for control.Decode(&signal) == nil {
			_ = syscall.Kill(-cmd.Process.Pid, signal) // it may have ended
		}
	}()

	if err := cmd.Wait(); cmd.ProcessState == nil {
		return err
	}

	status := cmd.ProcessState.Sys().(syscall.WaitStatus)
	result := exit{Status: status.ExitStatus()}
	if status.Signaled() {
		result = exit{Signal: status.Signal(), Core: status.CoreDump()}
	}

	_ = json.NewEncoder(os.NewFile(fdReport, "report")).Encode(result) // the session may have ended first
	return nil
}

// shellCommand prepares the account's shell. It is a login shell only if there is no command, because what a profile
// prints would become part of the command's output.
func shellCommand(request startRequest) *exec.Cmd {
	name := filepath.Base(request.Shell)
	cmd := &exec.Cmd{
		Path:        request.Shell,
		Args:        []string{"-" + name},
		Env:         slices.Concat(request.Locale, os.Environ(), request.Env),
		Stdin:       os.Stdin,
		Stdout:      os.NewFile(fdStdout, "stdout"),
		Stderr:      os.NewFile(fdStderr, "stderr"),
		SysProcAttr: &syscall.SysProcAttr{Setsid: true, Setctty: request.Terminal},
	}

	if len(request.Command) > 0 {
		cmd.Args = []string{name, "-c", string(request.Command)}
	}

	if request.SFTP {
		syscall.CloseOnExec(fdSFTPInput)
		syscall.CloseOnExec(fdSFTPOutput)
		cmd.ExtraFiles = []*os.File{
			os.NewFile(fdBinary, "binary"), os.NewFile(fdSFTPInput, "input"), os.NewFile(fdSFTPOutput, "output"),
		}
	}

	return cmd
}
