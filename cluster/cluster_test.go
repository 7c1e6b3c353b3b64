package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// counter is a row for tests.
type counter = clustertest.Counter

func put(name string, v int) func(*state.Tx) error {
	return func(tx *state.Tx) error { return state.Put(tx, &counter{Name: name, Count: v}) }
}

func increment(name string) func(*state.Tx) error {
	return func(tx *state.Tx) error {
		c, ok := state.Edit[counter](tx, name)
		if !ok {
			c = &counter{Name: name}
		}

		c.Count++
		return state.Put(tx, c)
	}
}

func count(r state.Reader, name string) int {
	c, ok := state.Get[counter](r, name)
	if !ok {
		return 0
	}

	return c.Count
}

func TestAnyNodeWritesAndReads(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	ctx := t.Context()
	for i := range 30 {
		w := c.Node(i % 3)
		r := c.Node((i + 1) % 3)
		if err := w.Update(ctx, put("x", i)); err != nil {
			t.Fatalf("writing on %s: %v", w.Name(), err)
		}

		v, err := r.View(ctx)
		if err != nil {
			t.Fatalf("reading on %s: %v", r.Name(), err)
		}

		if got := count(v, "x"); got != i {
			t.Fatalf("%s read %d after %s had written %d", r.Name(), got, w.Name(), i)
		}
	}
}

func TestUpdateReturnsClosureErrors(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	mine := errors.New("mine")
	err := c.Node(0).Update(t.Context(), func(*state.Tx) error { return mine })
	if err != mine { //nolint:errorlint // the error must come back unwrapped
		t.Errorf("got %v", err)
	}

	if err := c.Node(0).Update(t.Context(), func(*state.Tx) error { return nil }); err != nil {
		t.Errorf("nothing written: %v", err)
	}
}

func TestConflictsAreRetriedOnEveryNode(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	var wg sync.WaitGroup
	for i := range 12 {
		wg.Go(func() {
			for range 10 {
				if err := c.Node(i%3).Update(t.Context(), increment("n")); err != nil {
					t.Errorf("node %d: %v", i%3, err)
				}
			}
		})
	}

	wg.Wait()
	for i := range 3 {
		v, err := c.Node(i).View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if got := count(v, "n"); got != 120 {
			t.Errorf("node %d counts %d of 120", i, got)
		}
	}
}

func TestLeaderKilledUnderLoad(t *testing.T) {
	t.Parallel()
	stores(t, testLeaderKilledUnderLoad)
}

func testLeaderKilledUnderLoad(t *testing.T, store string) {
	c := clustertest.New(t, 3, clustertest.WithStore(store))
	l := c.LeaderIndex()
	var acked, unknown [6]atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for w := range 6 { // two writers on each node, each with its own row
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}

				n := c.Node(w % 3)
				if n == nil {
					return
				}

				switch err := n.Update(t.Context(), increment(fmt.Sprint(w))); model.CodeOf(err) {
				case "":
					acked[w].Add(1)
				case model.Unknown:
					unknown[w].Add(1)
				case model.Unavailable:
				default:
					t.Errorf("writer %d: %v", w, err)
				}
			}
		})
	}

	total := func() (sum int64) {
		for i := range acked {
			sum += acked[i].Load()
		}

		return sum
	}

	poll.Until(t, "load", func() bool { return total() > 100 })
	c.Kill(l)
	before := total()
	poll.Until(t, "load after the kill", func() bool { return total() > before+100 })
	close(stop)
	wg.Wait()
	v, err := c.Node(c.FollowerIndex()).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for w := range acked {
		got := int64(count(v, fmt.Sprint(w)))
		a := acked[w].Load()
		u := unknown[w].Load()
		if got < a || got > a+u {
			t.Errorf("writer %d: %d in the state, %d acknowledged, %d unknown", w, got, a, u)
		}
	}
}

func TestIsolatedLeaderServesNothing(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	if err := c.Leader().Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	l := c.LeaderIndex()
	old := c.Node(l)
	c.Isolate(l)

	// Read and write at once, while it still considers itself the leader.
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()

	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if _, err := old.View(ctx); model.CodeOf(err) != model.Unavailable {
				t.Errorf("reading on the old leader: %v", err)
			}
		})

		wg.Go(func() {
			if err := old.Update(ctx, put("x", 2)); model.CodeOf(err) != model.Unknown &&
				model.CodeOf(err) != model.Unavailable {
				t.Errorf("writing on the old leader: %v", err)
			}
		})
	}

	var next *cluster.Node
	poll.Until(t, "another leader", func() bool {
		next = c.Leader()
		return next != old
	})

	if err := next.Update(t.Context(), put("x", 3)); err != nil {
		t.Fatal(err)
	}

	wg.Wait()
	if got := count(old.Local(), "x"); got == 3 {
		t.Error("the network was not cut")
	}

	c.Heal()
	v, err := old.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if got := count(v, "x"); got != 3 {
		t.Errorf("reads %d after healing", got)
	}
}

