package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// addOrganization returns a World for a new organization in the store of w.
func addOrganization(w *coretest.World, name string) *coretest.World {
	added := *w
	w.Do(func(tx *state.Tx) error {
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: name}, "", true)
		if err != nil {
			return err
		}

		env, err := lookup.ByName[model.EnvironmentRow](tx, org.ID, "Default")
		if err != nil {
			return err
		}

		added.Org = org.ID
		added.Env = env.ID
		return nil
	})

	return &added
}

// setBusy starts or ends a rollout whose every step is a transaction, and gives the runner time to react.
func setBusy(w *coretest.World, isBusy bool) {
	w.Do(func(tx *state.Tx) error {
		return state.Put(tx, &model.RolloutRow{OrgID: w.Org, ID: "1", Active: isBusy, Unlisted: 1})
	})
	time.Sleep(time.Minute) // on the clock of synctest
}

// stalledStore holds each transaction until it receives from release. Like a slow template, it ignores the context.
type stalledStore struct {
	delivery.Store
	release  chan struct{}
	begun    atomic.Int32
	canceled atomic.Int32
}

func (s *stalledStore) Update(ctx context.Context, _ func(*state.Tx) error) error {
	s.begun.Add(1)
	<-s.release
	if ctx.Err() != nil {
		s.canceled.Add(1)
	}

	return errors.New("not committed")
}

// runStalled runs a Runner on a stalledStore until the test ends.
func runStalled(t *testing.T, w *coretest.World) *stalledStore {
	store := &stalledStore{Store: w.DB, release: make(chan struct{})}
	done := make(chan error)
	go func() { done <- rollout.Runner{Store: store, Log: slog.New(slog.DiscardHandler)}.Run(t.Context()) }()
	t.Cleanup(func() {
		close(store.release)
		w.Must(<-done)
	})

	return store
}

func (s *stalledStore) expectBegun(t *testing.T, want int32) {
	t.Helper()
	if got := s.begun.Load(); got != want {
		t.Fatalf("%d transactions have begun, want %d", got, want)
	}
}

// releaseOne ends the oldest transaction, and gives the runner time to react.
func (s *stalledStore) releaseOne() {
	s.release <- struct{}{}
	time.Sleep(time.Minute) // on the clock of synctest
}

func TestStoppingASlowLoopDoesNotDelayOtherOrganizations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow := coretest.New(t)
		store := runStalled(t, slow)
		setBusy(slow, true)
		setBusy(slow, false)
		store.expectBegun(t, 1)

		setBusy(addOrganization(slow, "Other"), true)
		store.expectBegun(t, 2)
	})
}

func TestRestartedLoopWaitsForTheLastStepOfItsOrganization(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := coretest.New(t)
		store := runStalled(t, w)
		for _, isBusy := range []bool{true, false, true, false, true} {
			setBusy(w, isBusy)
		}

		store.expectBegun(t, 1)
		store.releaseOne()
		store.expectBegun(t, 2)
		if store.canceled.Load() > 0 {
			t.Error("stopping the loop has canceled its transaction, whose outcome is then unknown")
		}
	})
}

func TestEightStalledOrganizationsDoNotDelayANinth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := coretest.New(t)
		store := runStalled(t, w)
		for i := range 8 {
			setBusy(addOrganization(w, fmt.Sprintf("org%d", i)), true)
		}

		store.expectBegun(t, 8)
		w.Do(func(tx *state.Tx) error {
			return state.Put(tx, &model.RolloutRow{OrgID: w.Org, ID: "1", Active: true, Unlisted: 1})
		})
		synctest.Wait()
		store.expectBegun(t, 9)
	})
}

func TestOnlyEightStepsStartTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := coretest.New(t)
		for i := range 10 {
			setBusy(addOrganization(w, fmt.Sprintf("org%d", i)), true)
		}

		store := runStalled(t, w)
		synctest.Wait()
		store.expectBegun(t, 8)
		time.Sleep(time.Second) // on the clock of synctest
		store.expectBegun(t, 10)
	})
}
