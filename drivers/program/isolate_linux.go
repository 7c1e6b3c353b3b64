package program

import (
	"os/exec"
	"syscall"
)

// isolate arranges for the program to be killed when the server dies, and for its whole process group to be killed when
// the command is canceled.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
