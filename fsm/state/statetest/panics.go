package statetest

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/panics"
)

// panicObserver is a panics.Observer that calls a function for each panic.
type panicObserver func(panics.Report)

func (f panicObserver) Recovered(r panics.Report) { f(r) }

func (panicObserver) Postponed(string, string, time.Duration) {}

// failingGuard returns a guard with which every recovered panic fails the test.
func failingGuard(t testing.TB) *panics.Guard {
	return panics.NewGuard(panicObserver(func(r panics.Report) {
		t.Errorf("%s: %s\n%s", panics.LogMessage, r.Cause, r.Stack)
	}))
}

// AllowPanics keeps recovered panics from failing the test, and returns their counter.
func (db *DB) AllowPanics() *atomic.Int64 {
	var count atomic.Int64
	db.st.SetGuard(panics.NewGuard(panicObserver(func(panics.Report) { count.Add(1) })))
	return &count
}
