package storage

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// slowWriteMemory is how long a slow write counts as a problem of the disk.
const slowWriteMemory = 30 * time.Second

// longWrite is the duration from which a write counts toward DiskMonitor.Saturated.
const longWrite = 250 * time.Millisecond

// DiskMonitor tracks a disk's free space and how long writes to the log take.
type DiskMonitor struct {
	slow     time.Duration            // a longer write is slow
	reserve  int64                    // free bytes below which the disk is nearly full; 0: NearlyFull decides
	synced   func(took time.Duration) // may be nil
	begin    time.Time
	writing  atomic.Int64              // start of the current write, since begin; 0: none
	written  atomic.Int64              // end of the last write, since begin
	probing  atomic.Int64              // start of the current Storage.Probe, since begin; 0: none
	lastSlow atomic.Pointer[slowWrite] // the last slow one
	full     atomic.Pointer[string]    // why the disk is nearly full; nil if it is not
	low      atomic.Bool               // see Low

	lastLow   atomic.Pointer[time.Time] // when the disk was last found to be low
	noReserve atomic.Bool               // see NoReserve

	recent atomic.Pointer[[3]time.Duration] // durations of the last writes, the newest first
	streak atomic.Int64                     // nanoseconds spent in consecutive long writes; see streakWith
}

type slowWrite struct {
	ended   time.Time
	elapsed time.Duration
}

// time runs and measures a write to the log. Raft writes from one goroutine.
func (w *DiskMonitor) time(f func() error) error {
	start := max(time.Since(w.begin), 1)
	if w.isIdle() {
		w.streak.Store(0)
	}

	w.writing.Store(int64(start))
	err := f()
	w.written.Store(int64(time.Since(w.begin)))
	w.writing.Store(0)
	elapsed := time.Since(w.begin) - start
	if w.synced != nil {
		w.synced(elapsed)
	}

	if elapsed < longWrite {
		w.streak.Store(0)
	} else {
		w.streak.Store(int64(w.streakWith(elapsed)))
	}

	recent := [3]time.Duration{elapsed}
	if old := w.recent.Load(); old != nil {
		copy(recent[1:], old[:])
	}

	w.recent.Store(&recent)
	if elapsed > w.slow {
		w.lastSlow.Store(&slowWrite{time.Now(), elapsed})
	}

	return err
}

// RecentWrites returns the shortest and the mean duration of the last three writes to the log. Both are 0 until there
// have been three.
func (w *DiskMonitor) RecentWrites() (shortest, mean time.Duration) {
	recent := w.recent.Load()
	if recent == nil || recent[2] == 0 {
		return 0, 0
	}

	return slices.Min(recent[:]), (recent[0] + recent[1] + recent[2]) / 3
}

// Saturated reports whether consecutive long writes have together taken as much time as one stuck write. One quick
// write, or an equally long time without any, ends the saturation.
func (w *DiskMonitor) Saturated() bool {
	streak := time.Duration(w.streak.Load())
	start := time.Duration(w.writing.Load())
	if current := time.Since(w.begin) - start; start != 0 && current >= longWrite {
		streak = w.streakWith(current)
	}

	return streak >= w.slow && !w.isIdle()
}

// streakWith returns the streak after one more write. A single write can't saturate the disk, however long it takes.
func (w *DiskMonitor) streakWith(write time.Duration) time.Duration {
	return time.Duration(w.streak.Load()) + min(write, w.slow/2)
}

func (w *DiskMonitor) isIdle() bool {
	return w.writing.Load() == 0 && time.Since(w.begin)-time.Duration(w.written.Load()) > w.slow
}

// Stuck returns how long the current write has taken if that is too long, or else 0.
func (w *DiskMonitor) Stuck() time.Duration {
	at := w.writing.Load()

	// A slow probe doesn't matter if the log was written in the meantime.
	if probe := w.probing.Load(); probe > w.written.Load() && (at == 0 || probe < at) {
		at = probe
	}

	if at == 0 {
		return 0
	}

	if d := time.Since(w.begin) - time.Duration(at); d > w.slow {
		return d
	}

	return 0
}

// Blocked returns why the node should not serve requests, or "".
func (w *DiskMonitor) Blocked() string {
	if d := w.Stuck(); d > 0 {
		return fmt.Sprintf("a write to the disk has been running for %s", d.Round(time.Second))
	}

	if p := w.full.Load(); p != nil {
		return *p
	}

	return ""
}

// Problem returns why the node should not lead, or "": either it cannot serve requests, or a recent write was
// slow.
func (w *DiskMonitor) Problem() string {
	if b := w.Blocked(); b != "" {
		return b
	}

	if l := w.lastSlow.Load(); l != nil && time.Since(l.ended) < slowWriteMemory {
		return fmt.Sprintf("a write to the raft log took %s", l.elapsed.Round(time.Millisecond))
	}

	return ""
}

// NearlyFull reports whether less than 64 MiB of a disk are free, or less than 2 % of a small one.
func NearlyFull(free, total int64) bool { return free < min(64<<20, total/50) }

// Needed returns how many bytes must stay free on a disk of size total that holds a state of the given size. Receiving
// or restoring a snapshot writes two more copies of the state, and a compaction at most one. The remainder is for the
// log.
func Needed(state, total int64) int64 { return 2*state + margin(total) }

func margin(total int64) int64 { return min(1<<30, total/10) }

// Capacity returns the size of the largest state that leaves the Needed space on a disk of size total.
func Capacity(total int64) int64 { return (total - margin(total)) / 3 }

// ReserveShare returns how many bytes each organization may still add once a disk has less than the Needed space.
func ReserveShare(total int64) int64 { return margin(total) / 32 }

// HasReserve reports whether a disk that has less than the Needed space can still take small writes.
func HasReserve(free, total int64) bool { return free >= margin(total)/2 }

// Low reports whether the disk had less than the needed space at the last SetSpace.
func (w *DiskMonitor) Low() bool { return w.low.Load() }

// LowWithin reports whether the disk was low at any time within the last period.
func (w *DiskMonitor) LowWithin(period time.Duration) bool {
	last := w.lastLow.Load()
	return last != nil && time.Since(*last) < period
}

// NoReserve reports whether the disk had no room even for small writes at the last SetSpace.
func (w *DiskMonitor) NoReserve() bool { return w.noReserve.Load() }

// SetSpace sets the results of Low and NoReserve for a state of the given size, and reports whether Low has changed.
func (w *DiskMonitor) SetSpace(state, free, total int64) (changed bool) {
	low := free < Needed(state, total)
	if low {
		w.lastLow.Store(new(time.Now()))
	}

	w.noReserve.Store(!HasReserve(free, total))
	return w.low.Swap(low) != low
}

// Check updates the free space. It returns why the disk is nearly full, or "", and whether that has changed.
func (w *DiskMonitor) Check(free, total int64) (full string, changed bool) {
	low := NearlyFull(free, total)
	if w.reserve > 0 {
		low = free < w.reserve
	}

	wasFull := w.full.Load() != nil
	if !low {
		w.full.Store(nil)
		return "", wasFull
	}

	full = fmt.Sprintf("the disk is nearly full: %d KiB of %d MiB are free", free>>10, total>>20)
	w.full.Store(&full)
	return full, !wasFull
}
