package inventory

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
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

	doc := v.updates.Read(ctx, refresh)
	v.showsStaleServices.Store(len(doc.Restart)+len(doc.Spared) > 0)
	return doc, nil
}

func (v *Inventory) readSources(ctx context.Context) (patch.Sources, error) {
	// AddOldCode remembers the versions, so it must get them in the order in which they were read.
	v.readingSources.Lock()
	defer v.readingSources.Unlock()

	doc, err := v.machine.Sources(ctx)
	defer func() { v.hasOldCode.Store(len(doc.OldCode) > 0) }()

	if err != nil || v.updates == nil {
		return doc, err
	}

	err = v.updates.AddOldCode(ctx, &doc)
	return doc, err
}

// oldCodeInterval is how often the sources are read while nothing else would show that their old code has stopped.
const oldCodeInterval = 5 * time.Minute

// watchUpdates announces the documents "updates" and "sources" when they change. It runs separately from watch, because
// package managers can take minutes.
//
// The sources change only along with the packages, the package index or the stale services, and "updates" shows the
// last two. So an idle agent never reads them. The exception is an observed machine, whose "updates" show nothing.
func (v *Inventory) watchUpdates(ctx context.Context) {
	ticks := time.Tick(pollInterval)

	announced := map[string]string{}
	sourcesStamp := ""
	var read time.Time
	hasFailed := false
	for {
		stamp := v.machine.PackagesStamp()
		v.announce(ctx, announced, wire.CommandUpdates)
		stamp += announced[wire.CommandUpdates]
		isUnwatched := v.hasOldCode.Load() && !v.showsStaleServices.Load()
		isDue := (hasFailed && time.Since(read) > factsInterval) || (isUnwatched && time.Since(read) > oldCodeInterval)
		if stamp != sourcesStamp || isDue {
			sourcesStamp = stamp
			hasFailed = !v.announce(ctx, announced, wire.CommandSources)
			read = time.Now()
		}

		if !v.awaitUpdates(ctx, ticks) {
			return
		}
	}
}

// PauseUpdates stops looking for changes of the documents "updates" and "sources" until resume is called. Requests are
// still answered.
func (v *Inventory) PauseUpdates() (resume func()) {
	v.isPaused.Store(true)
	return func() { v.isPaused.Store(false) }
}

// awaitUpdates waits until it is time for watchUpdates to look again. It returns false if ctx ends.
func (v *Inventory) awaitUpdates(ctx context.Context, ticks <-chan time.Time) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-ticks:
		case <-v.refreshUpdates:
		}

		if !v.isPaused.Load() {
			return true
		}
	}
}
