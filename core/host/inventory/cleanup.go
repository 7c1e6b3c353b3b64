package inventory

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits on the number of rows that one cleanup commit deletes or rewrites.
const (
	batchesPerCommit   = 1000
	historiesPerCommit = 64
	versionsPerCommit  = 256
)

// CleanRuns ends the open inventory runs that have expired, and deletes all but the newest keptRuns ended runs of each
// organization. since is the position of the view in the last successful call. Organizations whose runs have not
// changed since then have nothing new to delete, and are skipped.
func CleanRuns(ctx context.Context, u state.Updater, view *state.View, since state.Position) error {
	for _, run := range state.List[model.RunRow](view, model.OpenRuns) {
		// Runs do not expire while their organization is suspended.
		if !lookup.LimitPassed(view, run.OrgID, run.Created, run.Expires.Sub(run.Created), view.Now()) {
			continue
		}

		err := view.Guard().Isolate("expire inventory run", run.ID, func() error {
			return u.Update(ctx, func(tx *state.Tx) error { return EndRun(tx, run.ID, model.RunExpired) })
		})
		if err != nil {
			return fmt.Errorf("end run %s: %w", run.ID, err)
		}
	}

	changed := view.DifferenceFrom(since)
	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		orgRuns := model.ObjectsOf(orgID)
		if !state.RangeChanged[model.RunRow](changed, orgRuns) || !state.Exceeds[model.RunRow](view, orgRuns, keptRuns) {
			continue
		}

		ended := slices.DeleteFunc(state.List[model.RunRow](view, orgRuns), func(run *model.RunRow) bool {
			return run.State == model.RunOpen
		})
		slices.SortFunc(ended, NewestFirst)
		for _, run := range ended[min(len(ended), keptRuns):] {
			if err := deleteRun(ctx, u, run.ID); err != nil {
				return fmt.Errorf("delete run %s: %w", run.ID, err)
			}
		}
	}

	return nil
}

// deleteRun deletes a run and its responses, in as many commits as necessary. The run's row goes last, so that an
// interrupted deletion can be found again.
func deleteRun(ctx context.Context, u state.Updater, id string) (err error) {
	for more := true; more && err == nil; {
		err = u.Update(ctx, func(tx *state.Tx) error {
			keys := state.Keys[model.RunAnswers](tx, model.ObjectsOf(id))
			for _, key := range keys[:min(len(keys), batchesPerCommit)] {
				state.Delete[model.RunAnswers](tx, key)
			}

			more = len(keys) > batchesPerCommit
			if !more {
				state.Delete[model.RunRow](tx, id)
			}

			return nil
		})
	}

	return err
}

// CleanVersions deletes the document versions that exceed the retention at the time of the view, and all versions of
// deleted documents. It does not read the versions of other documents.
func CleanVersions(ctx context.Context, u state.Updater, view *state.View, keep Retention) error {
	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		clean := func() error { return cleanVersionsOf(ctx, u, view, orgID, keep) }
		if err := view.Guard().Isolate("delete old documents", orgID, clean); err != nil {
			return err
		}
	}

	return nil
}

func cleanVersionsOf(ctx context.Context, u state.Updater, view *state.View, orgID string, keep Retention) error {
	due := slices.DeleteFunc(state.Keys[model.DocumentHistory](view, model.ObjectsOf(orgID)), func(id string) bool {
		h, _ := state.Get[model.DocumentHistory](view, id)
		return hasDocument(view, h) && !keep.exceeded(h, view.Now())
	})

	for done := 0; len(due) > 0; due = due[done:] {
		err := u.Update(ctx, func(tx *state.Tx) (err error) {
			done, err = cleanHistories(tx, due[:min(len(due), historiesPerCommit)], keep, view.Now())
			return err
		})
		if err != nil {
			return fmt.Errorf("delete old versions of documents: %w", err)
		}
	}

	return nil
}

func hasDocument(r state.Reader, h *model.DocumentHistory) bool {
	d, ok := state.Get[model.DocumentRow](r, h.Document)
	return ok && d.History == h.ID
}

// cleanHistories deletes expired versions from the histories ids, up to versionsPerCommit in total. A history whose
// document was deleted is removed entirely. It returns how many of the leading ids are finished.
func cleanHistories(tx *state.Tx, ids []string, keep Retention, now time.Time) (done int, err error) {
	room := versionsPerCommit
	for i, id := range ids {
		h, ok := state.Edit[model.DocumentHistory](tx, id)
		if !ok {
			continue
		}

		documentExists := hasDocument(tx, h)
		room -= trim(tx, h, room, func() bool { return !documentExists || keep.exceeded(h, now) })
		if !documentExists && h.Oldest == h.Latest {
			state.Delete[model.DocumentHistory](tx, id)
		} else if err := state.Put(tx, h); err != nil {
			return 0, err
		}

		if room == 0 {
			return i, nil
		}
	}

	return len(ids), nil
}

// Delete deletes a host's document. Its versions can no longer be read, and CleanVersions deletes them. It can return a
// NotFound error. A Native document is refused with an Invalid error: templates, selectors and patches depend on those,
// so deleting one would change the host without a plan or an approval.
func Delete(tx *state.Tx, h *model.HostRow, command string) error {
	if Native(command) {
		return model.Errorf(model.Invalid, "only a plugin's document can be deleted: the agent maintains %q", command)
	}

	key := model.DocumentKey(h.ID, command)
	if _, ok := state.Get[model.DocumentRow](tx, key); !ok {
		return model.Errorf(model.NotFound, "host %q has no document %.64q", h.Name, command)
	}

	state.Delete[model.DocumentRow](tx, key)
	return nil
}
