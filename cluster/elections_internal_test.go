package cluster

import (
	"testing"
	"time"
)

func TestElectionsAreCountedUntilAQuietTime(t *testing.T) {
	var l electionLog
	now := time.Now()
	for term := range uint64(5) {
		l.observe(40+term, now)
		l.observe(40+term, now) // the same leader
		now = now.Add(time.Minute)
	}

	if got := l.count(now); got != 4 {
		t.Errorf("%d elections after the first known leader, want 4", got)
	}

	if got := l.count(now.Add(ElectionsWindow - 2*time.Minute)); got != 2 {
		t.Errorf("%d elections are recent, want 2", got)
	}

	if got := l.count(now.Add(ElectionsWindow)); got != 0 {
		t.Errorf("%d elections after a quiet time", got)
	}
}
