package orchestrate

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OverwrittenVersions returns the id and the previous version of each setting and object that a transaction replaces or
// deletes.
//
// The id of a site's plan includes them. The hosts end up the same whatever was overwritten, so without the versions,
// applying a reviewed plan could undo an edit that the reviewer never saw.
func OverwrittenVersions(tx *state.Tx) (terms []string) {
	for _, s := range state.Changed[model.SettingRow](tx) {
		if s.Old != nil && s.Old.Hosts == "" { // a setting that lists hosts changes without an edit
			terms = append(terms, fmt.Sprint(s.Old.ID, ":", s.Old.Version))
		}
	}

	return slices.Concat(terms,
		oldVersions(state.Changed[model.ApplicationRow](tx), func(r *model.ApplicationRow) model.Object { return r.Object }),
		oldVersions(state.Changed[model.EnvironmentRow](tx), func(r *model.EnvironmentRow) model.Object { return r.Object }),
		oldVersions(state.Changed[model.RoleRow](tx), func(r *model.RoleRow) model.Object { return r.Object }),
		oldVersions(state.Changed[model.WorkflowRow](tx), func(r *model.WorkflowRow) model.Object { return r.Object }))
}

// oldVersions returns the id and the earlier version of each row that existed before.
func oldVersions[T any](changes []state.RowChange[T], object func(*T) model.Object) (terms []string) {
	for _, c := range changes {
		if c.Old != nil {
			o := object(c.Old)
			terms = append(terms, fmt.Sprint(o.ID, ":", o.Version))
		}
	}

	return terms
}