func TestDutiesAreFenced(t *testing.T) {
	t.Parallel()
	leads := make(chan *cluster.Lead, 16)
	var running atomic.Int32
	duty := func(ctx context.Context, lead *cluster.Lead) error {
		running.Add(1)
		defer running.Add(-1)

		leads <- lead
		<-ctx.Done()
		return nil
	}

	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Duties = []cluster.NamedDuty{{Name: "test", Run: duty}}
	}))
	first := <-leads
	if err := first.Update(t.Context(), increment("x")); err != nil {
		t.Fatal(err)
	}

	if v, err := first.View(t.Context()); err != nil || count(v, "x") != 1 {
		t.Fatalf("the duty's view: %v", err)
	}

	if err := c.Node(c.FollowerIndex()).TransferLeadership(t.Context(), ""); err != nil {
		t.Fatal(err)
	}

	second := <-leads
	if second.Term <= first.Term || second.Epoch != first.Epoch || first.Epoch == 0 {
		t.Errorf("first %+v, second %+v", first, second)
	}

	if err := first.Update(t.Context(), increment("x")); !errors.Is(err, state.ErrFenced) {
		t.Errorf("a duty of an earlier term wrote: %v", err)
	}

	if _, err := first.View(t.Context()); !errors.Is(err, state.ErrFenced) {
		t.Errorf("a duty of an earlier term read: %v", err)
	}

	poll.Until(t, "the first duty's end", func() bool { return running.Load() == 1 })
	if err := second.Update(t.Context(), increment("x")); err != nil {
		t.Fatal(err)
	}

	// The duty may check just before its term ends, and its commit may reach the log when its node leads again.
	// The state machine must then refuse it.
	old := cluster.NodeOf(first)
	if err := c.Leader().TransferLeadership(t.Context(), old.Name()); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the first leader to lead again", func() bool { return c.Leader() == old })
	undo := cluster.Resume(first)
	err := first.Update(t.Context(), increment("x"))
	undo()
	if !errors.Is(err, state.ErrFenced) {
		t.Errorf("a duty of an earlier term wrote in a later term of its node: %v", err)
	}

	if v, err := old.View(t.Context()); err != nil || count(v, "x") != 2 {
		t.Errorf("x is %d, %v", count(v, "x"), err)
	}
}

func TestRestartFromDisk(t *testing.T) {
	t.Parallel()
	stores(t, testRestartFromDisk)
}

func testRestartFromDisk(t *testing.T, store string) {
	c := clustertest.New(t, 1, clustertest.WithStore(store))
	for range 5 {
		if err := c.Node(0).Update(t.Context(), increment("x")); err != nil {
			t.Fatal(err)
		}
	}

	if err := c.Node(0).Snapshot(); err != nil {
		t.Fatal(err)
	}

	if err := c.Node(0).Update(t.Context(), increment("x")); err != nil {
		t.Fatal(err)
	}

	epoch := c.Node(0).Store().Epoch()
	c.Kill(0)
	c.Restart(0)
	v, err := c.Node(0).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if got := count(v, "x"); got != 6 {
		t.Errorf("%d of 6 after the restart", got)
	}

	if v.Epoch() != epoch || epoch == 0 {
		t.Errorf("epoch %d, was %d", v.Epoch(), epoch)
	}
}

func TestJoiningNodeGetsSnapshot(t *testing.T) {
	t.Parallel()
	stores(t, testJoiningNodeGetsSnapshot)
}

func testJoiningNodeGetsSnapshot(t *testing.T, store string) {
	c := clustertest.New(t, 1, clustertest.WithStore(store), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.TrailingLogs = 1
	}))
	for i := range 50 {
		if err := c.Node(0).Update(t.Context(), put(fmt.Sprint(i), i)); err != nil {
			t.Fatal(err)
		}
	}

	if err := c.Node(0).Snapshot(); err != nil {
		t.Fatal(err)
	}

	n := c.Node(c.Add())
	v, err := n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for i := range 50 {
		if got := count(v, fmt.Sprint(i)); got != i {
			t.Errorf("row %d is %d", i, got)
		}
	}
}

