package cluster_test

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// throttledConn writes 256 KiB a second, and counts the bytes.
type throttledConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c throttledConn) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, 16<<10) {
		<-time.After(time.Second * time.Duration(len(part)) / (256 << 10))
		if _, err := c.Conn.Write(part); err != nil {
			return 0, err
		}

		c.sent.Add(int64(len(part)))
	}

	return len(p), nil
}

// The follower's backlog takes longer to send than the timeout of a request.
func TestFollowerCatchesUpOverSlowLink(t *testing.T) {
	t.Parallel()
	const rows, rowBytes = 8, 170 << 10
	for name, bySnapshot := range map[string]bool{"entries": false, "snapshot": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var slowAddr atomic.Value
			var sent atomic.Int64
			throttle := clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
				dial := cfg.Transport.Dial
				cfg.Timing.TrailingLogs = 2
				cfg.Transport.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
					conn, err := dial(ctx, addr)
					if err != nil || slowAddr.Load() != addr {
						return conn, err
					}

					return throttledConn{conn, &sent}, nil
				}
			})

			c := clustertest.New(t, 3, clustertest.WithStore(storage.Bolt), throttle)
			slow := c.FollowerIndex()
			slowAddr.Store(c.Node(slow).ClusterAddr())
			c.Kill(slow)
			for i := range rows {
				// Snapshots are compressed, so the rows must be random.
				random := make([]byte, rowBytes)
				_, _ = rand.Read(random)
				row := &clustertest.LargeRow{Name: fmt.Sprint(i), Text: base64.StdEncoding.EncodeToString(random)}
				must(t, c.Leader().Update(t.Context(), func(tx *state.Tx) error { return state.Put(tx, row) }))
			}

			for i := range 3 {
				mustPut(t, c, "x", i)
			}

			if bySnapshot {
				must(t, c.Leader().Snapshot())
			}

			c.Restart(slow)
			poll.Until(t, "the follower to catch up", func() bool {
				if sent.Load() > 3*rows*rowBytes {
					t.Fatalf("%d bytes were sent for %d bytes of rows", sent.Load(), rows*rowBytes)
				}

				return count(c.Node(slow).Local(), "x") == 2
			})

			if sent.Load() < rows*rowBytes {
				t.Errorf("only %d bytes took the slow link", sent.Load())
			}
		})
	}
}
