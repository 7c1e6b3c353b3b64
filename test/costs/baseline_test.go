package costs

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the baselines in testdata")

// tolerance is the factor by which a count may differ from its baseline.
const tolerance = 1.15

// cost holds the counts of one operation by their unit, such as "commits".
type cost map[string]int64

// countAllocations returns the number of heap allocations of the whole process during f. The tests of this package
// therefore don't run in parallel.
func countAllocations(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.Mallocs - before.Mallocs)
}

// pauseCollector finishes a garbage collection, and prevents more until resume is called. The cleanups that follow a
// collection allocate in the background, and a large operation leaves enough of them to double a small one's count.
func pauseCollector() (resume func()) {
	percent := debug.SetGCPercent(-1)
	runtime.GC()
	for hasPendingCleanups() {
		runtime.Gosched()
	}

	return func() { debug.SetGCPercent(percent) }
}

func hasPendingCleanups() bool {
	samples := []metrics.Sample{{Name: "/gc/cleanups/queued:cleanups"}, {Name: "/gc/cleanups/executed:cleanups"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() > samples[1].Value.Uint64()
}

func exceeds(count, reference int64) bool { return float64(count) > tolerance*float64(reference) }

// compareWithBaseline fails the test if the costs, by operation, differ from those in a file in testdata. An improvement
// fails too, because a baseline that is too high would hide the next regression.
func compareWithBaseline(t *testing.T, file string, costs map[string]cost) {
	t.Helper()
	path := filepath.Join("testdata", file)
	if *update {
		writeBaseline(t, path, costs)
		return
	}

	const remedy = "If that is intended, run go test ./test/costs -update"
	baseline := readBaseline(t, path)
	for _, name := range slices.Sorted(maps.Keys(costs)) {
		for unit, count := range costs[name] {
			want := baseline[name][unit]
			if exceeds(count, want) || exceeds(want, count) {
				t.Errorf("%s: %d %s, but the baseline is %d. %s", name, count, unit, want, remedy)
			}
		}
	}
}

func readBaseline(t *testing.T, path string) (baseline map[string]cost) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	if err := json.Unmarshal(data, &baseline); err != nil {
		t.Fatalf("%s: %v", path, err)
	}

	return baseline
}

func writeBaseline(t *testing.T, path string, costs map[string]cost) {
	t.Helper()
	data, err := json.MarshalIndent(costs, "", "  ")
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(path, append(data, '\n'), 0o644); err != nil {
		t.Fatal(err)
	}
}
