//go:build !linux

package site

import "os/exec"

// StartChild calls cmd.Start. Only Linux can kill the program when this process ends.
func StartChild(cmd *exec.Cmd) error { return cmd.Start() }
