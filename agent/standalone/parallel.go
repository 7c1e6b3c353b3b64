package standalone

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// firstFailure calls try concurrently with the numbers from 0 to n-1, and stops once a call returns false. It returns
// the lowest number for which that happened, or n.
func firstFailure(n int, try func(i int) bool) int {
	var next atomic.Int64
	var mu sync.Mutex
	var wg sync.WaitGroup
	first := n
	for range min(n, runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if !try(i) {
					next.Store(int64(n))
					mu.Lock()
					first = min(first, i)
					mu.Unlock()
				}
			}
		})
	}

	wg.Wait()
	return first
}