func TestRemoveAndLeave(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	f := c.FollowerIndex()
	name := c.Node(f).Name()
	c.Kill(f)
	if err := c.Node(c.FollowerIndex()).Remove(t.Context(), name, false); err != nil {
		t.Fatal(err)
	}

	c.WaitVoters(2)
	if err := c.Leader().Remove(t.Context(), name, false); model.CodeOf(err) != model.NotFound {
		t.Errorf("removing it again: %v", err)
	}

	l := c.LeaderIndex()
	if err := c.Node(l).Leave(t.Context(), false); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the end of its leadership", func() bool { return !c.Node(l).IsLeader() })
	c.Kill(l)
	c.WaitVoters(1)
	if err := c.Leader().Leave(t.Context(), false); model.CodeOf(err) != model.Conflict ||
		!strings.Contains(err.Error(), "only member") {
		t.Errorf("the last one left: %v", err)
	}
}

func TestStatusShowsDeadMembers(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	f := c.FollowerIndex()
	c.Kill(f)

	// On a busy machine the remaining two may hold an election meanwhile.
	var s *cluster.Status
	poll.Until(t, "a leader and two that answer", func() bool {
		var err error
		if s, err = c.Node(c.FollowerIndex()).Status(t.Context()); err != nil {
			t.Fatal(err)
		}

		alive := 0
		for _, m := range s.Members {
			if m.Alive {
				alive++
			}
		}

		return s.Leader != "" && alive == 2 && s.FailureTolerance >= 0 // both need a moment to become healthy
	})

	if s.FailureTolerance != 0 || s.Voters != 3 || s.Term == 0 || s.Epoch == 0 {
		t.Errorf("status %+v", s)
	}

	for i, m := range s.Members {
		if m.Alive == (i == f) || m.Alive == (m.Error != "") || strings.Contains(m.Error, "not done") ||
			m.Leader != (m.Name == s.Leader) {
			t.Errorf("member %+v", m)
		}
	}
}

// The other nodes have election timeouts of an hour, so only a transfer makes one of them lead.
func TestShutdownHandsOver(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		if i > 0 {
			cfg.Timing.Heartbeat = time.Hour
			cfg.Timing.LeaderLease = time.Hour
		}
	}))

	if l := c.LeaderIndex(); l != 0 {
		t.Fatalf("node %d leads: this test must be adapted", l)
	}

	old := c.Node(0)
	if err := old.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the next leader", func() bool { return c.Node(1).IsLeader() || c.Node(2).IsLeader() })
	if err := c.Leader().Update(t.Context(), put("x", 1)); err != nil {
		t.Error(err)
	}
}

// The next leader needs longer to store its vote than an election takes. The transfer must neither fail nor be
// given up.
func TestHandOverToNodeWithSlowDisk(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.SlowWrite = time.Hour
	}))
	for range 3 {
		f := c.FollowerIndex()
		c.SlowDisk(f, 120*time.Millisecond) // three writes: the term, and two for the vote
		if err := c.Node((f+1)%3).TransferLeadership(t.Context(), c.Node(f).Name()); err != nil {
			t.Errorf("handing over to %s: %v", c.Node(f).Name(), err)
		}

		c.SlowDisk(f, 0) // another node may have replaced such a slow leader already
		if err := c.Node(f).Update(t.Context(), increment("x")); err != nil {
			t.Error(err)
		}
	}

	if c.SlowWrites() == 0 {
		t.Error("no write was slow, so nothing was tested")
	}
}

// A follower reads and writes on a leader whose connections were cut silently. The requests must continue on
// the next leader instead of waiting for their timeout.
func TestRequestsFollowLeaderChange(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.Attempt = 5 * time.Minute
	}))
	l, f, _ := leaderAndOthers(c)
	n := c.Node(f)
	if err := n.Update(t.Context(), put("x", 1)); err != nil { // opens connections to the leader
		t.Fatal(err)
	}

	c.Isolate(l)
	ctx, cancel := context.WithTimeout(t.Context(), 2*clustertest.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := n.Update(ctx, increment("x")); err != nil {
				t.Errorf("a write that went to the old leader: %v", err)
			}
		})

		wg.Go(func() {
			if _, err := n.View(ctx); err != nil {
				t.Errorf("a read that asked the old leader: %v", err)
			}
		})
	}

	wg.Wait()
	if n.Store().Term() == c.Node(l).Store().Term() {
		t.Fatal("there was no other leader, so nothing was tested")
	}

	v, err := n.View(ctx)
	if err != nil {
		t.Fatal(err)
	}

	if got := count(v, "x"); got != 9 {
		t.Errorf("8 writes after the first make %d", got)
	}

	c.Heal()
}

// The node is asked right after its start, before it has a row.
func TestStatusShowsNodeWithoutRow(t *testing.T) {
	t.Parallel()
	n, err := open(t, cluster.Config{Name: "alone", DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	s, err := n.Status(t.Context())
	if err != nil || len(s.Members) != 1 || !s.Members[0].Alive || s.Members[0].CertExpires.IsZero() {
		t.Errorf("%+v, %v", s, err)
	}
}
