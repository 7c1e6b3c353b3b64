package dispatch

import (
	"context"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// runReboots periodically fails the reboot orders of machines that have not come back in time, and reports the hosts
// that have been offline for too long. It skips both while no broker works, because no agent could report back.
func (d *Dispatcher) runReboots(ctx context.Context) error {
	grace := maxMissedHeartbeats * d.cfg.Heartbeat // agents need time to find a new leader, or a broker that is back
	sleep.For(ctx, grace)

	var lastOutage time.Time
	for ; ctx.Err() == nil; sleep.For(ctx, max(d.cfg.Heartbeat/2, time.Second)) {
		view := d.cfg.Store.Local().WithTime(time.Now())
		if agents.Bus(view).Down {
			lastOutage = time.Now()
			continue
		}

		for _, o := range state.List[model.Order](view, model.OpenOrders) {
			err := view.Guard().Isolate("expire reboot", o.ID, func() error {
				if !agents.RebootOverdue(view, o) {
					return nil
				}

				return d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return agents.ExpireReboot(tx, o.ID) })
			})
			if err != nil {
				d.log.Debug("overdue reboot not closed yet", "order", o.ID, "error", err)
			}
		}

		if time.Since(lastOutage) < grace {
			continue
		}

		if err := agents.ReportOffline(ctx, d.cfg.Store, view); err != nil {
			d.log.Debug("offline hosts not reported yet", "error", err)
		}
	}

	return nil
}
