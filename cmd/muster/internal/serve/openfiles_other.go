//go:build !unix

package serve

import "math"

// openFilesLimit returns a large number: this system has no such limit.
func openFilesLimit() int { return math.MaxInt32 }
