package heap

import (
	"os"
	"runtime"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// The size of the ballast is a fraction of the available memory, within bounds in bytes. Without it, a busy node with a small heap
// spends much of its processor time on collections. The garbage of a busy node grows by as much as the ballast.
const (
	ballastDivisor = 32
	minBallast     = 32 << 20
	maxBallast     = 256 << 20
)

// Ballast makes collections less frequent until release is called. It allocates a block that counts as live heap but is never
// written, so it uses no physical memory. It does nothing if GOGC or GOMEMLIMIT is set.
func Ballast() (release func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	memory, err := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)()
	if err != nil {
		memory = 0 // unknown, so use the minimum
	}
	ballast := make([]byte, ballastSize(memory))
	discard(ballast)
	return func() { runtime.KeepAlive(ballast) }
}

// ballastSize returns the size of the ballast for the available memory, both in bytes.
func ballastSize(memory uint64) uint64 {
	return min(max(memory/ballastDivisor, minBallast), maxBallast)
}
