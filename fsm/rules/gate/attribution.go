package gate

import (
	"bytes"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordKeyHolder attributes the API keys that a transaction has created or reset to the person behind actor, who is
// about to see their secrets. Otherwise that person could use a key to approve their own requests.
func RecordKeyHolder(tx *state.Tx, actor model.JobActor) error {
	person := Person(tx.Before(), actor)
	for _, change := range state.Changed[model.ApplicationKeyRow](tx) {
		key := *change.New
		key.Person = person
		if err := state.Put(tx, &key); err != nil {
			return err
		}
	}

	return nil
}

// RecordEditor records the person behind actor as the editor of the orchestrations, pipelines and jobs that a
// transaction has written. These may later run in somebody else's name, and whoever decided what they do must not be
// able to approve such a run.
func RecordEditor(tx *state.Tx, actor model.JobActor) error {
	// An API key counts as the user who received its secret.
	person := Person(tx.Before(), actor)
	for _, change := range state.Changed[model.OrchestrationRow](tx) {
		if change.New == nil {
			continue
		}

		row := *change.New
		row.Editor = person
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	for _, change := range state.Changed[model.PipelineRow](tx) {
		if change.New == nil {
			continue
		}

		row := *change.New
		row.Editor = person
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	return recordJobEditor(tx, person)
}

func recordJobEditor(tx *state.Tx, person string) error {
	for _, change := range state.Changed[model.JobRow](tx) {
		if change.New == nil {
			continue
		}

		// Running a job also writes its row, but is not an edit.
		if change.Old != nil && bytes.Equal(model.ToJSON(change.Old.Document), model.ToJSON(change.New.Document)) {
			continue
		}

		row := *change.New
		row.Editor = person
		if err := state.Put(tx, &row); err != nil {
			return err
		}
	}

	return nil
}
