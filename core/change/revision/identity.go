package revision

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// FormerID returns the ID that a new object must take because hosts may know an object with its name, or "". That
// object is in another track or an unreleased version, or is an application that a stored revision remembers.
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
		ids = append(ids, FormerApplications(tx.Before(), orgID, name)...)
	}

	// An object that was renamed has kept its ID.
	for _, id := range ids {
		if !exists(tx, table, id) {
			return id
		}
	}

	return ""
}

// FormerApplications returns the IDs of the applications that have lost a name in a stored revision, because they were
// deleted or renamed. The latest comes first.
func FormerApplications(r state.Reader, orgID, name string) (ids []string) {
	revisions := slices.Values(state.List[model.RevisionRow](r, model.RevisionsWithFormerApp(orgID, name)))
	newestFirst := func(a, b *model.RevisionRow) int { return b.Created.Compare(a.Created) }
	for _, row := range slices.SortedFunc(revisions, newestFirst) {
		ids = append(ids, row.FormerApps[name])
	}

	return ids
}

// formerApplications returns the value of RevisionRow.FormerApps for a diff.
func (d Diff) formerApplications(r state.Reader) (ids map[string]string) {
	for _, name := range d.Names() {
		if name.Table != tableApplication {
			continue
		}

		old, existed := d.Before.Row(r, name).(*model.ApplicationRow)
		current, exists := d.After.Row(r, name).(*model.ApplicationRow)
		if !existed || (exists && current.Name == old.Name) {
			continue
		}

		if ids == nil {
			ids = map[string]string{}
		}

		ids[old.Name] = old.ID
	}

	return ids
}
