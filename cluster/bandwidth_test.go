package cluster_test

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

const megabit = 1_000_000 / 8 // in bytes

// uplink is the bandwidth that all connections that a node dials have to share.
type uplink struct {
	bytesPerSecond atomic.Int64 // 0: unlimited

	mu   sync.Mutex
	free time.Time // when everything queued has been sent
}

// send waits for as long as the link needs for its queue and for size more bytes.
func (l *uplink) send(size int) {
	rate := l.bytesPerSecond.Load()
	if rate == 0 {
		return
	}

	l.mu.Lock()
	wait := max(time.Until(l.free), 0) + time.Second*time.Duration(size)/time.Duration(rate)
	l.free = time.Now().Add(wait)
	l.mu.Unlock()
	<-time.After(wait)
}

type uplinkConn struct {
	net.Conn
	link *uplink
}

func (c uplinkConn) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, 8<<10) {
		c.link.send(len(part))
		if _, err := c.Conn.Write(part); err != nil {
			return 0, err
		}
	}

	return len(p), nil
}

func newClusterWithUplinks(t *testing.T, options ...clustertest.Option) (*clustertest.Cluster, *[3]uplink) {
	t.Helper()
	var links [3]uplink
	shape := clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		dial := cfg.Transport.Dial
		cfg.Transport.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			if err != nil {
				return nil, err
			}

			return uplinkConn{conn, &links[i]}, nil
		}
	})

	c := clustertest.New(t, 3, append(options, shape)...)
	waitTolerance(t, c, 1)
	return c, &links
}

// upload writes a row with about size bytes that don't compress.
func upload(ctx context.Context, n *cluster.Node, name string, size int) error {
	random := make([]byte, size*3/4)
	_, _ = rand.Read(random)
	row := &clustertest.LargeRow{Name: name, Text: base64.StdEncoding.EncodeToString(random)}
	return n.Update(ctx, func(tx *state.Tx) error { return state.Put(tx, row) })
}

// keepUploading has several clients upload through n until the test ends. It returns the count of their uploads.
func keepUploading(t *testing.T, n *cluster.Node) *atomic.Int64 {
	var uploads atomic.Int64
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for client := range 8 {
		wg.Go(func() {
			for t.Context().Err() == nil {
				if upload(t.Context(), n, fmt.Sprint(client), 100<<10) == nil {
					uploads.Add(1)
				}
			}
		})
	}

	return &uploads
}

func TestLeaderOnSlowLinkIsReplaced(t *testing.T) {
	t.Parallel()
	c, links := newClusterWithUplinks(t)
	slow := c.LeaderIndex()
	follower := c.Node((slow + 1) % 3)
	links[slow].bytesPerSecond.Store(2 * megabit)
	start := time.Now()
	keepUploading(t, follower)

	waitOtherLeader(t, c, slow)
	must(t, follower.Update(t.Context(), increment("x")))
	t.Logf("writes resumed after %s", time.Since(start))
}

func TestLeaderStaysWhenEveryLinkIsSlow(t *testing.T) {
	t.Parallel()

	// The higher rate is above the minimum for a successor, but the uploads saturate it too.
	for megabits, uploads := range map[int64]int64{2: 10, 12: 50} {
		t.Run(fmt.Sprint(megabits, " megabits"), func(t *testing.T) {
			t.Parallel()
			c, links := newClusterWithUplinks(t)
			leader := c.Leader()
			term := leader.Store().Term()
			for i := range links {
				links[i].bytesPerSecond.Store(megabits * megabit)
			}

			done := keepUploading(t, leader)
			poll.Until(t, "the uploads", func() bool { return done.Load() >= uploads })
			if c.Leader().Store().Term() != term {
				t.Error("the slow links caused an election")
			}
		})
	}
}

func TestLeaderStaysWhileOneEntryCrossesSlowLinks(t *testing.T) {
	t.Parallel()
	c, links := newClusterWithUplinks(t)
	leader := c.Leader()
	term := leader.Store().Term()
	for i := range links {
		links[i].bytesPerSecond.Store(megabit / 3)
	}

	// The two copies take 12 seconds, which is twice the default of Timing.Progress.
	must(t, upload(t.Context(), leader, "large", 240<<10))
	if c.Leader().Store().Term() != term {
		t.Error("an entry that was still arriving caused an election")
	}
}

func TestLeaderStaysWhenDisksDelayCommits(t *testing.T) {
	t.Parallel()
	c, _ := newClusterWithUplinks(t)
	l := c.LeaderIndex()
	term := c.Node(l).Store().Term()
	c.SlowDisk((l+1)%3, 1200*time.Millisecond)
	c.SlowDisk((l+2)%3, 1200*time.Millisecond)
	for range 4 {
		must(t, c.Node(l).Update(t.Context(), increment("x")))
	}

	if c.Leader().Store().Term() != term {
		t.Error("the slow disks caused an election")
	}
}
