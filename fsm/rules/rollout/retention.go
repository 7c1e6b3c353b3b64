package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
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

// Cleaner deletes what is no longer kept of rollouts. It reads those of an organization again only if they have
// changed, or one has reached an age. The zero value is ready. It is for one term of leadership, and not safe for
// concurrent use.
type Cleaner struct {
	at        state.Position       // of the last call
	due       map[string]time.Time // by organization: when something of a rollout is to be deleted
	outputDue time.Time
}

// DeleteOld deletes the rollouts that have ended and are too old or too many. It returns how many, and when to call it
// again.
func (c *Cleaner) DeleteOld(ctx context.Context, store orchestrate.Store) (deleted int, next time.Duration, err error) {
	view, err := store.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	if !view.Now().Before(c.outputDue) {
		if c.outputDue, err = deleteOldOutput(ctx, store, view); err != nil {
			return 0, 0, err
		}
	}

	changed := view.DifferenceFrom(c.at)
	due := map[string]time.Time{}
	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		at, has := c.due[orgID]
		all := model.ObjectsOf(orgID)
		if (has && !view.Now().Before(at)) || state.RangeChanged[model.RolloutRow](changed, all) ||
			state.RangeChanged[model.PipelineRunRow](changed, all) {
			var n int
			n, at, err = deleteOldOf(ctx, store, view, orgID)
			deleted += n
			if err != nil {
				return deleted, 0, err
			}
		}

		if !at.IsZero() {
			due[orgID] = at
		}
	}

	c.at = view.Position()
	c.due = due
	return deleted, cleanEvery, nil
}

// deleteOldOf deletes the old rollouts of an organization, and the earlier descriptions of all but its recent edits. It
// returns the number of deleted rollouts, and when the next is due, or zero.
func deleteOldOf(
	ctx context.Context, store orchestrate.Store, view *state.View, orgID string,
) (deleted int, due time.Time, err error) {
	if due, err = deleteOldPipelineRuns(ctx, store, view, orgID); err != nil {
		return 0, due, err
	}

	dueAt := func(t time.Time) {
		if due.IsZero() || t.Before(due) {
			due = t
		}
	}

	steps := map[string]bool{} // the rollouts of open pipelines, which may still restart or skip them
	for _, run := range state.List[model.PipelineRunRow](view, model.ActiveRolloutsOf(orgID)) {
		for _, step := range run.Steps {
			steps[step.Rollout] = true
		}
	}

	// newer ones
	rollouts := 0
	hosts := 0
	undos := 0
	for ro := range newest(view, orgID, "") {
		if ro.Edit != nil && ro.Edit.Undo != "" && !ro.Active {
			undos++
			if undos <= keptUndos && view.Now().Sub(ro.Created) < keptUndoAge {
				dueAt(ro.Created.Add(keptUndoAge))
			} else if err := deleteUndo(ctx, store, ro.Key()); err != nil {
				return deleted, due, err
			}
		}

		kept := rollouts < keptRollouts && hosts < keptHosts && view.Now().Sub(ro.Created) < keptAge
		rollouts++
		if kept {
			hosts += len(state.Keys[model.RolloutHostRow](view, model.ObjectsOf(ro.Key())))
			dueAt(ro.Created.Add(keptAge))
			if planning(view, ro) { // it will have more hosts
				dueAt(view.Now())
			}

			continue
		}

		successor, replaced := state.Get[model.RolloutRow](view, model.RolloutKey(orgID, ro.ReplacedBy))
		if steps[ro.ID] || (replaced && successor.Active) || load(view, ro).state().Open() {
			dueAt(view.Now())
			continue
		}

		for more := true; more; {
			if err := store.Update(ctx, func(tx *state.Tx) error {
				more = deleteSome(tx, ro.Key())
				return nil
			}); err != nil {
				return deleted, due, fmt.Errorf("delete rollout %s: %w", ro.Key(), err)
			}
		}

		deleted++
	}

	return deleted, due, nil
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

func deleteUndo(ctx context.Context, store orchestrate.Store, key string) error {
	err := store.Update(ctx, func(tx *state.Tx) error {
		ro, ok := state.Edit[model.RolloutRow](tx, key)
		if !ok {
			return nil
		}

		ro.Edit.Undo = ""
		return state.Put(tx, ro)
	})
	if err != nil {
		return fmt.Errorf("delete the undo of rollout %s: %w", key, err)
	}

	return nil
}
