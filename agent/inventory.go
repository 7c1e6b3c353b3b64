package agent

import (
	"context"

	"github.com/muster-hq/muster/dispatch/wire"
)

// handleCollect passes on the request to execute an inventory command. It is not journaled: the orchestrator repeats
// it.
func (a *Agent) handleCollect(c wire.Collect) {
	if a.inventory == nil {
		return
	}

	a.clock.advance(c.Epoch, c.Issued)
	if a.clock.now().Before(c.Expires) {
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

// pauseInventory keeps the inventory from running the package manager for every state between an order's steps.
func (a *Agent) pauseInventory() (resume func()) {
	if a.inventory == nil {
		return func() {}
	}

	return a.inventory.PauseUpdates()
}
