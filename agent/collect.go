package agent

import (
	"context"

	"github.com/muster-hq/muster/dispatch/wire"
)

// handleCollect verifies the request to execute an inventory command, and passes it on. It is not journaled: the orchestrator repeats it.
func (a *Agent) handleCollect(envelope []byte) {
	var c wire.Collect
	if err := wire.Open(envelope, wire.KindCollect, a.identity.Key, &c); err != nil {
		a.log.Warn("dropped an inventory request", "error", err)
		return
	}
	if c.Agent != a.identity.Agent {
		a.log.Warn("dropped an inventory request for another agent", "for", c.Agent)
		return
	}
	a.clock.advance(c.Issued)
	if a.inventory != nil && a.clock.now().Before(c.Expires) {
		a.inventory.Request(c)
	}
}

// sendDocuments sends the messages of the inventory until ctx ends or the connection fails.
func (a *Agent) sendDocuments(ctx context.Context, l publisher) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case d := <-a.inventory.Documents():
			if err := a.send(ctx, l, wire.KindDocument, d); err != nil {
				return err
			}
		}
	}
}
