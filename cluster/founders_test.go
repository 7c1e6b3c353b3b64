package cluster_test

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// nodeLogs collects the logs of a cluster's nodes.
type nodeLogs struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *nodeLogs) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *nodeLogs) option() clustertest.Option {
	return clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Log = slog.New(slog.NewTextHandler(l, nil)).With("node", cfg.Name)
	})
}

// find returns the first line with all parts, or "".
func (l *nodeLogs) find(parts ...string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
lines:
	for line := range strings.Lines(l.text.String()) {
		for _, part := range parts {
			if !strings.Contains(line, part) {
				continue lines
			}
		}

		return line
	}

	return ""
}

func (l *nodeLogs) await(t *testing.T, parts ...string) {
	t.Helper()
	poll.Until(t, "a log line with "+strings.Join(parts, " and "), func() bool { return l.find(parts...) != "" })
}

// mustPut writes a counter, also during an election.
func mustPut(t *testing.T, c *clustertest.Cluster, name string, value int) {
	t.Helper()
	poll.Until(t, "a write", func() bool { return c.Leader().Update(t.Context(), put(name, value)) == nil })
}

func expectEverywhere(t *testing.T, c *clustertest.Cluster, name string, want int) {
	t.Helper()
	for _, n := range c.Nodes() {
		if v, err := n.View(t.Context()); err != nil {
			t.Errorf("%s: %v", n.Name(), err)
		} else if got := count(v, name); got != want {
			t.Errorf("%s reads %d, want %d", n.Name(), got, want)
		}
	}
}

// Only node 0 still has a write. The empty node 1 must not help node 2, which lacks it, to lead.
func TestEmptiedNodeDoesNotVoteAsTheEarlierMember(t *testing.T) {
	t.Parallel()
	var logs nodeLogs
	c := clustertest.New(t, 3, clustertest.Together(), logs.option())
	c.Kill(2)
	mustPut(t, c, "x", 1)
	c.Kill(0)
	c.Kill(1)
	c.Empty(1)
	c.Restart(1)
	c.Restart(2)
	logs.await(t, "node=node-1", "waits", "it has no leader")
	if c.Node(1) != nil || c.Node(2).HasLeader() {
		t.Fatal("the emptied node became a member without a majority")
	}

	c.Restart(0)
	c.WaitVoters(3)
	expectEverywhere(t, c, "x", 1)
}

func TestNewNodesFormNoSecondCluster(t *testing.T) {
	t.Parallel()
	var logs nodeLogs
	c := clustertest.New(t, 3, clustertest.Together(), logs.option())
	mustPut(t, c, "x", 1)
	c.Kill(2)
	poll.Until(t, "the removal", func() bool {
		_ = c.Leader().Remove(t.Context(), "node-2", false)
		return len(c.Leader().Members()) == 2
	})

	c.WaitVoters(2)
	if s, err := c.Leader().Status(t.Context()); err != nil || s.Healthy ||
		!strings.Contains(strings.Join(s.Problems, ""), "only 2 of 3 expected") {
		t.Errorf("two voters of three expected have the status %+v, %v", s, err)
	}

	silent := c.Node(0).ClusterAddr()
	c.Kill(0)
	c.Kill(1)
	c.Empty(2)
	c.Restart(2)
	c.Start()
	c.Start()
	for _, name := range []string{"node-3", "node-4"} {
		logs.await(t, "node="+name, silent+" does not answer")
	}

	if n := c.Nodes(); len(n) > 0 {
		t.Fatalf("%s is a member while the cluster is down", n[0].Name())
	}

	c.Restart(0)
	c.Restart(1)
	c.WaitVoters(5)
	expectEverywhere(t, c, "x", 1)
}

func TestEveryNodeCanBeReplacedWithTheSameArguments(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.Together())
	mustPut(t, c, "x", 1)
	for i := range 3 {
		emptyDisk(c, i)()
	}

	expectEverywhere(t, c, "x", 1)
	poll.Until(t, "a healthy cluster", func() bool {
		s, err := c.Leader().Status(t.Context())
		return err == nil && s.Healthy
	})
}

// The founder's duties would write to one disk only.
func TestNewClusterServesOnceAllExpectedNodesVote(t *testing.T) {
	t.Parallel()
	var voters atomic.Int64
	duty := cluster.NamedDuty{
		Name: "count",
		Run: func(ctx context.Context, lead *cluster.Lead) error {
			s, err := cluster.NodeOf(lead).Status(ctx)
			if err == nil {
				voters.CompareAndSwap(0, int64(s.Voters))
			}

			return err
		},
	}

	clustertest.New(t, 3, clustertest.Together(),
		clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Duties = []cluster.NamedDuty{duty} }))
	poll.Until(t, "the duty", func() bool { return voters.Load() > 0 })
	if voters.Load() != 3 {
		t.Errorf("the duties started with %d voters", voters.Load())
	}
}

func TestMissingKeyIsAnErrorOnlyIfItStaysMissing(t *testing.T) {
	t.Parallel()
	var logs nodeLogs
	c := clustertest.New(t, 1, logs.option())
	poll.Until(t, "a cluster key", func() bool {
		s, err := c.Node(0).Status(t.Context())
		return err == nil && s.Key.Active != ""
	})

	c.Kill(0)
	if err := os.Remove(cluster.ClusterKeyPath(c.DataDir(0))); err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	c.Restart(0)
	logs.await(t, "level=ERROR", "cannot read all of its state")
	if d := time.Since(start); d < 5*time.Second {
		t.Errorf("the error was logged after %s", d)
	}
}
