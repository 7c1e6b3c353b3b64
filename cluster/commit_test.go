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

func putWide(name string, size int) func(*state.Tx) error {
	return func(tx *state.Tx) error {
		return state.Put(tx, &clustertest.LargeRow{Name: name, Text: strings.Repeat("w", size)})
	}
}

func has(v *state.View, name string) bool {
	_, ok := state.Get[clustertest.LargeRow](v, name)
	return ok
}

func TestTooLargeCommitIsRefused(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i, n := range c.Nodes() {
		large := putWide(fmt.Sprint("large", i), state.MaxLargeCommit-1024)
		if err := n.Update(t.Context(), func(tx *state.Tx) error {
			tx.AllowLarge()
			return large(tx)
		}); err != nil {
			t.Errorf("a large commit on node %d: %v", i, err)
		}

		if err := n.Update(t.Context(), putWide(fmt.Sprint("fits", i), state.MaxCommit-1024)); err != nil {
			t.Errorf("the largest commit on %s: %v", n.Name(), err)
		}

		err := n.Update(t.Context(), func(tx *state.Tx) error {
			if err := state.Put(tx, &counter{Name: "beside it", Count: 1}); err != nil {
				return err
			}

			return putWide("beyond", state.MaxCommit)(tx)
		})
		if model.CodeOf(err) != model.TooLarge || !strings.Contains(err.Error(), fmt.Sprint(state.MaxCommit)) ||
			!strings.Contains(err.Error(), "split the change") {
			t.Errorf("on %s: %v", n.Name(), err)
		}
	}

	for _, n := range c.Nodes() {
		v, err := n.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if has(v, "beyond") || count(v, "beside it") != 0 {
			t.Errorf("%s holds a part of what was refused", n.Name())
		}

		for i := range 3 {
			if !has(v, fmt.Sprint("fits", i)) {
				t.Errorf("%s lacks the largest commit of node %d", n.Name(), i)
			}
		}
	}
}

// blockedCluster returns a cluster whose leader's log is blocked until release is called. The leader keeps its
// leadership.
func blockedCluster(
	t *testing.T, timing func(*cluster.Timing),
) (c *clustertest.Cluster, leader, follower int, release func()) {
	t.Helper()
	c = clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.SlowWrite = time.Hour
		cfg.Timing.Progress = time.Hour
		timing(&cfg.Timing)
	}))

	leader = c.LeaderIndex()
	follower = c.FollowerIndex()
	return c, leader, follower, c.HoldDisk(leader)
}

// The queue is filled from a follower and on the leader, while the leader's log is blocked.
func TestFullQueueRefusesWithRetryAfter(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"leader", "follower"} {
		t.Run(at, func(t *testing.T) {
			c, l, f, release := blockedCluster(t, func(tm *cluster.Timing) { tm.QueueBytes = 256 << 10 })
			n := c.Node(l)
			if at == "follower" {
				n = c.Node(f)
			}

			var wg sync.WaitGroup
			var done sync.Map
			var refused atomic.Int64
			var pause atomic.Int64
			for i := range 200 {
				wg.Go(func() {
					name := fmt.Sprint("w", i)
					err := n.Update(t.Context(), putWide(name, 8<<10))
					var me *model.Error
					switch {
					case err == nil:
						done.Store(name, true)
					case errors.As(err, &me) && me.Code == model.Unavailable:
						refused.Add(1)
						pause.Store(int64(me.RetryAfter))
						done.Store(name, false)
					default:
						t.Errorf("%s: %v", name, err)
					}
				})
			}

			poll.Until(t, "refusals", func() bool { return refused.Load() > 50 })
			if time.Duration(pause.Load()) <= 0 {
				t.Error("a refusal does not say when to come back")
			}

			release()
			wg.Wait()
			v, err := n.View(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			taken := 0
			done.Range(func(name, ok any) bool {
				if has(v, name.(string)) != ok.(bool) {
					t.Errorf("%s: acknowledged %v, in the state %v", name, ok, !ok.(bool))
				}

				if ok.(bool) {
					taken++
				}

				return true
			})

			if taken < 10 {
				t.Errorf("%d were taken: the queue holds nothing", taken)
			}

			if err := n.Update(t.Context(), putWide("afterwards", 8<<10)); err != nil {
				t.Errorf("once the log moves again: %v", err)
			}
		})
	}
}

