package gate

import (
	"bytes"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordEditor records the people behind actor as the editors of the orchestrations, pipelines and jobs that a
// transaction has written. These may later run in somebody else's name, and whoever decided what they do must not be
// able to approve such a run.
func RecordEditor(tx *state.Tx, actor model.Actor) error {
	people := account.People(tx.Before(), actor)
	for _, change := range state.Changed[model.OrchestrationRow](tx) {
		if change.New == nil {
			continue
		}

		row := *change.New
		row.Editors = people
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	for _, change := range state.Changed[model.PipelineRow](tx) {
		if change.New == nil {
			continue
		}

		row := *change.New
		row.Editors = people
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	return recordJobEditor(tx, people)
}

func recordJobEditor(tx *state.Tx, people []string) error {
	for _, change := range state.Changed[model.JobRow](tx) {
		if change.New == nil {
			continue
		}

		// Running a job also writes its row, but is not an edit.
		if change.Old != nil && bytes.Equal(model.ToJSON(change.Old.Document), model.ToJSON(change.New.Document)) {
			continue
		}

		row := *change.New
		row.Editors = people
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	return nil
}
