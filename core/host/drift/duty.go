package drift

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits for the background task that Run implements.
const (
	commitBytes = 64 << 10               // no more rows are added to a commit of this size
	stepDelay   = 500 * time.Millisecond // between two steps
	maxIdle     = time.Minute            // the cluster's clock may jump
)

// Store reads and writes the state as the leader.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(*state.Tx) error) error
}

// Run is the leader's duty that ends expired waivers. It works until ctx ends.
func Run(ctx context.Context, store Store) error {
	for {
		ws := state.NewWatchSet()
		idle, err := Step(ctx, store, ws)
		if err != nil {
			return err
		}

		ws.WaitAtMost(ctx, idle)
		if !sleep.For(ctx, stepDelay) {
			return nil
		}
	}
}

// Step ends the waivers that have expired. It makes one commit per organization, and leaves whatever does not fit for
// the next step. It returns the time until the next deadline, at most maxIdle, and adds the waivers to ws so that the
// caller can wake up earlier.
func Step(ctx context.Context, store Store, ws *state.WatchSet) (time.Duration, error) {
	view, err := store.View(ctx)
	if err != nil {
		return 0, err
	}

	idle := maxIdle
	due := map[string][]string{} // row keys by organization id
	for _, w := range state.List[model.WaiverRow](view.Watched(ws), model.AllWaivers) {
		left := w.Until.Sub(view.Now())
		idle = min(idle, left)
		if left <= 0 {
			due[w.OrgID] = append(due[w.OrgID], w.Key())
		}
	}

	for orgID, keys := range due {
		expire := func(tx *state.Tx) error {
			// No user causes these changes.
			tx.SetActor("")
			for _, key := range keys {
				// If the commit is full, err is nil, and what was done so far is committed.
				if err := expireWaiver(tx, key, view.Now()); err != nil || tx.Size() > commitBytes {
					return err
				}
			}

			return nil
		}

		err = errors.Join(err, view.Guard().Isolate("end waivers", orgID, func() error {
			if !lookup.OrganizationExists(view, orgID) {
				return nil
			}

			return store.Update(ctx, expire)
		}))
	}

	return idle, err
}

// expireWaiver ends the waiver with a key. It checks the deadline again, because the row may have changed since Step
// read it.
func expireWaiver(tx *state.Tx, key string, now time.Time) error {
	w, ok := state.Get[model.WaiverRow](tx, key)
	if !ok || w.Until.After(now) {
		return nil
	}

	return endWaiver(tx, w, "has expired")
}
