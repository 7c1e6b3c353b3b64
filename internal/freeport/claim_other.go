//go:build !linux

package freeport

// claim always succeeds, since only Linux has the abstract sockets that reserve ports across processes.
func claim(int) (bool, error) { return true, nil }

// holdForks does nothing: here, opening a socket may itself need the lock that it would take.
func holdForks() (release func()) { return func() {} }
