package rollout_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// interruptedStore calls interrupt after each of its commits.
type interruptedStore struct {
	delivery.Store
	interrupt func()
}

func (s interruptedStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	defer s.interrupt()
	return s.Store.Update(ctx, fn)
}

func TestLargeWaveStopsStartingHostsWhenItIsInterrupted(t *testing.T) {
	t.Parallel()
	const hosts = 60
	for name, interrupt := range map[string]func(s *coretest.Site, id string){
		"a pause": func(s *coretest.Site, id string) { control(s, id, rollout.VerbPause) },
		"a failure": func(s *coretest.Site, _ string) {
			s.Failing = []string{"h00"}
			s.Work()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := coretest.NewSite(t, hosts)
			id := s.Begin(waves{Batch: "50"}, s.SetPort("81"))
			pending := func() int { return s.Viewer().Progress(s.Rollout(id)).Counts.Pending }

			pendingAtInterruption := 0
			runner := s.Runner()
			runner.Store = interruptedStore{s.DB, func() {
				if pendingAtInterruption == 0 && pending() < hosts {
					pendingAtInterruption = pending()
					interrupt(s, id)
				}
			}}

			for range 10 {
				_, err := runner.Step(t.Context(), state.NewWatchSet())
				s.Must(err)
			}

			if pendingAtInterruption <= hosts-50 {
				t.Fatalf("%d hosts were pending after the first commit, so it didn't split the wave", pendingAtInterruption)
			}

			if pending() != pendingAtInterruption {
				t.Errorf("%d more hosts have started", pendingAtInterruption-pending())
			}
		})
	}
}

// slowStore counts its views, each of which takes a second.
type slowStore struct {
	delivery.Store
	views atomic.Int32
}

func (s *slowStore) View(ctx context.Context) (*state.View, error) {
	s.views.Add(1)
	time.Sleep(time.Second) // on the clock of synctest
	return s.Store.View(ctx)
}

func TestWaitingRolloutDecidesAgainOnlyAfterAChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := coretest.NewSite(t, 2)
		s.SetOnline("h00", false)
		s.SetOnline("h01", false)
		id := s.Begin(waves{Batch: "1"}, s.SetPort("81"))

		neighbor := &coretest.Site{World: addOrganization(s.World, "Neighbor")}
		otherID := neighbor.Enroll("other", "other")

		store := &slowStore{Store: s.DB}
		runner := s.Runner()
		runner.Store = store
		runner.Log = slog.New(slog.DiscardHandler)
		go func() { _ = runner.Run(t.Context()) }()

		stepsAfter := func(change func()) int32 {
			store.views.Store(0)
			change()
			time.Sleep(10 * time.Minute)
			return store.views.Load()
		}

		stepsAfter(func() {}) // the first steps find that the rollout must wait
		if steps := stepsAfter(func() {}); steps != 0 {
			t.Errorf("%d steps without a change", steps)
		}

		if steps := stepsAfter(func() { neighbor.SetOnline("other", false) }); steps != 0 {
			t.Errorf("%d steps after a change in another organization", steps)
		}

		// One step starts the neighbor's loop, and one finds that its rollout is paused.
		paused := &model.RolloutRow{OrgID: neighbor.Org, ID: "1", Active: true, Halt: model.RolloutPaused}
		start := func(tx *state.Tx) error {
			if err := state.Put(tx, paused); err != nil {
				return err
			}

			host, _ := state.Get[model.HostRow](tx, otherID)
			return state.Put(tx, delivery.NewRolloutHost(paused, host))
		}

		if steps := stepsAfter(func() { s.Do(start) }); steps != 2 {
			t.Errorf("%d steps for a rollout in another organization, want 2", steps)
		}

		stepsAfter(func() { s.SetOnline("h00", true) })
		if running := s.Viewer().Progress(s.Rollout(id)).Counts.Running; running != 1 {
			t.Errorf("%d hosts are running after one has returned", running)
		}
	})
}
