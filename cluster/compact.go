package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/sleep"
)

const (
	compactCheck = 500 * time.Millisecond // interval at which the log's growth is checked
	// minTrailingLogs is the minimum number of entries kept after a snapshot, for followers that are slightly behind.
	minTrailingLogs = 256
	sendingFactor   = 4 // see sendingLimit
	// maxReplayTime is how long a node may spend applying entries before it takes a snapshot.
	maxReplayTime = 5 * time.Second
	// replayPauseFactor is the minimum time between such snapshots, as a multiple of the last one's duration.
	replayPauseFactor = 20
)

// isSnapshotDue reports whether to take a snapshot, given the bytes by which the log has grown since the last one.
// Raft's own threshold counts entries, which is a poor measure when they range from 100 bytes to 768 KiB.
func (n *Node) isSnapshotDue(grown int64, lastDuration time.Duration) bool {
	// Replace a stream with a checkpoint right away. Loading a stream at the next start would rewrite every row.
	if n.disk.Snapshots.NewestIsStream() {
		return true
	}

	if n.transfers.running.Load() > 0 {
		return uint64(grown) >= sendingLimit(n.cfg.Timing.SnapshotBytes,
			uint64(n.disk.Snapshots.NewestBytes()), n.disk.Disk.Low())
	}

	_, written := n.disk.Snapshots.Newest()

	// Old snapshots pin the files of deleted rows, so on a low disk, take snapshots by time as well.
	if n.IsReclaiming() && time.Since(written) > n.cfg.Timing.Reclaim {
		return true
	}

	// Applying seems slow on an overloaded node, and one snapshot after another would make that worse.
	if n.machine.replayTime.Load() >= int64(maxReplayTime) && time.Since(written) > replayPauseFactor*lastDuration {
		return true
	}

	return uint64(grown) >= n.cfg.Timing.SnapshotBytes
}

// snapshotBeforeStop takes a snapshot, unless the next start would be fast anyway. It waits for that until ctx ends.
func (n *Node) snapshotBeforeStop(ctx context.Context) {
	if n.Err() != nil || n.machine.replayTime.Load() < int64(maxReplayTime/10) {
		return
	}

	ctx, done := context.WithCancel(ctx)
	n.spawn(func() {
		defer done()
		if err := n.waitForRaft(n.raft.Snapshot().Error); err != nil {
			n.log.Warn("no snapshot was taken, so the next start replays the log", "error", err)
		}
	})

	<-ctx.Done()
}

// sendingLimit returns how many bytes the log may grow by while a follower is receiving a snapshot. If the log were
// compacted as usual, the follower would need one snapshot after another. Keeping the log stops paying off once it is
// larger than the state.
func sendingLimit(usual, state uint64, lowOnDisk bool) uint64 {
	if lowOnDisk {
		return sendingFactor * usual
	}

	return max(sendingFactor*usual, state)
}

// compact takes a raft snapshot, which lets raft truncate the log, whenever isSnapshotDue says so. It runs on every
// node until ctx ends. A failed snapshot is logged and retried at the next check.
func (n *Node) compact(ctx context.Context) {
	// Include the entries from before this start. An error means that the log was compacted concurrently, or is damaged,
	// which raft reports.
	if err := n.disk.CountGrowth(ctx); err != nil {
		n.log.Debug("the size of the log is not known", "error", err)
	}

	var elapsed time.Duration // of the last snapshot
	for sleep.For(ctx, compactCheck) {
		bytes, entries := n.disk.Growth()
		if !n.isSnapshotDue(bytes, elapsed) {
			continue
		}

		// Choose how many entries raft keeps after the snapshot by their average size, so that large entries don't keep the
		// log large.
		n.setTrailingLogs(bytes, entries)
		start := time.Now()
		if err := n.waitForRaft(n.raft.Snapshot().Error); err != nil {
			if !errors.Is(err, raft.ErrNothingNewToSnapshot) && ctx.Err() == nil {
				n.log.Warn("the log could not be compacted", "error", err)
			}

			continue
		}

		// Subtract only what was measured above, so that entries written in the meantime count toward the next snapshot.
		n.disk.Compacted(bytes, entries)
		elapsed = time.Since(start)
		n.log.Info("took a snapshot", "log_bytes", bytes, "log_entries", entries, "took", elapsed)
	}
}

// setTrailingLogs sets how many entries raft keeps after the next snapshot. It uses the average size of the recent
// entries to keep about half of SnapshotBytes, so that large entries don't keep the log large.
func (n *Node) setTrailingLogs(bytes, entries int64) {
	half := n.cfg.Timing.SnapshotBytes / 2
	keep := max(half/uint64(max(bytes/max(entries, 1), 1)), minTrailingLogs)
	n.reload(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = min(keep, n.cfg.Timing.TrailingLogs) })
}
