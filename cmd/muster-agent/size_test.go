package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// The agent runs on every host. The budgets for its size and its start leave about a quarter of headroom, so that they
// catch a heavy dependency and not a bug fix.
const (
	binaryBudget = 24 // MB
	initBudget   = 3  // MB that packages allocate before main, which count against memoryBudget
	memoryBudget = 25 // MB, resident, idle, with 200 watched resources
)

// releaseBinary returns the path of the built agent and its size in megabytes.
func releaseBinary(tb testing.TB) (path string, size float64) {
	tb.Helper()
	path = filepath.Join(testenv.Programs(tb), "muster-agent")
	info, err := os.Stat(path)
	if err != nil {
		tb.Fatal(err)
	}

	return path, float64(info.Size()) / (1 << 20)
}

func TestBinarySize(t *testing.T) {
	t.Parallel()
	exe, size := releaseBinary(t)
	t.Logf("%.1f MB", size)
	if size > binaryBudget {
		t.Errorf("the agent has %.1f MB on disk, and its budget is %d MB: look for a heavy new dependency, "+
			"and if the agent needs it, raise binaryBudget in size_test.go", size, binaryBudget)
	}

	cmd := exec.Command(exe, "--help")
	cmd.Env = []string{"GODEBUG=inittrace=1"}
	trace, err := cmd.CombinedOutput()
	allocated := 0
	for _, m := range regexp.MustCompile(`clock, (\d+) bytes`).FindAllStringSubmatch(string(trace), -1) {
		n, _ := strconv.Atoi(m[1])
		allocated += n
	}

	if err != nil || allocated == 0 {
		t.Fatalf("tracing the start of the agent: %v\n%s", err, trace)
	}

	t.Logf("%d bytes allocated at the start", allocated)
	if allocated > initBudget<<20 {
		t.Errorf("the packages allocate %d bytes at the start, and their budget is %d MB: initialize large values "+
			"on first use, or raise initBudget in size_test.go\n%s", allocated, initBudget, trace)
	}
}

// BenchmarkIdleMemory measures the resident memory and processor time of an idle agent that watches 200 files.
func BenchmarkIdleMemory(b *testing.B) {
	exe, size := releaseBinary(b)
	o := agenttest.Start(b)
	p := startBinary(b, exe, "run", "--bus", o.URL, "--token-file", o.TokenFile(),
		"--state", b.TempDir(), "--root", b.TempDir())
	var steps []wire.Step
	for i := range 200 {
		steps = append(steps, file(b, fmt.Sprintf("/f%d", i), strings.Repeat(fmt.Sprint(i, "\n"), 500)))
	}

	order := o.Order(o.WaitForAgent(), 1, steps...)
	poll.Until(b, "the agent on the bus", func() bool {
		if len(o.Presence()) == 0 {
			return false
		}

		o.Send(order)
		return true
	})

	poll.Until(b, "200 files", func() bool { return o.Completed(order) })
	waitIdle(freeMemoryDelay + 3*time.Second) // until the last Watch has started and garbage was collected
	before := cpu(b, p.cmd.Process.Pid)
	idle := 10 * time.Second
	waitIdle(idle)
	used := cpu(b, p.cmd.Process.Pid) - before
	memory := rss(b, p.cmd.Process.Pid)
	for b.Loop() {
		_ = rss(b, p.cmd.Process.Pid)
	}

	b.ReportMetric(memory, "MB-resident")
	b.ReportMetric(100*used.Seconds()/idle.Seconds(), "%core")
	b.ReportMetric(size, "MB-binary")
	if memory > memoryBudget {
		b.Errorf("the budget for idle memory is %d MB", memoryBudget)
	}
}

func waitIdle(d time.Duration) {
	timer := time.NewTimer(d)
	<-timer.C
}

// rss returns the resident memory of a process in megabytes.
func rss(tb testing.TB, pid int) float64 {
	tb.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		tb.Skipf("this system has no /proc to measure with: %v", err)
	}

	_, rest, _ := strings.Cut(string(data), "VmRSS:")
	var kb float64
	if _, err := fmt.Sscan(rest, &kb); err != nil {
		tb.Fatal(err)
	}

	return kb / 1024
}

// cpu returns the processor time of a process, with a resolution of 10 ms.
func cpu(tb testing.TB, pid int) time.Duration {
	tb.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		tb.Fatal(err)
	}

	fields := strings.Fields(string(data[strings.LastIndexByte(string(data), ')')+1:]))
	var user, system int64
	if _, err := fmt.Sscan(fields[11]+" "+fields[12], &user, &system); err != nil {
		tb.Fatal(err)
	}

	return time.Duration(user+system) * 10 * time.Millisecond
}
