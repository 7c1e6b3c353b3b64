package revision

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// footprint is what decides whether two diffs can be delivered independently. Besides rows, it contains the names of
// objects, as a table with a unique range for its key.
type footprint struct {
	writes  map[state.RowName]bool // rows that the diff changes
	defines map[state.RowName]bool // objects and names that it creates or deletes
	refers  map[state.RowName]bool // objects and names that its rows depend on
}

func footprintOf(r state.Reader, diff Diff) footprint {
	f := footprint{map[state.RowName]bool{}, map[state.RowName]bool{}, map[state.RowName]bool{}}
	for _, name := range diff.Names() {
		old := diff.Before.Row(r, name)
		current := diff.After.Row(r, name)
		f.writes[name] = true
		if (old == nil) != (current == nil) || name.Table == tableContext {
			f.defines[name] = true
		}

		// A version of a role that assigns nothing has no members, so a setting of the role depends on the other one.
		if isAssigningRole(old) != isAssigningRole(current) {
			f.defines[name] = true
		}

		// Its settings may be valid only with its priority.
		if priorityOf(old) != priorityOf(current) {
			f.defines[name] = true
		}

		// A role that comes after this one is only valid with the right version of it.
		if isAssigningRole(old) != isAssigningRole(current) || !slices.Equal(afterOf(old), afterOf(current)) {
			f.defines[objectName(diff.row(r, name))] = true
		}

		// A name is unique only if nobody takes it while another rollout frees it.
		oldName := objectName(old)
		newName := objectName(current)
		if oldName != newName {
			for _, objectName := range []state.RowName{oldName, newName} {
				f.defines[objectName] = objectName.Table != ""
				f.writes[objectName] = objectName.Table != ""
			}
		}

		f.addReferences(diff.OrgID, old)
		f.addReferences(diff.OrgID, current)
	}

	return f
}

func isAssigningRole(row state.Row) bool {
	role, ok := row.(*model.RoleRow)
	return ok && role.Assigned
}

func priorityOf(row state.Row) int {
	if role, ok := row.(*model.RoleRow); ok {
		return role.Priority
	}

	return 0
}

func afterOf(row state.Row) []string {
	if role, ok := row.(*model.RoleRow); ok {
		return role.After
	}

	return nil
}

// objectName returns the name of an application, role or host group as an entry of a footprint, or the zero value.
func objectName(row state.Row) state.RowName {
	object, ok := row.(interface{ Base() *model.Object })
	if !ok || row.Table() == tableHost {
		return state.RowName{}
	}

	return state.RowName{Table: row.Table(), Key: model.ObjectNamed(object.Base().OrgID, object.Base().Name)}
}

func (f footprint) addReferences(orgID string, row state.Row) {
	refer := func(table, key string) { f.refers[state.RowName{Table: table, Key: key}] = true }
	switch row := row.(type) {
	case *model.RoleRow:
		for _, id := range row.AppIDs {
			refer(tableApplication, id)
		}

		for _, name := range row.After {
			refer(tableRole, model.ObjectNamed(orgID, name))
		}
	case *model.InstallationRow:
		refer(tableApplication, row.AppID)
	case *model.SettingRow:
		refer(row.Parent())
		if target, err := model.ParseLink(row.Link); err == nil {
			refer(tableApplication, model.ObjectNamed(orgID, target.Application))
			refer(tableHostgroup, model.ObjectNamed(orgID, target.Hostgroup))
		}
	}
}

func (f footprint) overlaps(other footprint) bool {
	return intersect(f.writes, other.writes) || intersect(f.refers, other.defines) || intersect(f.defines, other.refers)
}

func intersect(a, b map[state.RowName]bool) bool {
	for name, in := range a {
		if in && b[name] {
			return true
		}
	}

	return false
}

// Overlapping returns the unreleased revisions of a track that a diff overlaps, whether their rollouts are open or not.
func Overlapping(r state.Reader, track model.TrackID, diff Diff) (overlapping []*model.UnreleasedRow) {
	unreleased := ListUnreleased(r, diff.OrgID)
	if len(unreleased) == 0 {
		return nil
	}

	own := footprintOf(r, diff)
	var ids []string
	for _, u := range unreleased {
		if u.Track == track && own.overlaps(footprintOf(r, LoadDiff(r, u.OrgID, u.Before, u.After))) {
			ids = append(ids, u.Revisions...)
		}
	}

	// A rollout that was joined stands for its successor, although their combined diff may overlap nothing.
	for _, u := range unreleased {
		if u.Track == track && slices.ContainsFunc(u.Revisions, func(id string) bool { return slices.Contains(ids, id) }) {
			overlapping = append(overlapping, u)
		}
	}

	return overlapping
}
