//go:build !unix

package sitedir

import "syscall"

// withoutTerminal returns no attributes, because Ansible doesn't run on this system.
func withoutTerminal() *syscall.SysProcAttr { return nil }
