package gate

import (
	"cmp"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordEditor records the people behind actor as the editors of the workflows that a transaction has edited. A
// workflow may later run in somebody else's name, and whoever decided what it does must not be able to approve that
// run.
//
// A schedule has its own editors. Otherwise, pausing it would let the author of the steps approve them.
func RecordEditor(tx *state.Tx, actor model.Actor) error {
	people := account.People(tx.Before(), actor)
	for _, change := range state.Changed[model.WorkflowRow](tx) {
		if change.New == nil {
			continue
		}

		old := cmp.Or(change.Old, &model.WorkflowRow{})
		row := *change.New
		if row.Kind != model.WithAction && old.Definition() != row.Definition() {
			row.Editors = people
		}

		// A run also writes the schedule, but is not an edit.
		isRescheduled := old.ScheduleTerms() != row.ScheduleTerms() || old.Schedule.Disabled != row.Schedule.Disabled
		if row.HasSchedule() && isRescheduled {
			row.Schedule.Editors = people
		}

		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	return nil
}
