package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// ElectionsWindow is the time over which elections are counted.
const ElectionsWindow = 15 * time.Minute

// electionLog counts the changes of leader that this node has observed. Every node keeps its own, so the count survives
// a change of leader.
type electionLog struct {
	mu    sync.Mutex
	term  uint64 // the last one with a leader; 0: none since the start of this node
	times []time.Time
	total atomic.Uint64 // also those before ElectionsWindow
}

// observe records that a term has a leader.
func (l *electionLog) observe(term uint64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != 0 && term > l.term {
		l.times = append(l.recent(now), now)
		l.total.Add(1)
	}

	l.term = max(l.term, term)
}

// count returns the number of elections within ElectionsWindow.
func (l *electionLog) count(now time.Time) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.recent(now))
}

func (l *electionLog) recent(now time.Time) []time.Time {
	l.times = slices.DeleteFunc(l.times, func(t time.Time) bool { return now.Sub(t) > ElectionsWindow })
	return l.times
}
