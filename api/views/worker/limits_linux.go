package worker

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/api/views"
)

// maxProcessorSeconds ends a worker whose server has died.
const maxProcessorSeconds = 60

// limitProcess sets hard kernel limits on this process's memory and CPU time, and disables core dumps. The memory limit
// is views.MaxMemory on top of what the process already uses.
func limitProcess() error {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return err
	}

	var usedKiB uint64
	_, data, _ := strings.Cut(string(status), "VmData:")
	if _, err := fmt.Sscan(data, &usedKiB); err != nil {
		return fmt.Errorf("read VmData: %w", err)
	}

	limit := func(resource int, n uint64) error {
		return syscall.Setrlimit(resource, &syscall.Rlimit{Cur: n, Max: n})
	}

	// If the machine runs out of memory, the kernel should kill the worker, not the server. This is best effort.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	return errors.Join(limit(syscall.RLIMIT_DATA, usedKiB<<10+views.MaxMemory),
		limit(syscall.RLIMIT_CPU, maxProcessorSeconds), limit(syscall.RLIMIT_CORE, 0))
}
