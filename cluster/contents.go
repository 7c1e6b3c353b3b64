package cluster

import (
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// The schedule of garbage collection.
const (
	gcBackoffFactor = 100         // the delay after a collection, as a multiple of its duration
	gcUrgentFactor  = 3           // replaces gcBackoffFactor while a disk is low on space
	gcMaxIntervals  = 24          // the longest delay, as a multiple of Timing.Collect
	gcFirstDelay    = time.Minute // the delay at the start of a leadership
	gcExpensive     = time.Second // the duration from which the schedule is stored for the next leader
)

// collectContents is the leader's background task that garbage-collects contents, the blobs that rows refer to by
// digest. It periodically deletes those that no row refers to and that are older than Timing.ContentAge. While a disk
// is low on space, it does so within minutes.
func (n *Node) collectContents(ctx context.Context, lead *Lead) error {
	local := n.Local()
	interval := n.cfg.Timing.Collect
	maxDelay := gcMaxIntervals * interval

	// Continue with the schedule that an earlier leader has stored, if any, but don't scan right after an election.
	delay := max(state.NextCollection(local).Sub(local.Now()), min(gcFirstDelay, interval))
	var elapsed time.Duration // of the last collection
	var lastLow time.Time
	for ended := time.Now(); sleep.For(ctx, min(interval, n.cfg.Timing.DiskCheck)); {
		if low, _ := n.clusterSpace(); low {
			lastLow = time.Now()
		}

		age := n.cfg.Timing.ContentAge
		wait := min(delay, maxDelay)
		isUrgent := time.Since(lastLow) < reclaimPeriod
		if isUrgent {
			age = min(age, n.cfg.Timing.Reclaim)
			wait = min(wait, max(gcUrgentFactor*elapsed, n.cfg.Timing.Reclaim))
		}

		if time.Since(ended) < wait {
			continue
		}

		view, err := lead.View(ctx)
		if err != nil {
			return err
		}

		start := time.Now()
		result, err := state.CollectContents(ctx, lead, view, age)
		if err != nil {
			return err
		}

		ended = time.Now()
		elapsed = ended.Sub(start)
		n.log.Info("swept contents", "took", elapsed.Round(time.Millisecond).String(), "deleted", result.Deleted)

		// A collection scans every row, so back off in proportion to its cost.
		delay = min(max(gcBackoffFactor*elapsed, interval), maxDelay)
		if elapsed < gcExpensive && !isUrgent {
			continue
		}

		// Store the schedule, or every new leader would repeat an expensive scan right away. The commit also lets idle nodes
		// replace the snapshots that pin the deleted contents, because raft takes a snapshot only after a new entry.
		err = lead.Update(ctx, func(tx *state.Tx) error {
			return state.PutNextCollection(tx, tx.Now().Add(delay))
		})
		if err != nil {
			return err
		}
	}

	return ctx.Err()
}
