package agents

import (
	"iter"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// EditChange returns a copy of a change with its tasks, whose results may be modified. Write it with PutChange.
func EditChange(tx *state.Tx, id string) (*model.Change, bool) {
	c, ok := state.Get[model.Change](tx, id)
	if !ok {
		return nil, false
	}

	return lookup.WithTasks(tx, c), true
}

// PutChange stores a change with the results of its tasks. Outputs and errors are truncated so that the change fits in
// a commit. When the change ends, or late results alter the outcome of a finished change, PutChange also updates the
// host's rollout and its record of applied resources.
func PutChange(tx *state.Tx, c *model.Change) error {
	c.StoreResults()

	// All results share one budget. Errors come first, and each keeps at least minError bytes.
	room := maxTexts
	for i := range c.Results {
		r := &c.Results[i]
		r.Error = Truncate(r.Error, max(min(MaxError, room), minError))
		r.Output = Truncate(r.Output, max(min(maxOutput, room-jsonLen(r.Error)), 0))
		room -= jsonLen(r.Error) + jsonLen(r.Output)
	}

	if c.Done && c.Ended.IsZero() {
		c.Freeze()
		c.Ended = tx.Now()
		if retry := c.NextRetry(); retry.Task != nil {
			c.RetryAt = c.Ended.Add(retry.Delay)
		}
	}

	old, existed := state.Get[model.Change](tx, c.ID)
	if err := state.Put(tx, c); err != nil {
		return err
	}

	if !c.Done {
		return nil
	}

	// After a restore, an agent reports changes that were made after the snapshot.
	if !existed {
		return recordChangeInHistory(tx, &model.Change{}, c)
	}

	if old.Done && old.Outcomes == c.Outcomes { // this outcome was already recorded
		return nil
	}

	if err := recordChangeInHistory(tx, old, c); err != nil {
		return err
	}

	if err := recordOnce(tx, c); err != nil {
		return err
	}

	if err := recordInRollout(tx, c); err != nil {
		return err
	}

	// If the change was already done, these results are late.
	return recordApplied(tx, c, old.Done)
}

// CreateChange writes a new change with its tasks.
func CreateChange(tx *state.Tx, c *model.Change) (err error) {
	if c.Catalogs, err = putCatalogs(tx, c.OrgID, c.Tasks); err != nil {
		return err
	}

	return PutChange(tx, c)
}

// putCatalogs splits tasks into consecutive runs of one application, and stores each run as a catalog (a list of tasks
// in the content store). It returns references to the catalogs, in order. Catalogs are stored by digest and without
// results, so hosts with the same tasks share one copy.
func putCatalogs(tx *state.Tx, orgID string, all []model.Task) ([]model.Catalog, error) {
	var out []model.Catalog
	for from := 0; from < len(all); {
		to := from + 1
		for to < len(all) && all[to].Origin.Application == all[from].Origin.Application {
			to++
		}

		tasks := slices.Clone(all[from:to])
		for i := range tasks {
			// Make task references relative to the catalog, so that its digest does not depend on its position in the change.
			t := tasks[i].Planned()
			t.Restart = slices.Clone(t.Restart)
			for j := range t.Restart {
				t.Restart[j] -= from
			}

			tasks[i] = t
		}

		digest, err := state.PutList(tx, orgID, model.ToJSON(tasks))
		if err != nil {
			return nil, err
		}

		out = append(out, model.Catalog{Digest: digest, Tasks: len(tasks)})
		from = to
	}

	return out, nil
}

// EndPending ends the pending tasks of a change with an outcome and an error, and the change with them.
func EndPending(c *model.Change, outcome model.TaskOutcome, text string) {
	for i := range c.Tasks {
		if t := &c.Tasks[i]; t.Status() == model.TaskPending {
			t.Outcome = outcome
			t.Error = text
		}
	}

	c.Done = true
}

// NewestChanges iterates over a host's changes from the newest down to the number lowest. Changes are only read as the
// caller advances.
func NewestChanges(r state.Reader, hostID string, lowest int) iter.Seq[*model.Change] {
	return func(yield func(*model.Change) bool) {
		counter, ok := state.Get[model.ChangeCounter](r, hostID)
		if !ok {
			return
		}

		for num := counter.Next - 1; num >= max(lowest, counter.Oldest); num-- {
			if c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num)); ok && !yield(c) {
				return
			}
		}
	}
}

// EditCounter returns a copy of a host's ChangeCounter, or a new one. The caller stores it.
func EditCounter(tx *state.Tx, orgID, hostID string) *model.ChangeCounter {
	if counter, ok := state.Get[model.ChangeCounter](tx, hostID); ok {
		copied := *counter
		copied.Secrets = slices.Clone(counter.Secrets)
		return &copied
	}

	return &model.ChangeCounter{OrgID: orgID, HostID: hostID}
}
