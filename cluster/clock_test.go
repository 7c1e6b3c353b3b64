package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// Each node has another clock and leads once. The time follows the middle clock, and never goes back.
func TestTimeNeverGoesBackWhenClocksDiffer(t *testing.T) {
	t.Parallel()
	skews := []time.Duration{0, 5 * time.Hour, -7 * time.Hour}
	c := clustertest.New(t, 3, clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(skews[i]) }
	}))
	var latest time.Time

	// see returns the time of a write and of a read on a node.
	see := func(i int) time.Time {
		t.Helper()
		var at time.Time
		if err := c.Node(i).Update(t.Context(), func(tx *state.Tx) error {
			at = tx.Now()
			return increment("x")(tx)
		}); err != nil {
			t.Fatal(err)
		}

		v, err := c.Node(i).View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if stamped := c.Node(i).Store().Now(); stamped.Before(latest) ||
			v.Now().Before(stamped) || at.Add(time.Minute).Before(latest) {
			t.Errorf("node %d: the closure saw %s, the entry is stamped %s, a read says %s; before it was %s",
				i, at, stamped, v.Now(), latest)
		}

		if d := v.Now().Sub(at).Abs(); d > time.Minute {
			t.Errorf("node %d: the closure saw a time %s from the leader's: its own clock, or an old one", i, d)
		}

		latest = v.Now()
		return latest
	}

	all := func() {
		t.Helper()
		for i := range 3 {
			see(i)
		}
	}

	lead := func(i int) {
		t.Helper()
		if err := c.Leader().TransferLeadership(t.Context(), c.Node(i).Name()); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "the next leader", func() bool { return c.LeaderIndex() == i })
		for j := range 3 { // they use the former leader's time until they contact the new one
			if _, err := c.Node(j).View(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		all()
	}

	all()
	if d := time.Until(latest).Abs(); d > time.Minute {
		t.Errorf("the first leader's clock is right, but the time is %s off", d)
	}

	lead(1)
	if d := time.Until(latest); d.Abs() > time.Minute {
		t.Errorf("only the leader's clock is 5 h ahead, but the time is %s off", d)
	}

	for _, i := range []int{2, 0} {
		lead(i)
		before := see(i)
		sleep(t, 300*time.Millisecond)
		if d := see(i).Sub(before); d < 250*time.Millisecond || d > time.Minute {
			t.Errorf("led by node %d, %s have passed in 300 ms", i, d)
		}
	}

	// A restarted node does not use its own clock before it knows the leader's time.
	c.Kill(2)
	c.Restart(2)
	see(2)
	c.Kill(1)
	c.Restart(1)
	see(1)
}

func TestTimeThatIsAheadIsReportedAndCanBeReset(t *testing.T) {
	t.Parallel()
	const month = 30 * 24 * time.Hour
	c := clustertest.New(t, 3, clustertest.LongAttempts(), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		// A leader that is lost in a reset stops.
		cfg.Timing.Heartbeat = 5 * time.Second
		cfg.Timing.LeaderLease = 5 * time.Second
	}))

	l, f, down := leaderAndOthers(c)
	expectProblem := func(text string) {
		t.Helper()
		s, err := c.Node(f).Status(t.Context())
		if got := strings.Join(s.Problems, "\n"); err != nil || !strings.Contains(got, text) ||
			(got == "") != (text == "") || (got != "" && s.Healthy) {
			t.Errorf("the status is %+v, %v; want the problem %q", s, err, text)
		}
	}

	expectRefusal := func(i int, text string) {
		t.Helper()
		if err := c.Node(i).ResetTime(t.Context()); model.CodeOf(err) != model.Conflict ||
			!strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}

	expectRefusal(f, "not ahead")
	c.MoveClock(l, month)
	expectProblem("the clock of " + c.Node(l).Name() + " is 30 days ahead")
	expectRefusal(l, "only 1 of 3 voters confirm")
	c.MoveClock(f, month)
	waitForTime(t, c, month)
	mustPut(t, c, "x", 1)
	expectEverywhere(t, c, "x", 1) // all nodes know the wrong time
	c.MoveClock(l, -month)
	c.MoveClock(f, -month)
	expectProblem("the cluster's time is 30 days ahead")

	for _, n := range c.Nodes() {
		poll.Until(t, "the corrected clocks", func() bool { return time.Until(cluster.MajorityClock(n)) < time.Minute })
	}

	c.Kill(down)
	if err := c.Node(f).ResetTime(t.Context()); err != nil {
		t.Fatal(err)
	}

	c.Restart(down)
	expectEverywhere(t, c, "x", 1)
	expectProblem("")
	for _, i := range []int{l, down} { // no node remembers the wrong time when it leads
		if err := c.Node(i).TransferLeadership(t.Context(), c.Node(i).Name()); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "the next leader", func() bool { return c.LeaderIndex() == i })
		mustPut(t, c, "y", i)
		if d := time.Until(c.Node(i).Store().Now()); d.Abs() > time.Hour {
			t.Errorf("led by node %d, the time is %s off", i, d)
		}
	}
}

// clusterTimeOffset returns how far the time of a write on the leader is from the right time.
func clusterTimeOffset(t *testing.T, c *clustertest.Cluster) time.Duration {
	t.Helper()
	var stamped time.Time
	poll.Until(t, "a write", func() bool {
		leader := c.Leader()
		err := leader.Update(t.Context(), increment("clock"))
		stamped = leader.Store().Now()
		return err == nil
	})

	return time.Until(stamped)
}

func waitForTime(t *testing.T, c *clustertest.Cluster, offset time.Duration) {
	t.Helper()
	poll.Until(t, "the cluster's time to follow the clocks", func() bool {
		return (clusterTimeOffset(t, c) - offset).Abs() < time.Minute
	})
}

func TestOneWrongClockDoesNotMoveTheTime(t *testing.T) {
	t.Parallel()
	for name, offset := range map[string]time.Duration{"ahead": day, "behind": -day} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, 3, clustertest.LongAttempts())
			expectRightTime := func(when string) {
				t.Helper()
				if d := clusterTimeOffset(t, c); d.Abs() > time.Minute {
					t.Fatalf("%s, the time is %s off", when, d)
				}
			}

			wrong, right, dead := leaderAndOthers(c)
			putAndMark(t, c, 1)
			c.MoveClock(wrong, offset)
			expectRightTime("after a step of the leader's clock")

			must(t, c.Node(right).TransferLeadership(t.Context(), c.Node(right).Name()))
			err := c.Node(right).TransferLeadership(t.Context(), c.Node(wrong).Name())
			if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "its clock is") {
				t.Errorf("a transfer to the wrong clock: %v", err)
			}

			// The node with the wrong clock has the longer log, so it wins the election after the restart.
			c.Kill(right)
			expectRightTime("after an election")
			c.Kill(dead)
			c.Kill(wrong)
			c.Restart(wrong)
			c.Restart(right)
			expectRightTime("after a start with one right and one wrong clock")
			if c.LeaderIndex() != wrong {
				t.Error("the node with the wrong clock does not lead")
			}
		})
	}
}

func TestTimeFollowsAllClocksAfterLongDowntime(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i := range 3 {
		c.Kill(i)
		c.MoveClock(i, 90*day)
	}

	c.Restart(0)
	c.Restart(1)
	if d := clusterTimeOffset(t, c) - 90*day; d.Abs() > time.Minute {
		t.Errorf("the first write is %s off", d)
	}
}
