package schedule_test

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/dispatch/schedule"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// stalledStore begins transactions that never end, like those with very slow templates.
type stalledStore struct {
	*statetest.DB
	begun atomic.Int32
}

func (s *stalledStore) Update(ctx context.Context, _ func(*state.Tx) error) error {
	s.begun.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestDutiesThatRenderDoNotWaitForOneOrganization(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for name, run := range map[string]func(context.Context, *stalledStore) error{
		"jobs": func(ctx context.Context, s *stalledStore) error {
			return schedule.Run(ctx, schedule.Config{Store: s, Log: log})
		},
		"rollouts": func(ctx context.Context, s *stalledStore) error { return rollout.Runner{Store: s, Log: log}.Run(ctx) },
		"deferred plans": func(ctx context.Context, s *stalledStore) error {
			return delivery.NewPlanner(s).Work(ctx, func(ctx context.Context) error { return ctx.Err() })
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t)
			for _, org := range []string{"first", "second"} {
				w.do(func(tx *state.Tx) error {
					o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: org}, "", true)
					w.org = o.ID
					return err
				})

				w.job(spec.Job{
					Name:   "j",
					Action: "DELETE_HOST",
					Input:  "organizations/" + org + "/environments/Default/hosts/a",
					Cron:   "* * * * *",
				})

				w.do(func(tx *state.Tx) error {
					return state.Put(tx, &model.RolloutRow{OrgID: w.org, ID: "r", Active: true, Unlisted: 1})
				})
				w.do(func(tx *state.Tx) error {
					rows, err := state.PutList(tx, w.org, new(state.RowSet).Encode())
					if err != nil {
						return err
					}

					return state.Put(tx, &model.DeferredPlan{OrgID: w.org, Sequence: 1, Rows: rows})
				})
			}

			time.Sleep(time.Minute) // the jobs become due
			store := &stalledStore{DB: w.db}
			ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
			defer cancel()

			var wg sync.WaitGroup
			wg.Go(func() { _ = run(ctx, store) })
			time.Sleep(800 * time.Millisecond)
			if n := store.begun.Load(); n != 2 {
				t.Errorf("%s: %d transactions have begun, want one for each organization", name, n)
			}

			wg.Wait()
		})
	}
}
