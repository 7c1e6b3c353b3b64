package usage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits for the background task that Run implements.
const (
	hostsInterval = 2 * time.Second // minimum time between two counts of hosts
	bytesInterval = 5 * time.Minute // time between two samples of stored bytes
	perCommit     = 50              // organizations in one commit
)

// Store reads and writes the state as the leader.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(*state.Tx) error) error
}

// Run is the leader's background task that records each organization's hosts and stored bytes. It runs until ctx ends
// or the store fails.
func Run(ctx context.Context, store Store) error {
	recorder := Recorder{Store: store}

	// Samples are aligned to the clock, so a change of leader does not add one.
	nextSample := time.Now().Truncate(bytesInterval).Add(bytesInterval)
	for {
		periodic := !time.Now().Before(nextSample)
		nextSample = time.Now().Truncate(bytesInterval).Add(bytesInterval)
		ws := state.NewWatchSet()
		if err := recorder.Step(ctx, ws, periodic); err != nil {
			return err
		}

		// Pause before watching again, so that frequent events cause at most one step per interval.
		if !sleep.For(ctx, hostsInterval) {
			return nil
		}

		// Sleep until there is a new event or the next sample is due.
		ws.WaitAtMost(ctx, time.Until(nextSample))
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the end of ctx is the normal way to stop
		}
	}
}

// Recorder records usage during one term of leadership. It is not safe for concurrent use.
type Recorder struct {
	Store  Store
	events state.EventCursor
}

// Step records the usage of the organizations whose name or number of hosts has changed since the last call, and makes
// ws watch for new events. If periodic is set, it also records changes in stored bytes, and deletes the usage of
// organizations that were deleted long ago. It commits nothing if nothing has changed. After an error, use a new
// Recorder.
func (u *Recorder) Step(ctx context.Context, ws *state.WatchSet, periodic bool) error {
	store := u.Store
	view, err := store.View(ctx)
	if err != nil {
		return err
	}

	ws.AddEvents(view)

	// A row is from a future day if the cluster's time was set back. Recording it again rewinds it.
	isFuture := func(row *model.UsageRow) bool { return row.Hour.Sub(view.Now().Truncate(Day)) >= Day }

	// Start with the organizations that had relevant events, or all if events were lost. Then drop those whose row is
	// already up to date.
	due, _ := lookup.ResizedOrganizations(view, &u.events)
	isCurrent := func(id string) bool {
		if !lookup.OrganizationExists(view, id) {
			return true
		}

		row, ok := state.Get[model.UsageRow](view, id)
		return ok && row.Hosts == countHosts(view, id) && row.Name == lookup.OrganizationName(view, id) && !isFuture(row)
	}

	const work = "record usage"
	guard := view.Guard()
	due = slices.DeleteFunc(due, func(id string) (skip bool) {
		guard.Visit(work, id, func() { skip = isCurrent(id) })
		return skip
	})

	if periodic {
		for _, row := range state.List[model.UsageRow](view, model.LatestUsage) {
			if !row.Deleted && (isFuture(row) || row.Bytes != state.StoredBytes(view, row.OrgID)) {
				due = append(due, row.OrgID)
			}
		}

		slices.Sort(due)
		due = slices.Compact(due)
	}

	err = guard.IsolateBatches(work, due, perCommit, func(batch []string) error {
		return store.Update(ctx, func(tx *state.Tx) error { return record(tx, batch) })
	})
	if err != nil {
		return fmt.Errorf("record usage: %w", err)
	}

	if periodic {
		return deleteOld(ctx, store, view)
	}

	return nil
}

// record stores the current number of hosts and bytes of each organization that still exists.
func record(tx *state.Tx, orgIDs []string) error {
	for _, id := range orgIDs {
		o, err := lookup.OrganizationByID(tx.Untracked(), id) // a deletion conflicts, since it writes the same row
		if err != nil {
			continue
		}

		if err := update(tx, id, func(row *model.UsageRow) { measure(tx, o, row) }); err != nil {
			return err
		}
	}

	return nil
}

func deleteOld(ctx context.Context, store Store, view *state.View) error {
	for _, latest := range state.List[model.UsageRow](view, model.LatestUsage) {
		if !latest.Deleted || view.Now().Sub(latest.Hour) <= RetentionDays*Day {
			continue
		}

		err := store.Update(ctx, func(tx *state.Tx) error {
			for _, key := range append(state.Keys[model.UsageRow](tx, model.ObjectsOf(latest.OrgID)), latest.Key()) {
				state.Delete[model.UsageRow](tx, key)
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("delete the usage of organization %s: %w", latest.OrgID, err)
		}
	}

	return nil
}
