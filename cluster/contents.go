package cluster

import (
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// A collection of contents reads all rows. The pause after it is collectRest times its duration, so it takes a small share of a core.
const (
	collectRest      = 100
	collectLatest    = 24          // times Timing.Collect
	collectFirst     = time.Minute // after the start of a leadership
	collectRemembers = time.Second // from this duration on, the next leader keeps the pause
)

// collectContents is a duty that deletes contents which no row refers to.
func (n *Node) collectContents(ctx context.Context, lead *Lead) error {
	local := n.Local()
	every := n.cfg.Timing.Collect
	rest := max(state.NextCollection(local).Sub(local.Now()), min(collectFirst, every))
	for pause(ctx, min(rest, collectLatest*every)) {
		view, err := lead.View(ctx)
		if err != nil {
			return err
		}
		began := time.Now()
		got, err := state.CollectContents(ctx, lead, view, n.cfg.Timing.ContentAge)
		if err != nil {
			return err
		}
		took := time.Since(began)
		n.log.Info("swept contents", "took", took.Round(time.Millisecond).String(), "deleted", got.Deleted)
		rest = min(max(collectRest*took, every), collectLatest*every)
		if took < collectRemembers {
			continue
		}
		if err := lead.Update(ctx, func(tx *state.Tx) error { return state.PutNextCollection(tx, tx.Now().Add(rest)) }); err != nil {
			return err
		}
	}
	return ctx.Err()
}
