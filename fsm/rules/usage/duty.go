package usage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of the duty.
const (
	rest       = 2 * time.Second // between two counts of hosts
	bytesEvery = 5 * time.Minute
	perCommit  = 50 // organizations
)

// Store reads and writes the state as the leader.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(*state.Tx) error) error
}

// Run is the leader's duty that records hosts and stored bytes. It works until ctx ends.
func Run(ctx context.Context, store Store) error {
	recorder := Recorder{Store: store}
	for next := time.Now().Truncate(bytesEvery).Add(bytesEvery); ; {
		periodic := !time.Now().Before(next)
		next = time.Now().Truncate(bytesEvery).Add(bytesEvery)
		ws := state.NewWatchSet()
		if err := recorder.Step(ctx, ws, periodic); err != nil {
			return err
		}

		select {
		case <-time.After(rest):
		case <-ctx.Done():
			return nil
		}

		wait, cancel := context.WithDeadline(ctx, next)
		_ = ws.Wait(wait) // the next step follows in any case
		cancel()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Recorder records usage during one term of leadership. It is not safe for concurrent use.
type Recorder struct {
	Store  Store
	events state.EventCursor
}

// Step records the organizations whose number of hosts has changed, and makes ws watch for more. If periodic, it also
// records those whose stored bytes have changed, and deletes the usage of organizations that were deleted long ago. It
// commits nothing otherwise. After an error, use a new Recorder.
func (u *Recorder) Step(ctx context.Context, ws *state.WatchSet, periodic bool) error {
	store := u.Store
	view, err := store.View(ctx)
	if err != nil {
		return err
	}

	ws.AddEvents(view)
	ahead := func(row *model.UsageRow) bool { return row.Hour.Sub(view.Now().Truncate(Day)) >= Day }
	due, _ := lookup.ResizedOrganizations(view, &u.events)
	due = slices.DeleteFunc(due, func(id string) bool {
		row, ok := state.Get[model.UsageRow](view, id)
		return !lookup.OrganizationThere(view, id) ||
			(ok && row.Hosts == countHosts(view, id) && row.Name == lookup.OrganizationName(view, id) && !ahead(row))
	})

	if periodic {
		for _, row := range state.List[model.UsageRow](view, model.LatestUsage) {
			if !row.Deleted && (ahead(row) || row.Bytes != state.StoredBytes(view, row.OrgID)) {
				due = append(due, row.OrgID)
			}
		}

		slices.Sort(due)
		due = slices.Compact(due)
	}

	for batch := range slices.Chunk(due, perCommit) {
		if err := store.Update(ctx, func(tx *state.Tx) error { return record(tx, batch) }); err != nil {
			return fmt.Errorf("record usage: %w", err)
		}
	}

	if periodic {
		return deleteOld(ctx, store, view)
	}

	return nil
}

// record stores the present levels of organizations, unless they were deleted.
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
		if !latest.Deleted || view.Now().Sub(latest.Hour) <= KeptDays*Day {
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
