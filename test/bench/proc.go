package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/muster-hq/muster/test/site"
)

// resident returns the resident memory of a process in MB.
func resident(pid int) (float64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, fmt.Errorf("the agent's memory (this needs Linux): %w", err)
	}

	return parseStatus(string(b))
}

func parseStatus(text string) (float64, error) {
	_, rest, _ := strings.Cut(text, "VmRSS:")
	var kib float64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0, fmt.Errorf("/proc/PID/status has no VmRSS: %w", err)
	}

	return kib * 1024 / megabyte, nil
}

// peakResident returns the most resident memory that a process has had, in MiB.
func peakResident(pid int) (float64, error) {
	kib, err := site.ProcNumber(pid, "status", "VmHWM")
	return kib / 1024, err
}

// loadAverage returns the machine's load over the last minute, which shows whether other work disturbs a measurement.
func loadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}

	load, _, _ := strings.Cut(string(text), " ")
	return load
}
