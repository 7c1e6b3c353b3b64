//go:build !linux

package heap

// discard does nothing: servers run on Linux.
func discard([]byte) {}
