package inventory

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// UpdateReader provides the "updates" document, which lists pending package updates and reasons for a reboot.
type UpdateReader interface {
	// Read returns the document, and is cheap while nothing changes. With refresh, it first fetches the package index.
	Read(ctx context.Context, refresh bool) patch.Updates
}

// SetUpdates sets the source of the "updates" document. Call it before all other methods.
func (v *Inventory) SetUpdates(r UpdateReader) { v.updates = r }

func (v *Inventory) readUpdates(ctx context.Context, refresh bool) (patch.Updates, error) {
	if v.updates == nil {
		return patch.Updates{}, errors.New("this agent is confined to a directory or simulated, so it knows no updates")
	}

	return v.updates.Read(ctx, refresh), nil
}

// watchUpdates announces the "updates" document when it changes. It runs separately from watch, because package
// managers can take minutes.
func (v *Inventory) watchUpdates(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for announced := ""; ; {
		if d := v.collect(ctx, wire.CommandUpdates, false); d.Digest+d.Error != announced {
			announced = d.Digest + d.Error
			d.Value = nil
			v.send(ctx, d)
		}

		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-v.refreshUpdates:
		}
	}
}
