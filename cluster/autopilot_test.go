package cluster_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// Under an established leader a new member gets its vote after Stabilization, under a new leader at once.
func TestMemberVotesAfterStabilization(t *testing.T) {
	t.Parallel()
	const stable = 2 * time.Second
	c := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Autopilot.Stabilization = stable
	}))
	sleep(t, 2*stable) // until the leader counts as established
	token, err := c.Node(0).CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	if _, err := open(t, cluster.Config{
		Name:      "late",
		DataDir:   filepath.Join(t.TempDir(), "data"),
		Bootstrap: cluster.Bootstrap{Token: token},
	}); err != nil {
		t.Fatal(err)
	}

	listens := false
	poll.Until(t, "a vote", func() bool {
		s, err := c.Node(0).Status(t.Context())
		if err != nil || len(s.Members) != 2 {
			return false
		}

		listens = listens || (s.Members[0].Name == "late" && !s.Members[0].Voter && s.Members[0].Applied > 0)
		return s.Voters == 2
	})

	if elapsed := time.Since(start); elapsed < stable || !listens {
		t.Errorf("it votes after %s (it was seen without a vote, but with the state: %v), expected no less than %s",
			elapsed, listens, stable)
	}
}

// deadAfter is short for a test, but long enough for a busy machine.
const deadAfter = 5 * time.Second

func removeDeadQuickly() clustertest.Option {
	return clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Autopilot.DeadAfter = deadAfter })
}

func TestDeadMembersAreRemovedWhileQuorumIsSafe(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 4, removeDeadQuickly())
	first := c.FollowerIndex()
	name := c.Node(first).Name()
	c.Kill(first)
	poll.Until(t, "the dead one of four to be removed", func() bool { return len(c.Leader().Members()) == 3 })
	for _, m := range c.Leader().Members() {
		if m.Name == name {
			t.Errorf("%s is a member still", name)
		}
	}

	c.WaitVoters(3)
	second := c.FollowerIndex()
	c.Kill(second)
	for i := range 3 { // wait longer than for the first one
		sleep(t, deadAfter/2)
		if err := c.Leader().Update(t.Context(), put("x", i)); err != nil {
			t.Fatal(err)
		}
	}

	poll.Until(t, "the status of one dead of three", func() bool {
		s, err := c.Leader().Status(t.Context())
		if err == nil && (s.Voters != 3 || s.Healthy) {
			t.Fatalf("one dead of three: %+v", s)
		}

		return err == nil && s.FailureTolerance == 0 // a busy member may not answer at once
	})

	c.Restart(second)
	c.WaitVoters(3)
}

func TestNoMemberIsRemovedWithoutQuorum(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits long for something that must not happen")
	}

	t.Parallel()
	c := clustertest.New(t, 4, removeDeadQuickly())
	a := c.FollowerIndex()
	c.Kill(a)
	b := c.FollowerIndex()
	c.Kill(b)
	sleep(t, deadAfter*3/2)
	c.Restart(a)
	c.Restart(b)
	c.WaitVoters(4)
}
