//go:build lab

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// smallDisk mounts a file system of a few MB.
func smallDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4m"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("mounting a small disk: %v", err)
		}

		t.Skipf("a small disk cannot be mounted here (root is needed): %v", err)
	}

	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Errorf("unmounting: %v", err)
		}
	})

	return dir
}

// fill uses up the free space of a disk with a file and returns its path.
func fill(t *testing.T, dir string) string {
	t.Helper()
	path := filepath.Join(dir, "ballast")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}

	defer func() { _ = f.Close() }()

	for chunk := make([]byte, 4096); err == nil; {
		_, err = f.Write(chunk)
	}

	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("filling the disk: %v", err)
	}

	return path
}

// incrementLarge is an increment that needs much disk space.
func incrementLarge(n *cluster.Node, t *testing.T, key string, v int) error {
	t.Helper()
	return n.Update(t.Context(), put(key+strings.Repeat("-", 8<<10), v))
}

func TestFullDisk(t *testing.T) {
	t.Parallel()
	stores(t, testFullDisk)
}

func testFullDisk(t *testing.T, store string) {
	for _, leads := range []bool{true, false} {
		t.Run(fmt.Sprint("leader ", leads), func(t *testing.T) {
			disk := smallDisk(t)
			const full = 1
			c := clustertest.New(t, 3, clustertest.WithStore(store), clustertest.WithConfig(func(i int, cfg *cluster.Config) {
				if i == full {
					cfg.DataDir = filepath.Join(disk, "data")
				}
			}))

			to := c.Node(full).Name()
			if !leads {
				to = c.Node(0).Name()
			}

			if err := c.Leader().TransferLeadership(t.Context(), to); err != nil {
				t.Fatal(err)
			}

			poll.Until(t, to+" to lead", func() bool { return c.Leader().Name() == to })
			ballast := fill(t, disk)

			// A client of another node runs throughout; bbolt reuses free pages for a while.
			acked := 0
			for broken := false; !broken; acked++ {
				if err := incrementLarge(c.Node(2), t, fmt.Sprint(acked), acked); err != nil {
					t.Fatalf("write %d on a node with room: %v", acked, err)
				}

				select {
				case <-c.Node(full).Done():
					broken = true
				default:
					if acked > 2000 {
						t.Fatal("the disk does not fill")
					}
				}
			}

			if err := c.Node(full).Err(); err == nil || !errors.Is(err, syscall.ENOSPC) ||
				!strings.Contains(err.Error(), "make room") || !strings.Contains(err.Error(), disk) {
				t.Errorf("the node ended with: %v", err)
			}

			c.Kill(full) // as the server would
			for range 5 {
				if err := incrementLarge(c.Node(2), t, fmt.Sprint(acked), acked); err != nil {
					t.Fatalf("write %d after the node's end: %v", acked, err)
				}

				acked++
			}

			if err := os.Remove(ballast); err != nil {
				t.Fatal(err)
			}

			c.Restart(full)
			v, err := c.Node(full).View(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			for i := range acked {
				if got := count(v, fmt.Sprint(i)+strings.Repeat("-", 8<<10)); got != i {
					t.Fatalf("write %d reads %d once there is room again", i, got)
				}
			}
		})
	}
}

// The disk is full when the node has to store a new term.
func TestFullDiskDuringElection(t *testing.T) {
	t.Parallel()
	stores(t, testFullDiskDuringElection)
}

func testFullDiskDuringElection(t *testing.T, store string) {
	disk := smallDisk(t)
	c := clustertest.New(t, 3, clustertest.WithStore(store), clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		if i == 1 {
			cfg.DataDir = filepath.Join(disk, "data")
		}
	}))

	if err := c.Leader().TransferLeadership(t.Context(), c.Node(0).Name()); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "node 0 to lead", func() bool { return c.LeaderIndex() == 0 })
	fill(t, disk)
	for i := 0; ; i++ { // terms and votes need little space
		if err := c.Leader().TransferLeadership(t.Context(), c.Node(2*(1-i%2)).Name()); err != nil {
			t.Logf("handing over: %v", err)
		}

		if c.Node(1).Err() != nil {
			break
		}

		if i > 500 {
			t.Fatal("the disk does not fill")
		}

		_ = incrementLarge(c.Leader(), t, "x", i)
	}

	if err := c.Node(1).Err(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the node ended with: %v", err)
	}

	c.Kill(1)
	if err := c.Node(0).Update(t.Context(), increment("y")); err != nil {
		t.Errorf("the others: %v", err)
	}
}

// raft-wal has allocated its file, so writes go on while rows and snapshots no longer fit.
func TestFullDiskDuringFlushAndSnapshot(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t)
	c := clustertest.New(t, 1, onDisk(), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.DataDir = filepath.Join(disk, "data")
		cfg.RaftStore = storage.WAL
		cfg.Timing.SegmentBytes = 1 << 20
	}))

	n := c.Node(0)
	putRows(t, n, 1)
	must(t, n.Snapshot())
	ballast := fill(t, disk)
	acked := 0
	for ; n.Update(t.Context(), put(fmt.Sprint(acked, strings.Repeat("-", 1<<10)), acked)) == nil; acked++ {
		if acked == 3 {
			_ = n.Snapshot() // fails, unless a compaction has just freed space
		}
	}

	if err := n.Err(); !errors.Is(err, state.ErrStorage) || !strings.Contains(err.Error(), "make room") ||
		strings.Contains(err.Error(), "damaged") {
		t.Errorf("the node ended with: %v", err)
	}

	c.Kill(0)
	must(t, os.Remove(ballast))
	c.Restart(0)
	must(t, readRows(t, c.Node(0), 1))
	for i := range acked {
		if got := count(c.Node(0).Local(), fmt.Sprint(i, strings.Repeat("-", 1<<10))); got != i {
			t.Fatalf("write %d reads %d once there is room again", i, got)
		}
	}
}
