package heap

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestFloorIsBounded(t *testing.T) {
	for memory, want := range map[uint64]uint64{0: 64 << 20, 1 << 30: 128 << 20, 2 << 30: 256 << 20, 1 << 40: 256 << 20} {
		if got := floorOf(memory); got != want {
			t.Errorf("%d MiB of memory get a floor of %d MiB, want %d", memory>>20, got>>20, want>>20)
		}
	}
}

func TestFloorDelaysCollectionsOfASmallHeapOnly(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(defaultPercent)) // the test may have inherited GOGC

	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	collect := func() (goal, live uint64) {
		runtime.GC()
		samples := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/live:bytes"}}
		metrics.Read(samples)
		return samples[0].Value.Uint64(), samples[1].Value.Uint64()
	}

	atFloor := func() bool {
		goal, _ := collect()
		return goal > minFloor*9/10 && goal < maxFloor*11/10
	}

	release := Floor()
	defer release()

	poll.Until(t, "a small heap may grow to the floor", atFloor)
	large := make([]byte, maxFloor)
	poll.Until(t, "a large heap may only double", func() bool {
		goal, live := collect()
		return goal < live*21/10
	})

	runtime.KeepAlive(large)
	poll.Until(t, "the heap is small again", atFloor)
	release()
	if atFloor() {
		t.Error("the floor holds after its release")
	}

	t.Setenv("GOGC", "100")
	defer Floor()()
	if atFloor() {
		t.Error("the floor holds though GOGC is set")
	}
}

// With the GOGC of a small heap, the next collection of a large one is gigabytes away, so the floor can't wait for it.
func TestFloorFollowsACollectionThatRunsWhileItIsAdjusted(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(defaultPercent))

	runtime.GC()
	f := &floor{bytes: minFloor}
	f.adjust()
	defer f.release()

	// On a busy node, the adjustment for one collection is late enough to meet the next, which the pointers prolong.
	f.mu.Lock()
	runtime.GC()
	large := make([]*byte, minFloor/2)
	f.mu.Unlock()

	poll.Until(t, "a goal of twice the large heap", func() bool {
		samples := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/live:bytes"}}
		metrics.Read(samples)
		goal := samples[0].Value.Uint64()
		live := samples[1].Value.Uint64()
		return live > minFloor && goal < live*21/10
	})

	runtime.KeepAlive(large)
}
