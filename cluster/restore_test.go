package cluster_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// saveSnapshot returns a snapshot that one of the nodes has made.
func saveSnapshot(t *testing.T, n *cluster.Node) []byte {
	t.Helper()
	var b bytes.Buffer
	if _, err := n.SaveSnapshot(t.Context(), &b); err != nil {
		t.Fatal(err)
	}

	return b.Bytes()
}

// waitForSameState waits until all nodes have the same state.
func waitForSameState(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	poll.Until(t, "the same state on all nodes", func() bool {
		want := ""
		for _, n := range c.Nodes() {
			if want == "" {
				want = statetest.Digest(t, n.Store())
			} else if statetest.Digest(t, n.Store()) != want {
				return false
			}
		}

		return true
	})
}

// The restore runs through a follower.
func TestRestoreIntoClusterOfOtherSize(t *testing.T) {
	t.Parallel()
	backups := map[int][]byte{}
	keys := map[int]*seal.Keyring{}
	for _, size := range []int{1, 3} {
		c := clustertest.New(t, size)
		for i := range 50 * size { // makes the larger cluster's log longer than the new cluster's
			if err := c.Node(i%size).Update(t.Context(), put(fmt.Sprint("row", i%40), i)); err != nil {
				t.Fatal(err)
			}
		}

		keys[size] = exportedKeys(t, c)
		backups[size] = saveSnapshot(t, c.Node(size-1))
		for i := range size {
			c.Kill(i)
		}
	}

	for _, s := range []struct{ from, to int }{{1, 3}, {3, 1}, {3, 5}} {
		t.Run(fmt.Sprintf("%d to %d", s.from, s.to), func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, s.to)
			via := c.Node(0)
			if s.to > 1 {
				via = c.Node(c.FollowerIndex())
			}

			if err := via.Update(t.Context(), put("of the present", 1)); err != nil {
				t.Fatal(err)
			}

			token, err := via.CreateJoinToken(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}

			busPin(t, via)
			before := via.Store().Epoch()
			if err := via.RestoreSealed(t.Context(), bytes.NewReader(backups[s.from]), keys[s.from]); err != nil {
				t.Fatal(err)
			}

			for i := range s.to {
				v, err := c.Node(i).View(t.Context())
				if err != nil {
					t.Fatal(err)
				}

				last := 50*s.from - 1
				if got := count(v, fmt.Sprint("row", last%40)); got != last {
					t.Errorf("node %d reads %d, not %d", i, got, last)
				}

				if got := count(v, "of the present"); got != 0 {
					t.Errorf("node %d has what was there before: %d", i, got)
				}

				if v.Epoch() <= before {
					t.Errorf("node %d is in epoch %d, not one after %d", i, v.Epoch(), before)
				}

				if err := c.Node(i).Update(t.Context(), increment("after")); err != nil {
					t.Errorf("writing on node %d: %v", i, err)
				}
			}

			c.WaitVoters(s.to)
			waitForSameState(t, c)

			// The cluster keeps its identity: an earlier token lets a node join, and a restarted node finds its
			// state.
			next, err := open(t, cluster.Config{Name: "next", DataDir: t.TempDir(), Bootstrap: cluster.Bootstrap{Token: token}})
			if err != nil {
				t.Fatal(err)
			}

			c.WaitVoters(s.to + 1)
			if v, err := next.View(t.Context()); err != nil || count(v, "after") != s.to {
				t.Errorf("the node that joined reads %d, %v", count(v, "after"), err)
			}

			c.Kill(0)
			c.Restart(0)
			if v, err := c.Node(0).View(t.Context()); err != nil || count(v, "after") != s.to {
				t.Errorf("the node that was started again reads %d, %v", count(v, "after"), err)
			}
		})
	}
}

// An earlier state is restored while clients of all nodes increment counters. Afterwards the state has the
// increments in the snapshot and those acknowledged after the restore, but no others. A follower that was away
// gets the restored state as well.
func TestRestoreUnderLoad(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for range 10 {
		if err := c.Node(0).Update(t.Context(), increment("n")); err != nil {
			t.Fatal(err)
		}
	}

	backup := saveSnapshot(t, c.Node(0))
	var during, unknown atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}

				switch err := c.Node(i%3).Update(t.Context(), increment("n")); model.CodeOf(err) {
				case "":
					during.Add(1)
				case model.Unknown:
					unknown.Add(1)
				case model.Unavailable: // nothing was done
				default:
					t.Errorf("node %d: %v", i%3, err)
					return
				}
			}
		})
	}

	poll.Until(t, "writes before the restore", func() bool { return during.Load() > 100 })
	ws := state.NewWatchSet()
	watched := c.Node(1).Local()
	count(watched.Watched(ws), "nothing ever writes this")
	var atCut int64 // those acknowledged after the restore was
	if err := c.Node(c.FollowerIndex()).RestoreSealed(t.Context(), bytes.NewReader(backup), nil); err != nil {
		t.Fatal(err)
	}

	atCut = during.Load()
	if err := ws.Wait(t.Context()); err != nil {
		t.Errorf("who watched did not wake: %v", err)
	}

	poll.Until(t, "writes after the restore", func() bool { return during.Load() > atCut+100 })
	close(stop)
	wg.Wait()
	v, err := c.Leader().View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	got := int64(count(v, "n"))
	least := 10 + during.Load() - atCut
	most := 10 + during.Load() + unknown.Load()
	if got < least || got > most {
		t.Errorf("the counter is %d after a restore to 10 with %d to %d increments since", got, least-10, most-10)
	}

	if v.Epoch() <= watched.Epoch() {
		t.Errorf("epoch %d after %d", v.Epoch(), watched.Epoch())
	}

	waitForSameState(t, c)
}

