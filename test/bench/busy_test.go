//go:build torture

package main

import (
	"context"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/internal/testenv"
)

// Three nodes with default settings share their machine with processes that keep it busy, while clients write 400
// settings a second. The leader must stay. Afterwards, with the machine quiet, the leaders of Muster and of etcd
// with its defaults are killed in turn: the time without a leader depends on the timeouts then, not on luck. Set
// MUSTER_LONG to a duration for a longer run.
func TestLeaderStaysOnBusyMachine(t *testing.T) {
	busy := max(time.Minute, testenv.Long(t))

	t.Chdir(filepath.Join("..", "..")) // where the benchmark runs
	r := &run{options: options{store: storeBolt, bin: testenv.Programs(t)}, dir: t.TempDir()}
	load, err := BuildLoad(t.Context(), r.dir)
	if err != nil {
		t.Fatal(err)
	}

	muster, err := StartMuster(t.Context(), r.bin, filepath.Join(r.dir, "muster"))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range muster.Site.Nodes {
				t.Logf("== %s\n%s", n.Name, n.Tail())
			}
		}

		_ = muster.Stop()
	})

	keepLeader(t, muster, load, busy)
	etcd, err := StartEtcd(t.Context(), filepath.Join(r.dir, "etcd"))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = etcd.Stop() })
	var ours, theirs []time.Duration
	for range 5 {
		ours = append(ours, failOverOf(t, load, muster))
		theirs = append(theirs, failOverOf(t, load, etcd))
	}

	t.Logf("failover: %v, etcd %v", ours, theirs)
	slices.Sort(ours)
	slices.Sort(theirs)
	if ours[2] > theirs[2] {
		t.Errorf("the median failover takes %s, but etcd's takes %s", ours[2], theirs[2])
	}
}

// Each writer sends a request every writeInterval, whether or not the earlier ones have been answered.
const (
	writers       = 4
	writeInterval = writers * time.Second / 400
)

// keepLeader fails the test if there is an election while the machine is busy.
func keepLeader(t *testing.T, muster *Muster, load string, busy time.Duration) {
	t.Helper()
	leader, err := muster.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), busy+5*time.Minute)
	defer cancel()

	probes := make([]*probe, writers)
	for i := range probes {
		node := (leader + i) % len(muster.Addrs())
		if probes[i], err = startProbe(ctx, load, muster, node, "-interval", writeInterval.String()); err != nil {
			t.Fatal(err)
		}
	}

	// All probes prepare together. One that is ready long before the others would fill its pipe.
	for _, p := range probes {
		if _, _, err := p.next(ctx); err != nil {
			t.Fatal(err)
		}
	}

	before, err := muster.Site.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}

	for range 8 * runtime.NumCPU() {
		hog := exec.CommandContext(ctx, "sh", "-c", "while kill -0 $PPID; do :; done") // ends with this process
		if err := hog.Start(); err != nil {
			t.Fatal(err)
		}

		defer func() {
			_ = hog.Process.Kill()
			_ = hog.Wait()
		}()
	}

	var writes, slowest atomic.Int64
	group := errgroup.Group{}
	start := time.Now()
	for _, p := range probes {
		group.Go(func() error {
			for time.Since(start) < busy {
				started, answered, err := p.next(ctx)
				if err != nil {
					return err
				}

				writes.Add(1)
				slowest.Store(max(slowest.Load(), int64(answered.Sub(started)))) // only for the log
			}

			return p.end()
		})
	}

	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}

	after, err := muster.Site.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("%.0f writes a second for %s, the slowest in %s",
		float64(writes.Load())/busy.Seconds(), busy, time.Duration(slowest.Load()))
	if after.Term != before.Term {
		t.Errorf("%d elections in %s, and %s leads instead of %s", after.Term-before.Term, busy, after.Leader, before.Leader)
	}

	if writes.Load() < int64(busy.Seconds())*20 { // a slow machine has less than 100 a second to give
		t.Errorf("only %d writes succeeded: too few for a proof", writes.Load())
	}
}

func failOverOf(t *testing.T, load string, sys Peer) time.Duration {
	t.Helper()
	elapsed, err := failOver(t.Context(), load, sys)
	if err != nil {
		t.Fatal(err)
	}

	return elapsed
}
