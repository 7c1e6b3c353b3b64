//go:build unix

package sitedir

import "syscall"

// withoutTerminal returns the attributes of a process that can't open /dev/tty, and so can't wait at a prompt.
func withoutTerminal() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
