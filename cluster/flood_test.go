//go:build load

package cluster_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// The queues for large commits of every node are full.
func TestSmallCommitsOvertakeLargeOnes(t *testing.T) {
	c := clustertest.New(t, 3)
	var bigs, smalls atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	work := func(n *cluster.Node, name string, size int, count *atomic.Int64) {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}

				if err := n.Update(t.Context(), putWide(name, size)); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}

				count.Add(1)
			}
		})
	}

	for i, n := range c.Nodes() {
		for k := range 8 {
			work(n, fmt.Sprint("big", i, k), 200<<10, &bigs)
		}
	}

	poll.Until(t, "the flood", func() bool { return bigs.Load() > 24 })
	b := bigs.Load()
	for i, n := range c.Nodes() {
		work(n, fmt.Sprint("small", i), 100, &smalls)
	}

	poll.Until(t, "small commits", func() bool { return smalls.Load() > 60 })
	waves := float64(bigs.Load()-b) / 24 // in a shared queue, a small commit would wait for all 24 large ones
	close(stop)
	wg.Wait()
	t.Logf("%d big ones while 60 small ones of three clients went by", bigs.Load()-b)
	if waves > 12 {
		t.Errorf("the flood moved by %.0f queues while each small client did 20 commits: these wait behind it", waves)
	}
}

// Each fault must show in the histories, and without faults the histories must be correct.
func TestCheckerDetectsInjectedFaults(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	r := seedOf(t)
	run := func(t *testing.T, l *load) int {
		stop := l.run(r)
		poll.Until(t, "histories", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return len(l.all) > 2*liveObjects && (l.injector.fault == "" || l.injector.injected.Load() >= 5)
		})

		stop()
		l.finalReads()
		wrong, report := l.checkHistories()
		if l.injector.fault == "" && wrong > 0 {
			t.Error(report)
		}

		return wrong
	}

	names := 0
	for _, fault := range []string{"", "stale read", "lost write", "doubled write"} {
		for _, kind := range []opKind{opWrite, opAppend, opEdit} {
			if (fault == "" && kind != opWrite) || (fault == "stale read" && kind == opEdit) {
				continue
			}

			t.Run(fmt.Sprintf("%s %s", fault, kind), func(t *testing.T) {
				l := newLoad(t, c)
				names++
				l.name = fmt.Sprint("cheat-", names, "-")
				l.injector.fault = fault
				l.injector.kind = kind
				l.injector.every = 10
				l.injector.old = map[string]observation{}
				wrong := run(t, l)
				if wrong == 0 && fault != "" {
					t.Errorf("%d faults were injected, but all %d histories are correct", l.injector.injected.Load(), len(l.all))
				}

				t.Logf("%d faults injected, %d of %d histories are wrong", l.injector.injected.Load(), wrong, len(l.all))
			})
		}
	}
}

func TestLinearizableWithEachLogStore(t *testing.T) {
	t.Parallel()
	runRounds(t, 2, 0)
}
