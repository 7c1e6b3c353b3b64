package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// seeds returns a generator of seeds: MUSTER_SEED once, or random ones without end.
func seeds(t *testing.T) func() (seed uint64, more bool) {
	t.Helper()
	text := os.Getenv("MUSTER_SEED")
	if text == "" {
		turn := rand.Uint64()
		return func() (uint64, bool) {
			turn++
			return rand.Uint64()&^1 | turn&1, true
		} // alternately even and odd
	}

	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("MUSTER_SEED: %v", err)
	}

	first := true
	return func() (uint64, bool) {
		defer func() { first = false }()
		return seed, first
	}
}

// seedOf returns a generator with MUSTER_SEED or a new seed, which it logs.
func seedOf(t *testing.T) *rand.Rand {
	t.Helper()
	seed, _ := seeds(t)()
	t.Logf("MUSTER_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// fault injects a fault and returns a function that ends it.
type fault struct {
	name string
	do   func(c *clustertest.Cluster, r *rand.Rand) (end func())
}

func kill(c *clustertest.Cluster, nodes ...int) func() {
	for _, i := range nodes {
		c.Kill(i)
	}

	return func() {
		for _, i := range nodes {
			c.Restart(i)
		}
	}
}

// leaderAndOthers returns the leader and the two other nodes.
func leaderAndOthers(c *clustertest.Cluster) (leader, a, b int) {
	l := c.LeaderIndex()
	return l, (l + 1) % 3, (l + 2) % 3
}

// isolateRepeatedly isolates and reconnects a node repeatedly.
func isolateRepeatedly(c *clustertest.Cluster, r *rand.Rand, node int) (end func()) {
	stop := make(chan struct{})
	ended := make(chan struct{})
	up := time.Duration(50+r.IntN(300)) * time.Millisecond
	down := time.Duration(50+r.IntN(300)) * time.Millisecond
	go func() {
		defer close(ended)
		for cut := false; ; cut = !cut {
			d := up
			if cut {
				c.Heal()
			} else {
				c.Isolate(node)
				d = down
			}

			select {
			case <-stop:
				return
			case <-time.After(d):
			}
		}
	}()

	return func() {
		close(stop)
		<-ended
		c.Heal()
	}
}

// slowDisks slows down the disks of nodes.
func slowDisks(c *clustertest.Cluster, d time.Duration, nodes ...int) func() {
	for _, i := range nodes {
		c.SlowDisk(i, d)
	}

	return func() {
		for _, i := range nodes {
			c.SlowDisk(i, 0)
		}
	}
}

// emptyDisk kills a node and starts it with an empty directory. The fault ends when the node has a vote again, since a
// cluster of three survives the loss of only one disk at a time.
func emptyDisk(c *clustertest.Cluster, node int) (end func()) {
	c.Kill(node)
	c.Empty(node)
	c.Restart(node)
	return func() { c.WaitVoters(3) }
}

// membershipFaults returns the faults that empty disks and move clocks.
func membershipFaults(t *testing.T) []fault {
	write := func(c *clustertest.Cluster) {
		poll.Until(t, "a write", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), opLimit)
			defer cancel()
			return c.Leader().Update(ctx, increment("fault")) == nil
		})
	}

	days := func(r *rand.Rand) time.Duration { return time.Duration(1+r.IntN(40)) * 24 * time.Hour }
	return []fault{
		{"a disk is emptied", func(c *clustertest.Cluster, r *rand.Rand) func() { return emptyDisk(c, r.IntN(3)) }},
		{"an emptied node meets one that has missed writes", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, stale, emptied := leaderAndOthers(c)
			c.Kill(stale)
			for range 20 { // the clients write meanwhile, too
				write(c)
			}

			c.Kill(l)
			joined := emptyDisk(c, emptied)
			c.Restart(stale)
			sleep(t, time.Second) // for an election
			return func() {
				c.Restart(l)
				joined()
			}
		}},
		{"the leader's clock jumps ahead and back", func(c *clustertest.Cluster, r *rand.Rand) func() {
			l := c.LeaderIndex()
			d := days(r)
			c.MoveClock(l, d)
			return func() {
				write(c)
				c.MoveClock(l, -d)
			}
		}},
		{"the leader is killed, and the other clocks go back", func(c *clustertest.Cluster, r *rand.Rand) func() {
			l, a, b := leaderAndOthers(c)
			c.MoveClock(a, -days(r))
			c.MoveClock(b, -days(r))
			return kill(c, l)
		}},
	}
}

