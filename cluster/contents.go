package cluster

import (
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// The schedule of garbage collection.
const (
	gcBackoffFactor = 100         // the delay after a collection, as a multiple of its duration
	gcMaxIntervals  = 24          // the longest delay, as a multiple of Timing.Collect
	gcFirstDelay    = time.Minute // the delay at the start of a leadership
	gcExpensive     = time.Second // the duration from which the schedule is stored for the next leader
)

// collectContents is the leader's background task that garbage-collects contents, the blobs that rows refer to by
// digest. It periodically deletes those that no row refers to and that are older than Timing.ContentAge.
func (n *Node) collectContents(ctx context.Context, lead *Lead) error {
	local := n.Local()
	interval := n.cfg.Timing.Collect
	maxDelay := gcMaxIntervals * interval

	// Continue with the schedule that an earlier leader has stored, if any, but don't scan right after an election.
	delay := max(state.NextCollection(local).Sub(local.Now()), min(gcFirstDelay, interval))
	for pause(ctx, min(delay, maxDelay)) {
		view, err := lead.View(ctx)
		if err != nil {
			return err
		}

		start := time.Now()
		result, err := state.CollectContents(ctx, lead, view, n.cfg.Timing.ContentAge)
		if err != nil {
			return err
		}

		elapsed := time.Since(start)
		n.log.Info("swept contents", "took", elapsed.Round(time.Millisecond).String(), "deleted", result.Deleted)

		// A collection scans every row, so back off in proportion to its cost.
		delay = min(max(gcBackoffFactor*elapsed, interval), maxDelay)
		if elapsed < gcExpensive {
			continue
		}

		// Store the schedule, or every new leader would repeat an expensive scan right away.
		err = lead.Update(ctx, func(tx *state.Tx) error {
			return state.PutNextCollection(tx, tx.Now().Add(delay))
		})
		if err != nil {
			return err
		}
	}

	return ctx.Err()
}
