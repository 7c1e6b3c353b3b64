package serve

import (
	"os"
	"strings"
	"time"
)

// clockFileVariable names a file with a duration, such as 24h, that is added to the node's clock. It is only for tests:
// Linux has one wall clock for all processes, and a static program can't preload a library that fakes it.
const clockFileVariable = "MUSTER_TEST_CLOCK_FILE"

// wallClock returns the function with which the cluster reads this machine's clock.
func wallClock() func() time.Time {
	path := os.Getenv(clockFileVariable)
	if path == "" {
		return time.Now
	}

	return func() time.Time {
		// Without a file or a duration in it, the clock is correct.
		text, _ := os.ReadFile(path)
		offset, _ := time.ParseDuration(strings.TrimSpace(string(text)))

		// Drop the monotonic reading, which would move too. A real clock that is set doesn't affect it.
		return time.Now().Round(0).Add(offset)
	}
}
