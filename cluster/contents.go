package cluster

import (
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// A collection of contents reads all rows. The pause after it is collectRest times its duration, so it takes a small
// share of a core.
const (
	collectRest      = 100
	collectLatest    = 24          // times Timing.Collect
	collectFirst     = time.Minute // after the start of a leadership
	collectRemembers = time.Second // from this duration on, the next leader keeps the pause
)

// collectContents is a duty that deletes contents which no row refers to.
func (n *Node) collectContents(ctx context.Context, lead *Lead) error {
	local := n.Local()
	interval := n.cfg.Timing.Collect
	rest := max(state.NextCollection(local).Sub(local.Now()), min(collectFirst, interval))
	for pause(ctx, min(rest, collectLatest*interval)) {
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
		rest = min(max(collectRest*elapsed, interval), collectLatest*interval)
		if elapsed < collectRemembers {
			continue
		}

		if err := lead.Update(ctx, func(tx *state.Tx) error {
			return state.PutNextCollection(tx, tx.Now().Add(rest))
		}); err != nil {
			return err
		}
	}

	return ctx.Err()
}
