package day

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	resultsDir = "../../bench"
	idleName   = "Idle for 30 seconds"
	// profilesVariable names a directory for CPU profiles of each node and operation.
	profilesVariable = "MUSTER_DAY_PROFILES"
)

// The columns of a day's results.
const (
	elapsedColumn = iota
	cpuColumn
	memoryColumn
	latencyColumn
)

// BenchmarkDay saves a report for each size. The last part compares the saved reports, so sizes can run separately.
func BenchmarkDay(b *testing.B) {
	for _, hosts := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint(hosts), func(b *testing.B) { measureDay(b, fmt.Sprint("day", hosts), config{hosts: hosts}) })
	}

	b.Run("rabbitmq", func(b *testing.B) { measureDay(b, "dayrabbitmq", config{hosts: 1000, hasRabbitMQ: true}) })
	b.Run("targets", compareDays)
}

func measureDay(b *testing.B, section string, cfg config) {
	results := report.New(section, "")
	results.Columns = []string{"Elapsed, s", "CPU time of all nodes, s", "Memory of a node, MB", "Other tenants, ms"}

	cfg.tenants = 20
	d := newDay(install(b, cfg))
	tenants := d.startTenants()
	idle := operation{name: idleName, do: func() { sleep.For(b.Context(), 30*time.Second) }}
	for i, op := range slices.Concat([]operation{d.enrollment(), idle}, d.operations(), []operation{d.failover()}) {
		stopProfiles := d.saveProfiles(fmt.Sprintf("%s-%02d", section, i))
		values := d.measure(op.do, tenants)
		stopProfiles()
		b.Logf("%s: %.1f", op.name, values)
		results.Rows = append(results.Rows, report.Row{Name: op.name, Values: values, Holds: true})
		if op.check != nil {
			op.check()
		}
	}

	d.waitUntilSettled()
	size, err := site.DiskUse(filepath.Join(d.site.Nodes[0].Dir, "data"))
	must(b, err)
	b.Logf("the first node's data directory has %.0f MB", size/1e6)
	saveResults(b, results)
}

func saveResults(b *testing.B, results report.Report) {
	must(b, results.Print(os.Stdout))
	if !b.Failed() {
		must(b, results.Save(resultsDir))
	}
}

// measure calls do, and returns a value for each column.
func (in *installation) measure(do func(), tenants *latencies) []float64 {
	values := make([]float64, latencyColumn+1)
	for _, node := range in.site.Nodes {
		// Writing 5 resets the peak of the resident memory; see proc_pid_clear_refs(5).
		must(in.t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", node.Pid()), []byte("5"), 0))
	}

	before := in.cpuTime()
	tenants.take()
	start := time.Now()
	do()
	values[elapsedColumn] = time.Since(start).Seconds()
	values[cpuColumn] = (in.cpuTime() - before).Seconds()
	values[latencyColumn] = report.Quantile(tenants.take(), 0.99)

	for _, node := range in.site.Nodes {
		if node.Running() {
			kib, err := site.ProcNumber(node.Pid(), "status", "VmHWM")
			must(in.t, err)
			values[memoryColumn] = max(values[memoryColumn], kib*1024/1e6)
		}
	}

	return values
}

func (in *installation) cpuTime() (sum time.Duration) {
	for _, node := range in.site.Nodes {
		used, err := node.CPUTime()
		must(in.t, err)
		sum += used
	}

	return sum
}

// saveProfiles saves a CPU profile of each node every few seconds until stop is called, if profilesVariable is set.
// "go tool pprof" merges the files that you pass to it.
func (in *installation) saveProfiles(prefix string) (stop func()) {
	dir := os.Getenv(profilesVariable)
	ctx, cancel := context.WithCancel(in.t.Context())
	var savers sync.WaitGroup
	for i, node := range in.site.Nodes {
		savers.Go(func() {
			for n := 0; dir != "" && ctx.Err() == nil; n++ {
				profile, err := in.getProfile(i, "profile?seconds=2")
				if err != nil { // the node was killed
					return
				}

				file := filepath.Join(dir, fmt.Sprintf("%s-%s-%03d.pprof", prefix, node.Name, n))
				if err := os.WriteFile(file, profile, 0o600); err != nil {
					in.t.Error(err)
				}
			}
		})
	}

	return func() {
		cancel()
		savers.Wait()
	}
}

func (in *installation) getProfile(node int, path string) ([]byte, error) {
	response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/debug/pprof/%s", in.profiles[node], path))
	if err != nil {
		return nil, err
	}

	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

// compareDays judges the saved results for 10,000 hosts.
func compareDays(b *testing.B) {
	small, err := report.Load(resultsDir, "day1000")
	must(b, err)
	large, err := report.Load(resultsDir, "day10000")
	must(b, err)

	results := report.New("daytargets", "Compared with")
	results.Commit = large.Commit
	cell := func(of report.Report, name string, column int) []float64 {
		row, ok := of.Find(name)
		if !ok {
			b.Fatalf("%s has no row %s", of.Section, name)
		}

		return row.Values[column : column+1]
	}

	for _, row := range large.Rows {
		results.Rows = append(results.Rows, report.Compare(row.Name+", CPU seconds",
			cell(large, row.Name, cpuColumn), cell(small, row.Name, cpuColumn), report.AtMost(12)))
	}

	results.Rows = append(results.Rows, report.Compare("Other tenants during `muster apply`, against idle, ms",
		cell(large, applyName, latencyColumn), cell(large, idleName, latencyColumn), report.AtMost(2)))
	saveResults(b, results)
}
