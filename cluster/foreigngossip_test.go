package cluster_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/gossip"
	"github.com/muster-hq/muster/internal/poll"
)

// logBuffer stores the log.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) count(what string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), what)
}

// The nodes of one cluster repeatedly contact the gossip address of another. No node joins or votes in the
// wrong cluster, and the log mentions it once.
func TestClustersStaySeparateWhenTheyGossip(t *testing.T) {
	t.Parallel()
	var logs [2]logBuffer
	var c [2]*clustertest.Cluster
	for k := range c {
		c[k] = clustertest.New(t, 2, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
			cfg.GossipAddr = "127.0.0.1:0"
			cfg.Log = slog.New(slog.NewTextHandler(&logs[k], nil))
		}))

		if err := c[k].Leader().Update(t.Context(), put("mine", k+1)); err != nil {
			t.Fatal(err)
		}
	}

	target := c[0].Leader()
	for _, n := range c[1].Nodes() { // as with a wrong address in the configuration
		g, err := gossip.Start(gossip.Config{
			Name: n.Name(),
			Bind: "127.0.0.1:0",
			Key:  make([]byte, 32),
			Meta: gossip.Meta{Cluster: n.ClusterID(), ClusterAddr: n.ClusterAddr()},
		})
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { _ = g.Close(0) })
		for range 20 {
			if err := g.Join([]string{target.GossipAddr()}); err == nil {
				t.Error("a node of another cluster was let into the gossip")
			}
		}
	}

	t.Cleanup(func() {
		if t.Failed() {
			logs[0].mu.Lock()
			defer logs[0].mu.Unlock()
			t.Log(logs[0].text.String())
		}
	})

	poll.Until(t, "a log line about it", func() bool { return logs[0].count("another cluster") > 0 })
	sleep(t, time.Second)
	if n := logs[0].count("another cluster"); n != 1 {
		t.Errorf("it was logged %d times, expected once", n)
	}

	for k := range c {
		c[k].WaitVoters(2)
		for _, n := range c[k].Nodes() {
			if sees := n.AliveNodes(); len(sees) != 2 {
				t.Errorf("cluster %d: %s sees %q", k, n.Name(), sees)
			}

			v, err := n.View(t.Context())
			if err != nil || count(v, "mine") != k+1 {
				t.Errorf("cluster %d: %s reads %d, %v", k, n.Name(), count(v, "mine"), err)
			}
		}
	}
}
