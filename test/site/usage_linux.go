package site

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ProcNumber returns the number after a name in a file of /proc/PID.
func ProcNumber(pid int, file, name string) (n float64, err error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, fmt.Errorf("%s of process %d: %w", name, pid, err)
	}

	_, rest, _ := strings.Cut(string(b), name+":")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		return 0, fmt.Errorf("%s of process %d: %w", name, pid, err)
	}

	return n, nil
}

// CPUTime returns the processor time of a process, user and system.
func CPUTime(pid int) (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &ts); err != nil { // the clock of clock_getcpuclockid(3)
		return 0, fmt.Errorf("the processor time of process %d: %w", pid, err)
	}

	return time.Duration(ts.Nano()), nil
}

// DiskUse returns the bytes of the files below a directory. Hard links count once.
func DiskUse(dir string) (size float64, err error) {
	seen := map[uint64]bool{}
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err != nil { // a file that was deleted meanwhile
			return nil //nolint:nilerr // it uses no space
		}

		if stat, ok := info.Sys().(*syscall.Stat_t); ok && !seen[stat.Ino] {
			seen[stat.Ino] = true
			size += float64(stat.Blocks * 512)
		}

		return nil
	})

	return size, err
}

// CPUTime returns the processor time of the program since its first start.
func (p *Process) CPUTime() (time.Duration, error) {
	p.mu.Lock()
	earlier := p.cpuTime
	p.mu.Unlock()
	if !p.Running() {
		return earlier, nil
	}

	current, err := CPUTime(p.Pid())
	return earlier + current, err
}
