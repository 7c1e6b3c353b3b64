//go:build !linux

package freeport

// claim always succeeds, since only Linux has the abstract sockets that reserve ports across processes.
func claim(int) (bool, error) { return true, nil }
