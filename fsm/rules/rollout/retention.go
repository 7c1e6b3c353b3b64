package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Retention limits for the finished rollouts of one organization.
const (
	maxAge        = 90 * 24 * time.Hour
	maxRollouts   = 5000
	maxHostRows   = 50_000              // host rows in all of those rollouts
	maxUndoAge    = 14 * 24 * time.Hour // an undo keeps old files and secrets, which count against the quota
	maxUndos      = 100
	cleanInterval = 10 * time.Minute
)

// Cleaner deletes rollouts, undo data and output that are past their retention limits. To stay cheap, it only reads an
// organization's rollouts again if they have changed or one has reached an age limit.
//
// The zero value is ready to use. A Cleaner is for one term of leadership, and is not safe for concurrent use.
type Cleaner struct {
	at        state.Position       // position of the state at the last call
	due       map[string]time.Time // by organization: when the next rollout or undo expires
	outputDue time.Time
}

// DeleteOld deletes old command output, and the finished rollouts and pipeline runs that are too old or too many, in
// all organizations. It returns the number of deleted rollouts and how long to wait before the next call.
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
		// Read an organization's rollouts again only if one has reached an age limit, or if any has changed.
		orgDue, hasDue := c.due[orgID]
		orgRange := model.ObjectsOf(orgID)
		if (hasDue && !view.Now().Before(orgDue)) || state.RangeChanged[model.RolloutRow](changed, orgRange) ||
			state.RangeChanged[model.PipelineRunRow](changed, orgRange) {
			var n int
			n, orgDue, err = deleteOldOf(ctx, store, view, orgID)
			deleted += n
			if err != nil {
				return deleted, 0, err
			}
		}

		if !orgDue.IsZero() {
			due[orgID] = orgDue
		}
	}

	c.at = view.Position()
	c.due = due
	return deleted, cleanInterval, nil
}

// deleteOldOf applies the retention limits to one organization. It deletes old pipeline runs and rollouts, and the undo
// data (which a revert needs) of all but its recent edits. It returns the number of deleted rollouts, and the time at
// which something else will be due for deletion, or the zero time.
func deleteOldOf(
	ctx context.Context, store orchestrate.Store, view *state.View, orgID string,
) (deleted int, due time.Time, err error) {
	if due, err = deleteOldPipelineRuns(ctx, store, view, orgID); err != nil {
		return 0, due, err
	}

	limits := retention{view: view, due: due}
	pipelineSteps := openPipelineSteps(view, orgID)
	for ro := range newest(view, orgID, "") {
		if limits.isUndoExpired(ro) {
			if err := deleteUndo(ctx, store, ro.Key()); err != nil {
				return deleted, limits.due, err
			}
		}

		if !limits.isExpired(ro) {
			continue
		}

		// An expired rollout stays while it is open, or while a pipeline or its replacement still needs it.
		successor, replaced := state.Get[model.RolloutRow](view, model.RolloutKey(orgID, ro.ReplacedBy))
		if pipelineSteps[ro.ID] || (replaced && successor.Active) || load(view, ro).state().Open() {
			limits.checkAgainAt(view.Now())
			continue
		}

		if err := deleteRollout(ctx, store, ro.Key()); err != nil {
			return deleted, limits.due, err
		}

		deleted++
	}

	return deleted, limits.due, nil
}

// retention decides which rollouts of an organization exceed the retention limits. Its methods count the rollouts that
// they see, so each must be called once for each rollout, newest first.
type retention struct {
	view                   *state.View
	rollouts, hosts, undos int       // counted so far
	due                    time.Time // when the organization must be checked again, or zero
}

func (r *retention) checkAgainAt(t time.Time) {
	if r.due.IsZero() || t.Before(r.due) {
		r.due = t
	}
}

// isUndoExpired reports whether a rollout has undo data that must be deleted.
func (r *retention) isUndoExpired(ro *model.RolloutRow) bool {
	if ro.Edit == nil || ro.Edit.Undo == "" || ro.Active {
		return false
	}

	r.undos++
	if r.undos > maxUndos || r.view.Now().Sub(ro.Created) >= maxUndoAge {
		return true
	}

	r.checkAgainAt(ro.Created.Add(maxUndoAge))
	return false
}

// isExpired reports whether a rollout is too old, or whether newer rollouts have used up the limits.
func (r *retention) isExpired(ro *model.RolloutRow) bool {
	r.rollouts++
	if r.rollouts > maxRollouts || r.hosts >= maxHostRows || r.view.Now().Sub(ro.Created) >= maxAge {
		return true
	}

	r.hosts += len(state.Keys[model.RolloutHostRow](r.view, model.ObjectsOf(ro.Key())))
	r.checkAgainAt(ro.Created.Add(maxAge))
	if isPlanning(r.view, ro) { // it will have more hosts
		r.checkAgainAt(r.view.Now())
	}

	return false
}

// openPipelineSteps returns the IDs of the rollouts that belong to open pipeline runs, which may still restart or skip
// them.
func openPipelineSteps(r state.Reader, orgID string) map[string]bool {
	ids := map[string]bool{}
	for _, run := range state.List[model.PipelineRunRow](r, model.ActiveRolloutsOf(orgID)) {
		for _, step := range run.Steps {
			ids[step.Rollout] = true
		}
	}

	return ids
}

// deleteRollout deletes a rollout with its executions and hosts, in as many commits as it takes.
func deleteRollout(ctx context.Context, store orchestrate.Store, key string) error {
	for more := true; more; {
		err := store.Update(ctx, func(tx *state.Tx) error {
			more = deleteSome(tx, key)
			return nil
		})
		if err != nil {
			return fmt.Errorf("delete rollout %s: %w", key, err)
		}
	}

	return nil
}

// deleteSome deletes as much of a rollout as fits in one commit: first its executions (the records of its commands),
// then its hosts, and with the last hosts the rollout itself. It reports whether more is left. A rollout that has
// become active again is not touched.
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