// Nothing may change.
func TestRestoreRefusesDamagedSnapshot(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	n := c.Node(0)
	if err := n.Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	good := saveSnapshot(t, n)
	flipped := bytes.Clone(good)
	flipped[len(flipped)/2] ^= 1
	for name, bad := range map[string][]byte{
		"empty":   nil,
		"cut":     good[:len(good)-1],
		"half":    good[:len(good)/2],
		"flipped": flipped,
		"other":   []byte("PK\x03\x04 something else"),
	} {
		if err := n.RestoreSealed(t.Context(), bytes.NewReader(bad), nil); model.CodeOf(err) != model.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.RestoreSealed(ended, bytes.NewReader(good), nil); model.CodeOf(err) != model.Unavailable {
		t.Errorf("with a context that has ended: %v", err)
	}

	v, err := n.View(t.Context())
	if err != nil || count(v, "x") != 1 || v.Epoch() != n.Store().Epoch() {
		t.Errorf("x is %d, %v", count(v, "x"), err)
	}
}

// The leader is isolated during a restore, and the others continue without the restored state. The old leader
// must stop, also after a restart, and never serve the state that only it has.
func TestLeaderDiesDuringRestore(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	for i := range 150 { // large, so that writing it takes a moment
		raw := make([]byte, 45<<10)
		_, _ = rand.Read(raw)
		if err := c.Node(0).Update(t.Context(), put(hex.EncodeToString(raw), i)); err != nil {
			t.Fatal(err)
		}
	}

	backup := saveSnapshot(t, c.Node(0))
	var lone *cluster.Node
	var i int
	var epoch uint64
	for try := 0; ; try++ {
		if err := c.Leader().Update(t.Context(), put("x", 100)); err != nil {
			t.Fatal(err)
		}

		i = c.LeaderIndex()
		lone = c.Node(i)
		epoch = c.Node(i).Store().Epoch()
		done := make(chan error, 1)
		go func() { done <- lone.RestoreSealed(t.Context(), bytes.NewReader(backup), nil) }()

		// The leader has the state; sending it to the others takes longer.
		poll.Until(t, "the restored state at the leader", func() bool {
			return lone.Store().Epoch() > epoch || len(done) > 0
		})
		c.Isolate(i)
		poll.Until(t, "the restore's end", func() bool { return len(done) > 0 || lone.Err() != nil })
		if lone.Err() != nil {
			break
		}

		c.Heal() // too late
		if err := <-done; err != nil || try > 10 {
			t.Fatalf("try %d to cut the restore off: %v", try, err)
		}

		c.WaitVoters(3)
	}

	poll.Until(t, "the one that was cut off to end", func() bool { return lone.Err() != nil })
	t.Logf("it ended with: %v", lone.Err())
	other := (i + 1) % 3
	poll.Until(t, "another leader", func() bool { return c.Node(other).IsLeader() || c.Node((i+2)%3).IsLeader() })
	if err := c.Node(other).Update(t.Context(), increment("x")); err != nil {
		t.Fatal(err)
	}

	v, err := c.Node(other).View(t.Context())
	if err != nil || count(v, "x") != 101 || v.Epoch() != epoch {
		t.Errorf("the others read %d in epoch %d, %v", count(v, "x"), v.Epoch(), err)
	}

	c.Kill(i)
	c.Heal()
	c.Restart(i)
	poll.Until(t, "the isolated node to stop with a reason", func() bool {
		if v, err := viewWithTimeout(t, c.Node(i)); err == nil {
			t.Fatalf("it serves %d in epoch %d, while the others are in %d", count(v, "x"), v.Epoch(), epoch)
		}

		err := c.Node(i).Err()
		return err != nil && strings.Contains(err.Error(), "never committed") &&
			strings.Contains(err.Error(), "let it join again")
	})
}

func viewWithTimeout(t *testing.T, n *cluster.Node) (*state.View, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	return n.View(ctx)
}