func faults() []fault {
	ms := func(r *rand.Rand, low, high int) time.Duration {
		return time.Duration(low+r.IntN(high-low)) * time.Millisecond
	}
	return []fault{
		{"leader killed", func(c *clustertest.Cluster, _ *rand.Rand) func() { return kill(c, c.LeaderIndex()) }},
		{"follower killed", func(c *clustertest.Cluster, _ *rand.Rand) func() { return kill(c, c.FollowerIndex()) }},
		{"majority killed", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, a, _ := leaderAndOthers(c)
			return kill(c, a, l)
		}},
		{"all killed", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, a, b := leaderAndOthers(c)
			return kill(c, a, l, b)
		}},
		{"leader isolated", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			c.Isolate(c.LeaderIndex())
			return c.Heal
		}},
		{"follower isolated", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			c.Isolate(c.FollowerIndex())
			return c.Heal
		}},
		{"leader and one follower cannot connect", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, a, _ := leaderAndOthers(c)
			c.Cut(l, a)
			return c.Heal
		}},
		{"the followers cannot connect", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			_, a, b := leaderAndOthers(c)
			c.Cut(a, b)
			return c.Heal
		}},
		{"messages from the leader are lost", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, a, b := leaderAndOthers(c)
			c.CutOneWay(l, a)
			c.CutOneWay(l, b)
			return c.Heal
		}},
		{"messages to the leader are lost", func(c *clustertest.Cluster, _ *rand.Rand) func() {
			l, a, b := leaderAndOthers(c)
			c.CutOneWay(a, l)
			c.CutOneWay(b, l)
			return c.Heal
		}},
		{"leader isolated repeatedly", func(c *clustertest.Cluster, r *rand.Rand) func() {
			return isolateRepeatedly(c, r, c.LeaderIndex())
		}},
		{"follower isolated repeatedly", func(c *clustertest.Cluster, r *rand.Rand) func() {
			return isolateRepeatedly(c, r, c.FollowerIndex())
		}},
		{"the leader's disk is slow", func(c *clustertest.Cluster, r *rand.Rand) func() {
			return slowDisks(c, ms(r, 30, 400), c.LeaderIndex())
		}},
		{"a follower's disk is slow", func(c *clustertest.Cluster, r *rand.Rand) func() {
			return slowDisks(c, ms(r, 30, 400), c.FollowerIndex())
		}},
		{"all disks are slow", func(c *clustertest.Cluster, r *rand.Rand) func() {
			return slowDisks(c, ms(r, 10, 80), 0, 1, 2)
		}},
		{"a slow leader is isolated", func(c *clustertest.Cluster, r *rand.Rand) func() {
			l := c.LeaderIndex()
			fast := slowDisks(c, ms(r, 30, 200), l)
			c.Isolate(l)
			return func() {
				c.Heal()
				fast()
			}
		}},
		{"one follower killed, the other isolated repeatedly", func(c *clustertest.Cluster, r *rand.Rand) func() {
			_, a, b := leaderAndOthers(c)
			restart := kill(c, a)
			still := isolateRepeatedly(c, r, b)
			return func() {
				still()
				restart()
			}
		}},
	}
}

// sleep waits for d or the end of the test.
func sleep(t *testing.T, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-t.Context().Done():
	}
}

// Clients work on all nodes during faults of the network, disks, clocks and processes, and each history is checked.
// The nodes have the same arguments at every start.
// MUSTER_LONG adds rounds until that time has passed, and MUSTER_SEED repeats a round.
func TestLinearizableUnderFaults(t *testing.T) {
	t.Parallel()
	runRounds(t, 1, testenv.Long(t))
}

