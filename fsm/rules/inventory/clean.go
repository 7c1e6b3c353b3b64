package inventory

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// How many rows one commit of the cleaning deletes or rewrites.
const (
	batchesPerCommit   = 1000
	historiesPerCommit = 4
)

// CleanRuns ends the runs of a view that have expired, and deletes all but the newest ended runs of each organization.
func CleanRuns(ctx context.Context, u state.Updater, view *state.View) error {
	runs := state.List[model.RunRow](view, model.AllRuns)
	slices.SortFunc(runs, NewestFirst)
	ended := map[string]int{}
	for _, run := range runs {
		var err error
		if run.State != model.RunOpen {
			if ended[run.OrgID]++; ended[run.OrgID] > keptRuns {
				err = deleteRun(ctx, u, run.ID)
			}
		} else if lookup.LimitPassed(view, run.OrgID, run.Created, run.Expires.Sub(run.Created), view.Now()) {
			err = u.Update(ctx, func(tx *state.Tx) error { return EndRun(tx, run.ID, model.RunExpired) })
		}
		if err != nil {
			return fmt.Errorf("clean run %s: %w", run.ID, err)
		}
	}
	return nil
}

func deleteRun(ctx context.Context, u state.Updater, id string) (err error) {
	for more := true; more && err == nil; {
		err = u.Update(ctx, func(tx *state.Tx) error {
			keys := state.Keys[model.RunAnswers](tx, model.ObjectsOf(id))
			for _, key := range keys[:min(len(keys), batchesPerCommit)] {
				state.Delete[model.RunAnswers](tx, key)
			}
			if more = len(keys) > batchesPerCommit; !more {
				state.Delete[model.RunRow](tx, id)
			}
			return nil
		})
	}
	return err
}

// CleanVersions deletes the versions of documents that are beyond the retention at the time of the view.
func CleanVersions(ctx context.Context, u state.Updater, view *state.View, keep Retention) error {
	// trimmed returns a history without those versions, or nil if it has none.
	trimmed := func(r state.Reader, key string) *model.DocumentHistory {
		d, hasDocument := state.Get[model.DocumentRow](r, key)
		h, hasHistory := state.Get[model.DocumentHistory](r, key)
		if !hasDocument || !hasHistory {
			return nil
		}
		next := *h
		if next.Versions = keep.kept(h.Versions, d.Latest.At, view.Now()); len(next.Versions) == len(h.Versions) {
			return nil
		}
		return &next
	}
	due := slices.DeleteFunc(state.Keys[model.DocumentHistory](view, model.AllHistories), func(key string) bool { return trimmed(view, key) == nil })
	for keys := range slices.Chunk(due, historiesPerCommit) {
		err := u.Update(ctx, func(tx *state.Tx) error {
			for _, key := range keys {
				if h := trimmed(tx, key); h != nil {
					if err := state.Put(tx, h); err != nil {
						return err
					}
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("delete old versions of documents: %w", err)
		}
	}
	return nil
}

// Delete deletes a host's document with all versions. Error: NotFound.
func Delete(tx *state.Tx, h *model.HostRow, command string) error {
	key := model.DocumentKey(h.ID, command)
	if _, ok := state.Get[model.DocumentRow](tx, key); !ok {
		return model.Errorf(model.NotFound, "host %q has no document %.64q", h.Name, command)
	}
	state.Delete[model.DocumentHistory](tx, key)
	state.Delete[model.DocumentRow](tx, key)
	return nil
}
