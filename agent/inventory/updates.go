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
	// AddOldCode completes the document "sources". Calls are not concurrent.
	AddOldCode(ctx context.Context, doc *patch.Sources) error
}

// SetUpdates sets the source of the "updates" document. Call it before all other methods.
func (v *Inventory) SetUpdates(r UpdateReader) { v.updates = r }

func (v *Inventory) readUpdates(ctx context.Context, refresh bool) (patch.Updates, error) {
	if v.updates == nil {
		return patch.Updates{}, errors.New("this agent is confined to a directory or simulated, so it knows no updates")
	}

	return v.updates.Read(ctx, refresh), nil
}

func (v *Inventory) readSources(ctx context.Context) (patch.Sources, error) {
	// AddOldCode remembers the versions, so it must get them in the order in which they were read.
	v.readingSources.Lock()
	defer v.readingSources.Unlock()

	doc, err := v.machine.Sources(ctx)
	if err == nil && v.updates != nil {
		err = v.updates.AddOldCode(ctx, &doc)
	}

	return doc, err
}

// watchUpdates announces the documents "updates" and "sources" when they change. It runs separately from watch, because
// package managers can take minutes.
//
// The sources change only along with the packages, the package index or the stale services, and "updates" shows the
// last two. So an idle agent never reads them.
func (v *Inventory) watchUpdates(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()

	announced := map[string]string{}
	sourcesStamp := ""
	var retry time.Time // after a failure
	for {
		stamp := v.machine.PackagesStamp()
		v.announce(ctx, announced, wire.CommandUpdates)
		stamp += announced[wire.CommandUpdates]
		if stamp != sourcesStamp || (!retry.IsZero() && time.Now().After(retry)) {
			sourcesStamp = stamp
			retry = time.Time{}
			if !v.announce(ctx, announced, wire.CommandSources) {
				retry = time.Now().Add(factsInterval)
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-v.refreshUpdates:
		}
	}
}
