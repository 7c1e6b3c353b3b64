package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// quickHealth makes nodes notice within about a second that they don't work.
func quickHealth() clustertest.Option {
	return clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.Progress = 1200 * time.Millisecond
		cfg.Timing.SlowWrite = time.Second
		cfg.Timing.DiskCheck = 100 * time.Millisecond
	})
}

// waitTolerance waits until the leader reports a failure tolerance, and returns that status.
func waitTolerance(t *testing.T, c *clustertest.Cluster, want int) (s *cluster.Status) {
	t.Helper()
	poll.Until(t, fmt.Sprint("a failure tolerance of ", want), func() bool {
		var err error
		s, err = c.Leader().Status(t.Context())
		return err == nil && s.FailureTolerance == want
	})

	return s
}

// waitUnhealthy waits until the status doesn't count member i, for a reason that contains text.
func waitUnhealthy(t *testing.T, c *clustertest.Cluster, i int, text string) {
	t.Helper()
	poll.Until(t, "the problem "+text, func() bool {
		s := waitTolerance(t, c, 0)
		return !s.Healthy && !s.Members[i].Healthy && strings.Contains(s.Members[i].Error, text)
	})
}

func waitOtherLeader(t *testing.T, c *clustertest.Cluster, old int) {
	t.Helper()
	poll.Until(t, "another leader", func() bool { return c.LeaderIndex() != old })
}

func TestFollowerThatMakesNoProgressIsNotReady(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, quickHealth())
	waitTolerance(t, c, 1)
	f := c.FollowerIndex()
	release := sync.OnceFunc(cluster.PauseApply(c.Node(f)))
	defer release()

	must(t, c.Leader().Update(t.Context(), put("x", 1)))
	waitUnhealthy(t, c, f, "has not caught up")
	if c.Node(f).Ready() == nil {
		t.Error("a follower that cannot serve a read is ready")
	}

	poll.Until(t, "its clients to be sent away", c.Node(f).TurnsClientsAway)
	release()
	waitTolerance(t, c, 1)
	poll.Until(t, "clients to be accepted again", func() bool { return !c.Node(f).TurnsClientsAway() })
}

func TestFollowerWithFrozenDiskDoesNotCountInIdleCluster(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, quickHealth())
	waitTolerance(t, c, 1)
	l := c.LeaderIndex()
	frozen := (l + 1) % 3
	release := c.HoldDisk(frozen)
	waitUnhealthy(t, c, frozen, "has been running")

	err := c.Node(l).Remove(t.Context(), c.Node((l+2)%3).Name(), false)
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "is not healthy") {
		t.Errorf("removing the only follower that works: %v", err)
	}

	release()
	waitTolerance(t, c, 1)
}

func TestRequestsDoNotWaitForFrozenDiskOfFollower(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, quickHealth())
	f := c.FollowerIndex()
	c.HoldDisk(f)
	must(t, c.Leader().Update(t.Context(), increment("x")))

	// The write conflicts, and then waits for the entry that the follower can't store.
	writeErr := c.Node(f).Update(t.Context(), increment("x"))
	_, readErr := c.Node(f).View(t.Context())
	for _, err := range []error{writeErr, readErr} {
		if model.CodeOf(err) != model.Unavailable || !strings.Contains(err.Error(), "disk is stuck") {
			t.Errorf("a request ended with %v", err)
		}
	}
}

func TestNodeThatIsAboutToStopDoesNotCount(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	f := c.FollowerIndex()
	c.Node(f).AnnounceStop()
	waitUnhealthy(t, c, f, "about to stop")
}

func TestFollowersThatCannotReachEachOtherTolerateNoFailure(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	waitTolerance(t, c, 1)
	l := c.LeaderIndex()
	c.Cut((l+1)%3, (l+2)%3)
	poll.Until(t, "a warning about the link", func() bool {
		s := waitTolerance(t, c, 0)
		return !s.Healthy && strings.Contains(strings.Join(s.Problems, "\n"), "cannot reach")
	})

	c.Heal()
	waitTolerance(t, c, 1)
}

func TestLeaderWithFrozenDiskStopsClaimingLeadership(t *testing.T) {
	t.Parallel()
	var duties [3]atomic.Int32
	c := clustertest.New(t, 3, quickHealth(), clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Duties = []cluster.NamedDuty{{Name: "count", Run: func(ctx context.Context, _ *cluster.Lead) error {
			duties[i].Add(1)
			defer duties[i].Add(-1)
			<-ctx.Done()
			return nil
		}}}
	}))

	l := c.LeaderIndex()
	poll.Until(t, "a confirmed leader", c.Node(l).ConfirmLeadership)
	c.HoldDisk(l)
	go func() { _ = c.Node(l).Update(t.Context(), put("x", 1)) }() // blocks raft's main goroutine

	waitOtherLeader(t, c, l)
	if c.Node(l).ConfirmLeadership() {
		t.Error("the replaced leader still claims to lead")
	}

	poll.Until(t, "its duties to stop", func() bool { return duties[l].Load() == 0 })
}

