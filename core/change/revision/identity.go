package revision

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// FormerID returns the ID that a new object must take because hosts may know an object with its name, or "". That
// object is in another track or an unreleased version, or is an application that a stored revision has deleted.
//
// Git has only names. If a commit deletes an application and its revert creates it again, both must mean the same one,
// or a host that has missed the first commit would uninstall it and install it again. The same goes for an application
// that both a hotfix and its merge create.
func FormerID(tx *state.Tx, orgID, table, name string) string {
	var ids []string
	for _, version := range Versions(tx.Before(), orgID) {
		ids = append(ids, state.RowKeys(version, table, model.ObjectNamed(orgID, name))...)
	}

	if table == tableApplication {
		deletions := slices.Values(state.List[model.RevisionRow](tx.Before(), model.RevisionsDeleting(orgID, name)))
		newestFirst := func(a, b *model.RevisionRow) int { return b.Created.Compare(a.Created) }
		for _, deletion := range slices.SortedFunc(deletions, newestFirst) {
			ids = append(ids, deletion.DeletedApps[name])
		}
	}

	// An object that was renamed has kept its ID.
	for _, id := range ids {
		if !exists(tx, table, id) {
			return id
		}
	}

	return ""
}

// deletedApplications returns the IDs of the applications that a diff deletes, by name.
func (d Diff) deletedApplications(r state.Reader) (ids map[string]string) {
	for _, name := range d.Names() {
		if name.Table != tableApplication || d.After.Row(r, name) != nil {
			continue
		}

		if ids == nil {
			ids = map[string]string{}
		}

		if app, ok := d.Before.Row(r, name).(*model.ApplicationRow); ok {
			ids[app.Name] = app.ID
		}
	}

	return ids
}
