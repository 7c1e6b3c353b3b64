package dispatch

import (
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/state"
)

// runReboots periodically fails the reboot orders of machines that have not come back in time. It skips the check while
// no broker works, because no agent could report back.
func (d *Dispatcher) runReboots(ctx context.Context) error {
	sleep(ctx, maxMissedHeartbeats*d.cfg.Heartbeat) // agents need time to find a new leader
	for ; ctx.Err() == nil; sleep(ctx, max(d.cfg.Heartbeat/2, time.Second)) {
		view := d.cfg.Store.Local().WithTime(time.Now())
		if agents.Bus(view).Down {
			continue
		}

		for _, o := range state.List[model.Order](view, model.OpenOrders) {
			if !agents.RebootOverdue(view, o) {
				continue
			}

			if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.ExpireReboot(tx, o.ID) }); err != nil {
				d.log.Debug("overdue reboot not closed yet", "order", o.ID, "error", err)
			}
		}
	}

	return nil
}
