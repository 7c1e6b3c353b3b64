package gate

import (
	"bytes"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// triggerReach returns all environments if a transaction changes what a triggered workflow does, or when it runs.
//
// A scheduled run passes the gates on its own. A triggered run is a side effect of someone else's change and shares its
// clearance, which may be an emergency, so the gates have to see the edit. Every environment counts because an
// operation can name any host.
func triggerReach(tx *state.Tx, orgID string) revision.Reach {
	reach := revision.Reach{Environments: map[string]bool{}}
	isEdited := func(change state.RowChange[model.WorkflowRow]) bool {
		behavior := triggeredBehavior(change.New)
		return behavior != nil && !bytes.Equal(behavior, triggeredBehavior(change.Old))
	}

	if slices.ContainsFunc(state.Changed[model.WorkflowRow](tx), isEdited) {
		for _, id := range state.Keys[model.EnvironmentRow](tx.Before(), model.ObjectsOf(orgID)) {
			reach.Environments[id] = true
		}
	}

	return reach
}

// triggeredBehavior returns the fields that decide what a workflow does as JSON, or nil if no setting triggers
// it.
func triggeredBehavior(w *model.WorkflowRow) []byte {
	if w == nil || len(w.Triggers) == 0 {
		return nil
	}

	// Any field that is added later counts.
	row := *w
	row.Object = model.Object{}
	row.Description = ""
	row.Editors = nil
	row.Schedule = model.Schedule{}
	row.Alias = ""
	row.Comodit = nil
	return model.ToJSON(row)
}