func TestNodeWithHungDutyDoesNotCount(t *testing.T) {
	t.Parallel()
	hang, release := context.WithCancel(t.Context())
	defer release()

	var started atomic.Bool
	c := clustertest.New(t, 3, quickHealth(),
		clustertest.WithConfig(func(i int, cfg *cluster.Config) {
			cfg.Duties = []cluster.NamedDuty{{Name: "hang", Run: func(context.Context, *cluster.Lead) error {
				if i == 0 {
					started.Store(true)
					<-hang.Done()
				}

				return nil
			}}}
		}))

	poll.Until(t, "the duty to start", started.Load)
	must(t, c.Node(0).TransferLeadership(t.Context(), c.Node(1).Name()))
	waitUnhealthy(t, c, 0, "cannot lead again")

	release()
	waitTolerance(t, c, 1)
}

func TestIsolatedLeaderIsNotConfirmed(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	l := c.LeaderIndex()
	c.Isolate(l)
	if c.Node(l).ConfirmLeadership() {
		t.Error("a leader without a majority claims to lead")
	}
}

func TestLeaderThatCannotCommitStepsDown(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, quickHealth())
	l := c.LeaderIndex()
	defer cluster.PauseApply(c.Node(l))()

	must(t, c.Node((l+1)%3).Update(t.Context(), increment("x")))
	if c.LeaderIndex() == l {
		t.Error("the leader that applies nothing still leads")
	}
}

func TestBusyClusterKeepsItsLeaderAndStaysReady(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	waitTolerance(t, c, 1)
	leader := c.Leader()
	term := leader.Store().Term()
	for i := range 3 {
		c.SlowDisk(i, 600*time.Millisecond)
	}

	// That many writes saturate the disks.
	for range 7 {
		must(t, leader.Update(t.Context(), increment("x")))
		for _, n := range c.Nodes() {
			must(t, n.Ready(), n.Serving().Err())
		}
	}

	if !leader.ConfirmLeadership() || leader.Store().Term() != term {
		t.Error("slow disks caused an election")
	}
}

// firewall rejects connections to one node, but lets that node connect to the others.
type firewall struct {
	mu      sync.Mutex
	blocked string
	conns   map[net.Conn]string
}

func (f *firewall) dial(ctx context.Context, addr string) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if addr == f.blocked {
		return nil, errors.New("rejected by the firewall")
	}

	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err == nil {
		f.conns[conn] = addr
	}

	return conn, err
}

func (f *firewall) block(addr string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.blocked = addr
	for conn, to := range f.conns {
		if to == addr {
			_ = conn.Close()
		}
	}
}

func TestLeaderThatAcceptsNoConnectionsHandsOver(t *testing.T) {
	t.Parallel()
	wall := &firewall{conns: map[net.Conn]string{}}
	c := clustertest.New(t, 3,
		clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Transport.Dial = wall.dial }))
	l := c.LeaderIndex()
	wall.block(c.Node(l).ClusterAddr())
	must(t, c.Node((l+1)%3).Update(t.Context(), increment("x")))
}

func TestNodeThatIsCutOffSendsItsClientsAway(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, quickHealth())
	f := c.FollowerIndex()
	serving := c.Node(f).Serving()
	c.Isolate(f)
	poll.Until(t, "its clients to be sent away", func() bool { return serving.Err() != nil })

	c.Heal()
	poll.Until(t, "clients to be accepted again", func() bool { return !c.Node(f).TurnsClientsAway() })
}

// Two of four voters remain. They know that the other two are not a majority either.
func TestNodesKeepTheirClientsWhenNoNodeCanHaveLeader(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 4, quickHealth())
	c.Kill(0)
	c.Kill(1)
	for _, n := range c.Nodes() {
		poll.Until(t, "three failed reads", func() bool { return cluster.SinceLastRead(n) > 4*time.Second })
		if n.Ready() == nil || n.TurnsClientsAway() {
			t.Errorf("%s is ready (%v), or sends its clients away", n.Name(), n.Ready())
		}
	}
}

func TestNodeStopsWhenItsFilesAreGone(t *testing.T) {
	t.Parallel()
	replace := func(dir string) error {
		return errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old")))
	}

	deleteSegments := func(dir string) error {
		segments, err := filepath.Glob(filepath.Join(dir, "*.wal"))
		for _, path := range segments {
			err = errors.Join(err, os.Remove(path))
		}

		return err
	}

	for name, test := range map[string]struct {
		store string
		path  string // below the data directory
		lose  func(path string) error
	}{
		"deleted":         {storage.Bolt, ".", os.RemoveAll},
		"moved":           {storage.Bolt, ".", func(dir string) error { return os.Rename(dir, dir+".old") }},
		"replaced":        {storage.Bolt, ".", replace},
		"keys deleted":    {storage.Bolt, "pki", os.RemoveAll},
		"log deleted":     {storage.Bolt, "raft/log.db", os.Remove},
		"log replaced":    {storage.WAL, "raft/wal", replace},
		"entries deleted": {storage.WAL, "raft/wal", deleteSegments},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, 1, quickHealth(), clustertest.WithStore(test.store))
			n := c.Leader()
			poll.Until(t, "the node to have written its keys", func() bool { return len(n.Stats().Keys) == 4 })
			must(t, n.Update(t.Context(), put("x", 1)), test.lose(filepath.Join(c.DataDir(0), test.path)))
			poll.Until(t, "the node to stop", func() bool { return n.Err() != nil })
			if !errors.Is(n.Err(), storage.ErrDirectoryLost) {
				t.Errorf("it stopped with %v", n.Err())
			}
		})
	}
}
