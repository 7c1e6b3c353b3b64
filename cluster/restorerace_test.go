package cluster_test

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
)

// Commits reach the log after a restore has read the current state. The restore must start again, so that their
// changes of the cluster's own rows are kept.
func TestRestoreKeepsConcurrentClusterRows(t *testing.T) {
	t.Parallel()
	var armed atomic.Pointer[cluster.Node]
	var added atomic.Int64
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.RaftStore = storage.Bolt // storage.WAL does not allow gaps
		cfg.Now = func() time.Time { // the restore reads the clock before and after it reads the state
			if n := armed.Load(); n != nil && calledFrom("restoreOnce") {
				if k := added.Add(1); k <= 4 {
					if err := cluster.AppendToken(n, fmt.Sprint("late-", k)); err != nil {
						t.Errorf("appending: %v", err)
					}
				}
			}

			return time.Now()
		}
	}))

	n := c.Leader()
	if err := n.Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	backup := saveSnapshot(t, n)
	if err := n.Update(t.Context(), put("x", 2)); err != nil {
		t.Fatal(err)
	}

	armed.Store(n)
	err := n.RestoreSealed(t.Context(), bytes.NewReader(backup), nil)
	armed.Store(nil)
	if err != nil {
		t.Fatal(err)
	}

	if added.Load() < 4 {
		t.Fatalf("the restore read the clock %d times: this test must be adapted", added.Load())
	}

	tokens, err := n.JoinTokens(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	late := 0
	for _, tok := range tokens {
		if strings.HasPrefix(tok.ID, "late-") {
			late++
		}
	}

	if late != 4 {
		t.Errorf("%d of 4 rows are there that were written while the restore was made", late)
	}

	if v, err := n.View(t.Context()); err != nil || count(v, "x") != 1 {
		t.Errorf("x is %d, %v", count(v, "x"), err)
	}

	waitForSameState(t, c)

	// A restore leaves a gap in the log, which is not damage.
	l := c.LeaderIndex()
	c.Kill(l)
	f, err := cluster.OpenDataDir(c.DataDir(l), clustertest.Tables())
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = f.Close() }()

	holes := 0
	err = f.Log(0, 0, func(line cluster.LogLine) error {
		if line.Damage != "" {
			t.Errorf("%+v", line)
		}

		if line.Kind == "absent" {
			holes++
		}

		return nil
	})
	if err != nil || holes != 1 {
		t.Errorf("%d holes, %v", holes, err)
	}
}

// calledFrom reports whether a function with that name is on the stack.
func calledFrom(name string) bool {
	pcs := make([]uintptr, 32)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, "."+name) {
			return true
		}

		if !more {
			return false
		}
	}
}
