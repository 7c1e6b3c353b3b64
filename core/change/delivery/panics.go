package delivery

import (
	"context"
	"errors"
	"maps"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// PauseOnPanic returns the error of work on the rollout with the given key. If the work panics, it also pauses the
// rollout, so that its users see why nothing happens.
func PauseOnPanic(ctx context.Context, store state.Updater, guard *panics.Guard, key string, work func() error) error {
	err := guard.Try(work)
	if !panics.Is(err) {
		return err
	}

	return errors.Join(err, store.Update(ctx, func(tx *state.Tx) error {
		ro, ok := state.Edit[model.RolloutRow](tx, key)
		if !ok || !ro.Active || ro.Halt != "" || ro.Outcome != "" {
			return nil
		}

		tx.SetActor("")
		ro.Halt = model.RolloutPaused
		ro.Reason = panics.ErrRecovered.Error()
		if err := state.Put(tx, ro); err != nil {
			return err
		}

		return notify.Organization(tx, model.NoticeError, ro.OrgID, "rollout "+ro.ID, ro.Title+" has stopped: "+ro.Reason)
	}))
}

// holdFactsAfterPanic makes all applications of a host keep their facts, without reading the new ones. Those stay
// pending, so they are planned again after factsInterval.
func holdFactsAfterPanic(tx *state.Tx, hostID string) error {
	row, ok := state.Edit[model.FactsRow](tx, hostID)
	if !ok || !row.Pending {
		return nil
	}

	view := revision.ViewOf(tx, hostID)
	held := map[string]model.HeldFacts{}
	for _, installed := range plan.InstallationsByPosition(view, hostID) {
		held[installed.ID] = model.HeldFacts{
			Why:    panics.ErrRecovered.Error(),
			Digest: plan.FactsDigest(view, hostID, installed.ID),
		}
	}

	maps.Copy(held, row.Held)
	row.Held = held
	row.Planned = tx.Now()
	tx.SetActor("")
	if err := state.Put(tx, row); err != nil {
		return err
	}

	return agents.CompareApplied(tx, hostID)
}
