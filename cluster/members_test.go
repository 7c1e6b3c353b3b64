package cluster_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// The removed node stops as soon as it knows that it was removed, while the leader's disk is slow and has other
// writes to store.
func TestOneOfTwoMembersContinuesAfterRemoval(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name           string
		leader, leaves bool // what is removed, and whether by itself
	}{
		{"follower is removed", false, false},
		{"leader is removed", true, false},
		{"follower leaves", false, true},
		{"leader leaves", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			nodes := clustertest.New(t, 2)
			l := nodes.LeaderIndex()
			gone := nodes.Node(1 - l)
			stays := nodes.Node(l)
			if c.leader {
				gone, stays = stays, gone
			}

			for i := range 2 {
				nodes.SlowDisk(i, 200*time.Millisecond) // the change of members takes a while
			}

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			for range 4 {
				go func() {
					for ctx.Err() == nil {
						_ = stays.Update(ctx, put("load", 1))
					}
				}()
			}

			go func() {
				<-gone.Done()
				_ = gone.Abort()
			}()

			remove := func() error { return stays.Remove(t.Context(), gone.Name(), false) }
			if c.leaves {
				remove = func() error { return gone.Leave(t.Context(), false) }
			}

			if err := remove(); err != nil {
				t.Fatal(err)
			}

			if c.leaves {
				_ = gone.Abort()
			}

			if err := stays.Update(t.Context(), put("x", 1)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestRemovalThatLeavesNoMajorityNeedsForce(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.LongAttempts())
	l := c.LeaderIndex()
	dead := (l + 1) % 3
	live := (l + 2) % 3
	deadName := c.Node(dead).Name()
	c.Kill(dead)
	for what, err := range map[string]error{
		"removing the other follower": c.Node(l).Remove(t.Context(), c.Node(live).Name(), false),
		"the follower leaving":        c.Node(live).Leave(t.Context(), false),
		"the leader leaving":          c.Node(l).Leave(t.Context(), false),
	} {
		if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "1 of 2 voters") ||
			!strings.Contains(err.Error(), deadName+" does not answer") {
			t.Errorf("%s: %v", what, err)
		}
	}

	if err := c.Node(live).Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	if err := c.Node(l).Remove(t.Context(), c.Node(live).Name(), true); err != nil {
		t.Fatal(err)
	}

	c.Kill(live)
	c.Restart(dead)
	c.WaitVoters(2)
	if err := c.Node(dead).Update(t.Context(), put("x", 2)); err != nil {
		t.Error(err)
	}
}

func TestLeadershipIsNotTransferredToDeadMember(t *testing.T) {
	t.Parallel()

	// Each failed transfer takes 15 election timeouts.
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Timing.Multiplier = 4 }))
	l := c.LeaderIndex()
	dead := (l + 1) % 3
	name := c.Node(dead).Name()
	c.Kill(dead)
	for i := range 3 {
		if err := c.Leader().Update(t.Context(), put("x", i)); err != nil { // the dead one lacks it
			t.Fatal(err)
		}

		if err := c.Leader().TransferLeadership(t.Context(), name); model.CodeOf(err) != model.Conflict ||
			!strings.Contains(err.Error(), name+" does not answer") {
			t.Errorf("to the dead member: %v", err)
		}

		old := c.Leader()
		if err := old.TransferLeadership(t.Context(), ""); err != nil {
			t.Errorf("to any member: %v", err)
		}

		poll.Until(t, "the other leader", func() bool { return c.Leader() != old })
	}
}
