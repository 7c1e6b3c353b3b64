package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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

// procNumber returns the number after a name in a file of /proc/PID.
func procNumber(pid int, file, name string) (n float64, err error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, fmt.Errorf("%s of process %d (this needs Linux): %w", name, pid, err)
	}

	_, rest, _ := strings.Cut(string(b), name+":")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		return 0, fmt.Errorf("%s of process %d (this needs Linux): %w", name, pid, err)
	}

	return n, nil
}

// peakResident returns the most resident memory that a process has had, in MiB.
func peakResident(pid int) (float64, error) {
	kib, err := procNumber(pid, "status", "VmHWM")
	return kib / 1024, err
}

// processorTime returns the processor time of a process, user and system.
func processorTime(pid int) (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &ts); err != nil { // the clock of clock_getcpuclockid(3)
		return 0, fmt.Errorf("the processor time of process %d (this needs Linux): %w", pid, err)
	}

	return time.Duration(ts.Nano()), nil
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
