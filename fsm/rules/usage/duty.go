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
	for next := time.Now().Truncate(bytesEvery).Add(bytesEvery); ; {
		periodic := !time.Now().Before(next)
		next = time.Now().Truncate(bytesEvery).Add(bytesEvery)
		ws := state.NewWatchSet()
		if err := Step(ctx, store, ws, periodic); err != nil {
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

// Step records the organizations whose number of hosts has changed, and makes ws watch these numbers. If periodic, it also records those
// whose stored bytes have changed, and deletes the usage of organizations that were deleted long ago. It commits nothing otherwise.
func Step(ctx context.Context, store Store, ws *state.WatchSet, periodic bool) error {
	view, err := store.View(ctx)
	if err != nil {
		return err
	}
	var due []string
	for _, o := range lookup.Organizations(view.Watched(ws)) {
		row, ok := state.Get[model.UsageRow](view, o.ID)
		hosts := countHosts(view.Watched(ws), o.ID)
		if !ok || row.Hosts != hosts || row.Name != o.Name || row.Hour.Sub(view.Now().Truncate(Day)) >= Day ||
			periodic && row.Bytes != state.StoredBytes(view, o.ID) {
			due = append(due, o.ID)
		}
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