// Deadlines of a follower's clients pass while the leader's log is blocked. Commits that were not proposed by
// then are reported as not done, and are not done later either.
// It is not parallel: a refusal must return before the client's deadline, or the outcome is unknown.
func TestForwardedCommitIsDroppedAfterDeadline(t *testing.T) {
	c, _, f, release := blockedCluster(t, func(*cluster.Timing) {})
	n := c.Node(f)
	var wg sync.WaitGroup
	var mu sync.Mutex
	outcomes := map[string]model.Code{}
	sum := map[model.Code]int{}

	// More than can be in flight. The deadline must leave time for the leader's response on a busy machine.
	for round := 0; sum[model.Unavailable] < 10 && round < 5; round++ {
		for i := range 64 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second<<round)
				defer cancel()

				name := fmt.Sprint("w", round, "-", i)
				err := n.Update(ctx, putWide(name, 12<<10))
				mu.Lock()
				defer mu.Unlock()
				outcomes[name] = model.CodeOf(err)
				sum[outcomes[name]]++
			})
		}

		wg.Wait()
	}

	release()
	poll.Until(t, "the log to move", func() bool { return n.Update(t.Context(), increment("x")) == nil })
	v, err := n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for name, code := range outcomes {
		if code == model.Unavailable && has(v, name) {
			t.Errorf("%s was reported as not done, but it is", name)
		}
	}

	if sum[model.Unavailable] < 10 || sum[model.Unavailable]+sum[model.Unknown] != len(outcomes) {
		t.Errorf("outcomes: %v", sum)
	}
}

// The response to an applied commit is lost, so it is sent again.
func TestRepeatedCommitTakesEffectOnce(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i, n := range c.Nodes() {
		name := fmt.Sprint("x", i)
		tries := 0
		err := n.UpdateWithFaults(t.Context(), nil, func(try int) bool {
			tries++
			return try < 3
		}, increment(name))
		if err != nil {
			t.Fatal(err)
		}

		v, err := n.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		// An election adds tries.
		if got := count(v, name); got != 1 || tries < 4 {
			t.Errorf("after %d tries, the counter is %d, want at least 4 tries and 1", tries, got)
		}
	}
}

// The leader dies between the commit and its response.
func TestRepeatedCommitTakesEffectOnceAfterLeaderChange(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	l := c.LeaderIndex()
	f := c.FollowerIndex()
	tries := 0
	err := c.Node(f).UpdateWithFaults(t.Context(), nil, func(try int) bool {
		tries++
		if try > 0 {
			return false
		}

		c.Kill(l)
		return true
	}, increment("x"))
	if err != nil {
		t.Fatal(err)
	}

	v, err := c.Node(f).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if got := count(v, "x"); got != 1 || tries < 2 {
		t.Errorf("after %d tries at two leaders it reads %d", tries, got)
	}
}

// A commit becomes too old before its first attempt.
func TestTooOldCommitRunsAgain(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i, n := range c.Nodes() {
		name := fmt.Sprint("x", i)
		runs := 0
		err := n.Update(t.Context(), func(tx *state.Tx) error {
			runs++
			if runs == 1 {
				if err := c.Leader().NewEpoch(); err != nil {
					return err
				}
			}

			return increment(name)(tx)
		})
		if err != nil {
			t.Fatal(err)
		}

		v, err := n.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if got := count(v, name); got != 1 || runs < 2 {
			t.Errorf("after %d runs it reads %d", runs, got)
		}
	}
}

// A commit becomes too old after an attempt with an unknown outcome. It must not run again.
func TestRepeatedTooOldCommitIsUnknown(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i, n := range c.Nodes() {
		name := fmt.Sprint("x", i)
		runs := 0
		err := n.UpdateWithFaults(t.Context(), func(try int) bool {
			if try > 0 {
				return false
			}

			if err := c.Leader().NewEpoch(); err != nil {
				t.Error(err)
			}

			return true
		}, nil, func(tx *state.Tx) error {
			runs++
			return increment(name)(tx)
		})
		if model.CodeOf(err) != model.Unknown || !strings.Contains(err.Error(), "check before trying again") {
			t.Errorf("on %s: %v", n.Name(), err)
		}

		v, err := n.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if got := count(v, name); got != 0 || runs != 1 {
			t.Errorf("after %d runs it reads %d", runs, got)
		}
	}
}
