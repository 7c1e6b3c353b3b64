package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// What is kept of the rollouts of an organization that have ended.
const (
	keptAge      = 90 * 24 * time.Hour
	keptRollouts = 5000
	keptHosts    = 50_000              // in all of them
	keptUndoAge  = 14 * 24 * time.Hour // an undo keeps old files and secrets, which count against the quota
	keptUndos    = 100
	cleanEvery   = 10 * time.Minute
)

// DeleteOld deletes the rollouts that have ended and are too old or too many. It returns how many, and when to call it again.
func DeleteOld(ctx context.Context, store orchestrate.Store) (deleted int, next time.Duration, err error) {
	view, err := store.View(ctx)
	if err != nil {
		return 0, 0, err
	}
	if err := deleteOldOutput(ctx, store, view); err != nil {
		return 0, 0, err
	}
	for _, org := range lookup.Organizations(view) {
		if err := deleteOldUndos(ctx, store, view, org.ID); err != nil {
			return deleted, 0, err
		}
		if err := deleteOldPipelineRuns(ctx, store, view, org.ID); err != nil {
			return deleted, 0, err
		}
		hosts := 0 // in newer rollouts
		for i, ro := range newestFirst(state.List[model.RolloutRow](view, model.ObjectsOf(org.ID))) {
			kept := i < keptRollouts && hosts < keptHosts && view.Now().Sub(ro.Created) < keptAge
			hosts += len(state.Keys[model.RolloutHostRow](view, model.ObjectsOf(ro.Key())))
			successor, replaced := state.Get[model.RolloutRow](view, model.RolloutKey(org.ID, ro.ReplacedBy))
			if kept || replaced && successor.Active || load(view, ro).state().Open() {
				continue
			}
			for more := true; more; {
				if err := store.Update(ctx, func(tx *state.Tx) error { more = deleteSome(tx, ro.Key()); return nil }); err != nil {
					return deleted, 0, fmt.Errorf("delete rollout %s: %w", ro.Key(), err)
				}
			}
			deleted++
		}
	}
	return deleted, cleanEvery, nil
}

// deleteSome deletes hosts of a rollout, and with the last the rollout. It reports whether more are left.
func deleteSome(tx *state.Tx, key string) bool {
	if ro, ok := state.Get[model.RolloutRow](tx, key); !ok || ro.Active {
		return false
	}
	if executions := state.Keys[model.ExecutionRow](tx, model.ObjectsOf(key)); len(executions) > 0 {
		for _, e := range executions[:min(len(executions), commitRows)] {
			state.Delete[model.ExecutionRow](tx, e)
		}
		return true
	}
	rows := state.Keys[model.RolloutHostRow](tx, model.ObjectsOf(key))
	for _, row := range rows[:min(len(rows), commitRows)] {
		state.Delete[model.RolloutHostRow](tx, row)
	}
	if len(rows) > commitRows {
		return true
	}
	state.Delete[model.RolloutRow](tx, key)
	return false
}

// deleteOldUndos deletes the earlier descriptions of all but the recent edits of an organization.
func deleteOldUndos(ctx context.Context, store orchestrate.Store, view *state.View, orgID string) error {
	newer := 0
	for _, found := range newestFirst(state.List[model.RolloutRow](view, model.ObjectsOf(orgID))) {
		if found.Edit == nil || found.Edit.Undo == "" || found.Active {
			continue
		}
		if newer++; newer <= keptUndos && view.Now().Sub(found.Created) < keptUndoAge {
			continue
		}
		err := store.Update(ctx, func(tx *state.Tx) error {
			ro, ok := state.Edit[model.RolloutRow](tx, found.Key())
			if !ok {
				return nil
			}
			ro.Edit.Undo = ""
			return state.Put(tx, ro)
		})
		if err != nil {
			return fmt.Errorf("delete the undo of rollout %s: %w", found.Key(), err)
		}
	}
	return nil
}
