//go:build unix

package serve

import (
	"math"
	"syscall"
)

// openFilesLimit returns how many files this process may open. Go has raised the soft limit to the hard one.
func openFilesLimit() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt32
	}

	return int(min(limit.Cur, math.MaxInt32))
}
