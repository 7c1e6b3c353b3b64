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
)

// isSnapshotDue reports whether to take a snapshot, given the bytes by which the log has grown since the last one.
// Raft's own threshold counts entries, which is a poor measure when they range from 100 bytes to 768 KiB.
func (n *Node) isSnapshotDue(grown int64) bool {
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

	return uint64(grown) >= n.cfg.Timing.SnapshotBytes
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

	for sleep.For(ctx, compactCheck) {
		bytes, entries := n.disk.Growth()
		if !n.isSnapshotDue(bytes) {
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
		n.log.Info("took a snapshot", "log_bytes", bytes, "log_entries", entries, "took", time.Since(start))
	}
}

// setTrailingLogs sets how many entries raft keeps after the next snapshot. It uses the average size of the recent
// entries to keep about half of SnapshotBytes, so that large entries don't keep the log large.
func (n *Node) setTrailingLogs(bytes, entries int64) {
	half := n.cfg.Timing.SnapshotBytes / 2
	keep := max(half/uint64(max(bytes/max(entries, 1), 1)), minTrailingLogs)
	n.reload(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = min(keep, n.cfg.Timing.TrailingLogs) })
}
