//go:build !linux

package program

import "os/exec"

// isolate does nothing: a canceled program is killed without its children.
func isolate(*exec.Cmd) {}
