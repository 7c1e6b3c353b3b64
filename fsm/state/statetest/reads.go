package statetest

import "sync"

// Cost counts the reads and writes of a piece of work.
type Cost struct {
	Reads   map[string]int // rows by table, and keys by table and state.KeysSuffix
	Total   int            // sum of Reads
	Commits int
}

// Measure runs f and returns how many rows were read and how many log entries were applied meanwhile. The counts
// include other goroutines that use the store at the same time.
func (db *DB) Measure(f func()) Cost {
	var mu sync.Mutex
	cost := Cost{Reads: map[string]int{}}
	before := db.st.AppliedIndex()
	ended := false
	db.st.OnRead(func(table, _ string, n int) {
		mu.Lock()
		defer mu.Unlock()
		if !ended {
			cost.Reads[table] += n
			cost.Total += n
		}
	})
	defer db.st.OnRead(nil)

	f()
	mu.Lock()
	defer mu.Unlock()

	ended = true
	cost.Commits = int(db.st.AppliedIndex() - before)
	return cost
}
