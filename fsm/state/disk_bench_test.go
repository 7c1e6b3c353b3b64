package state_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// BenchmarkRowsOnDisk reads more rows than the caches hold.
func BenchmarkRowsOnDisk(b *testing.B) {
	db := statetest.NewOptions(b, diskOptions(b, 8<<20))
	const rows = 50_000
	putJobs(b, db, 0, rows, 500)
	db.Store().FlushForTest()
	v := db.Local()
	for b.Loop() {
		if _, ok := state.Get[job](v, fmt.Sprintf("%06d", rand.IntN(rows))); !ok {
			b.Fatal("a row is missing")
		}
	}
}

// BenchmarkUploadGiB stores 1 GiB of contents, and reports the most memory that the process had meanwhile.
func BenchmarkUploadGiB(b *testing.B) {
	var peak uint64
	for b.Loop() {
		db := statetest.NewOptions(b, diskOptions(b, 0))
		for n := range 256 {
			_, err := statetest.PutContent(b.Context(), db, "a", randomContent(byte(n), 4<<20))
			must(b, err)
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			peak = max(peak, m.Sys-m.HeapReleased)
		}

		must(b, db.Store().Close())
	}

	b.ReportMetric(float64(peak>>20), "peak-MiB")
}
