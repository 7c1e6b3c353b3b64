package agents

import (
	"iter"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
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

// PutChange writes a change with the results of its tasks. Long strings are truncated, so that the change fits a
// commit. When the change ends, it records what the machine has got.
func PutChange(tx *state.Tx, c *model.Change) error {
	c.StoreResults()
	room := maxTexts
	for i := range c.Results {
		r := &c.Results[i]
		r.Error = Truncate(r.Error, max(min(MaxError, room), minError))
		r.Output = Truncate(r.Output, max(min(maxOutput, room-jsonLen(r.Error)), 0))
		room -= jsonLen(r.Error) + jsonLen(r.Output)
	}

	if c.Done && c.Ended.IsZero() {
		c.Ended = tx.Now()
	}

	old, had := state.Get[model.Change](tx, c.ID)
	if err := state.Put(tx, c); err != nil || !had || !c.Done || (old.Done && old.Outcomes == c.Outcomes) {
		return err
	}

	if err := recordInRollout(tx, c); err != nil {
		return err
	}

	return recordApplied(tx, c, old.Done)
}

// CreateChange writes a new change with its tasks.
func CreateChange(tx *state.Tx, c *model.Change) (err error) {
	if c.Catalogs, err = putCatalogs(tx, c.OrgID, c.Tasks); err != nil {
		return err
	}

	return PutChange(tx, c)
}

// putCatalogs stores the tasks of each application as a catalog, so that equal ones are stored once.
func putCatalogs(tx *state.Tx, orgID string, all []model.Task) ([]model.Catalog, error) {
	var out []model.Catalog
	for from := 0; from < len(all); {
		to := from + 1
		for to < len(all) && all[to].Origin.Application == all[from].Origin.Application {
			to++
		}

		tasks := slices.Clone(all[from:to])
		for i := range tasks {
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

// EndPending ends the pending tasks of a change with an error, and the change with them.
func EndPending(c *model.Change, text string, interrupted bool) {
	for i := range c.Tasks {
		if t := &c.Tasks[i]; t.Status == model.TaskPending {
			t.Status = model.TaskError
			t.Error = text
			t.Interrupted = interrupted
		}
	}

	c.Done = true
}

// NewestChanges yields the changes of a host down to a number, the newest first. It reads only as far as the caller
// goes.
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
