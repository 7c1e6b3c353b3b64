package heap

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// The floor is a fraction of the available memory, within bounds in bytes.
const (
	floorDivisor = 8
	minFloor     = 64 << 20
	maxFloor     = 256 << 20
)

// adjustInterval is how long GOGC may be out of date. A cleanup can't take the place of the timer: it misses a
// collection that is already running, and the heap then grows to gigabytes with the GOGC of a small one.
const adjustInterval = 20 * time.Millisecond

const (
	defaultPercent = 100     // of GOGC
	smallestHeap   = 4 << 20 // the runtime scales this by GOGC, and never collects below the result
)

// Floor lets a small heap grow to a minimum size between collections, until release is called. Without it, a busy node
// with a small heap spends much of its CPU time collecting garbage. A heap larger than half the floor is collected as
// usual. Floor works by adjusting GOGC for the whole process, and does nothing if GOGC or GOMEMLIMIT is set.
func Floor() (release func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}

	memory, err := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)()
	if err != nil {
		memory = 0 // unknown, so use the minimum
	}

	f := &floor{bytes: floorOf(memory)}
	f.adjust()
	return f.release
}

// floorOf returns the floor for the available memory, both in bytes.
func floorOf(memory uint64) uint64 {
	return min(max(memory/floorDivisor, minFloor), maxFloor)
}

type floor struct {
	mu    sync.Mutex
	bytes uint64 // 0 after release
}

// adjust sets GOGC for the live heap of the last collection, and runs again after adjustInterval.
func (f *floor) adjust() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.bytes == 0 {
		return
	}

	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gogc:percent"}}
	metrics.Read(samples)
	if percent := percentFor(samples[0].Value.Uint64(), f.bytes); percent != samples[1].Value.Uint64() {
		debug.SetGCPercent(int(percent)) //nolint:gosec // at most 6,300
	}

	time.AfterFunc(adjustInterval, f.adjust)
}

func (f *floor) release() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.bytes != 0 {
		f.bytes = 0
		debug.SetGCPercent(defaultPercent)
	}
}

// percentFor returns the GOGC with which a live heap grows to the floor. Both are in bytes.
func percentFor(live, floor uint64) uint64 {
	return max(100*floor/max(live, smallestHeap), 100+defaultPercent) - 100
}
