// Package heap tunes the garbage collector for the phases of a server.
package heap

import (
	"os"
	"runtime/debug"
)

// loadingPercent is GOGC while a program loads long-lived data. Almost all allocations survive then, so frequent
// collections cost time and free nothing. The heap still stays within its size in normal use.
const loadingPercent = 400

// Loading makes collections less frequent until done is called. The setting applies to the whole process, so calls must
// not overlap. It does nothing if GOGC or GOMEMLIMIT is set.
func Loading() (done func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}

	before := debug.SetGCPercent(loadingPercent)
	return func() { debug.SetGCPercent(before) }
}