// runRounds runs at least a number of rounds, for at least a time. Each round uses a new cluster, whose clocks differ
// by minutes. The rounds alternate between the log stores.
func runRounds(t *testing.T, rounds int, atLeast time.Duration) {
	for next, start := seeds(t), time.Now(); rounds > 0 || time.Since(start) < atLeast; rounds-- {
		seed, more := next()
		if !more {
			return
		}

		if !t.Run(fmt.Sprint("MUSTER_SEED=", seed), func(t *testing.T) {
			testRound(t, rand.New(rand.NewPCG(seed, 0)), storeOf(seed))
		}) {
			t.Fatalf("repeat it with MUSTER_SEED=%d", seed)
		}
	}
}

// storeOf returns the log store of a round.
func storeOf(seed uint64) string {
	if seed%2 == 0 {
		return storage.Bolt
	}

	return storage.WAL
}

func testRound(t *testing.T, r *rand.Rand, store string) {
	t.Logf("log store %s", store)
	c := clustertest.New(t, 3, clustertest.Together(), clustertest.WithStore(store),
		clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
			// many elections
			cfg.Timing.Heartbeat = 0
			cfg.Timing.LeaderLease = 0
			cfg.Timing.Multiplier = 1
			cfg.Timing.SnapshotBytes = 64 << 10
			cfg.Timing.TrailingLogs = 64
			cfg.Timing.BufferBytes = 32 << 10 // so that most rows are on disk
		}))

	for i := range 3 {
		c.MoveClock(i, time.Duration(r.IntN(1200)-600)*time.Second)
	}

	l := newLoad(t, c)
	stop := l.run(r)
	terms := map[uint64]bool{}
	list := append(faults(), membershipFaults(t)...)
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	for _, f := range list {
		sleep(t, time.Duration(300+r.IntN(400))*time.Millisecond)
		terms[c.Leader().Store().Term()] = true
		lost := c.DroppedMessages()
		late := c.SlowWrites()
		before := l.writes()
		end := f.do(c, r)
		sleep(t, time.Duration(400+r.IntN(1000))*time.Millisecond)
		end()
		t.Logf("%s: %d sends lost, %d writes to disk late, %d writes meanwhile",
			f.name, c.DroppedMessages()-lost, c.SlowWrites()-late, l.writes()-before)
	}

	poll.Until(t, "a write on each node after the last fault", func() bool {
		for i := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), opLimit)
			err := c.Node(i).Update(ctx, increment("end"))
			cancel()
			if err != nil {
				return false
			}
		}

		return true
	})

	acknowledged := func() (reads, leastWrites int64) {
		return l.acknowledged[opRead].Load(), min(l.acknowledged[opWrite].Load(),
			l.acknowledged[opAppend].Load(), l.acknowledged[opEdit].Load())
	}

	poll.Until(t, "enough operations", func() bool {
		reads, least := acknowledged()
		return reads >= 200 && least >= 100
	})

	stop()
	terms[c.Leader().Store().Term()] = true
	l.finalReads()
	sameState(t, c)
	if wrong, report := l.checkHistories(); wrong > 0 {
		t.Errorf("%d of %d histories are wrong. %s", wrong, len(l.all), report)
	}

	reads, least := acknowledged()
	t.Logf("%d histories, %d reads, %d writes, at least %d of a kind, %d of unknown outcome, %d known by their key, "+
		"%d terms, %d sends lost, %d writes to disk late",
		len(l.all), reads, l.writes(), least, l.unknown.Load(), l.retried.Load(),
		len(terms), c.DroppedMessages(), c.SlowWrites())
	if c.Leader().Store().DiskBytes() == 0 {
		t.Error("no rows are on disk")
	}

	if c.DroppedMessages() < 20 || c.SlowWrites() < 5 || len(terms) < 4 || len(l.all) < 10 {
		t.Error("too few faults or operations, so nothing was tested")
	}
}
