package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

const (
	compactCheck    = 500 * time.Millisecond // interval at which the log's growth is checked
	minTrailingLogs = 256                    // minimum of entries that stay in the log, for followers that are slightly behind
	sendingFactor   = 4                      // see sendingLimit
)

// isSnapshotDue reports whether to take a snapshot, given the growth of the log since the last one. Raft itself counts
// entries, but entries have between a hundred bytes and 768 KiB.
func (n *Node) isSnapshotDue(grown int64) bool {
	if n.disk.Snapshots.NewestIsStream() { // a start would have to write all rows again
		return true
	}

	if n.transfers.running.Load() > 0 {
		return uint64(grown) >= sendingLimit(n.cfg.Timing.SnapshotBytes,
			uint64(n.disk.Snapshots.NewestBytes()), n.disk.Disk.Low())
	}

	_, written := n.disk.Snapshots.Newest()

	// old snapshots keep the files of deleted rows
	if n.disk.Disk.Low() && !written.IsZero() && time.Since(written) > n.cfg.Timing.Collect/6 {
		return true
	}

	return uint64(grown) >= n.cfg.Timing.SnapshotBytes
}

// sendingLimit returns how many bytes the log may grow by while a follower gets a snapshot. The follower needs the
// entries after that, or it gets one snapshot after another. Only a log that is larger than the state is worth less to
// it than a new snapshot.
func sendingLimit(usual, state uint64, lowOnDisk bool) uint64 {
	if lowOnDisk {
		return sendingFactor * usual
	}

	return max(sendingFactor*usual, state)
}

// compact takes snapshots when they are due, until ctx ends.
func (n *Node) compact(ctx context.Context) {
	tick := time.NewTicker(compactCheck)
	defer tick.Stop()
	if err := n.disk.CountGrowth(ctx); err != nil { // compacted meanwhile, or damaged, which raft reports
		n.log.Debug("the size of the log is not known", "error", err)
	}

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		bytes, entries := n.disk.Growth()
		if !n.isSnapshotDue(bytes) {
			continue
		}

		n.setTrailingLogs(bytes, entries)
		start := time.Now()
		if err := n.waitForRaft(n.raft.Snapshot().Error); err != nil {
			if !errors.Is(err, raft.ErrNothingNewToSnapshot) && ctx.Err() == nil {
				n.log.Warn("the log could not be compacted", "error", err)
			}

			continue
		}

		n.disk.Compacted(bytes, entries)
		n.log.Info("took a snapshot", "log_bytes", bytes, "log_entries", entries, "took", time.Since(start))
	}
}

// setTrailingLogs sets how many entries stay in the log after a snapshot: at most half of SnapshotBytes, so that
// large entries do not keep the log large.
func (n *Node) setTrailingLogs(bytes, entries int64) {
	half := n.cfg.Timing.SnapshotBytes / 2
	keep := max(half/uint64(max(bytes/max(entries, 1), 1)), minTrailingLogs)
	n.reload(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = min(keep, n.cfg.Timing.TrailingLogs) })
}
