package agent

import (
	"context"
	"fmt"

	"github.com/muster-hq/muster/dispatch/wire"
)

// handleCollect verifies the request to execute an inventory command, and passes it on. It is not journaled: the orchestrator repeats it.
func (a *Agent) handleCollect(envelope []byte) {
	if a.inventory == nil {
		return
	}
	var c wire.Collect
	if err := a.box.Open(envelope, wire.KindCollect, &c); err != nil {
		a.log.Warn("dropped an inventory request", "error", err)
		return
	}
	a.clock.advance(c.Issued)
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
			if err := a.sendDocument(ctx, l, d); err != nil {
				return fmt.Errorf("publish a document: %w", err)
			}
		}
	}
}

func (a *Agent) sendDocument(ctx context.Context, l publisher, d wire.Document) error {
	envelope, err := a.box.Seal(wire.KindDocument, d)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	return l.Publish(ctx, wire.KindDocument, envelope)
}
