package revision

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Restorer writes earlier rows back to the latest state.
type Restorer struct {
	// Delete deletes a row together with the rows that belong to it.
	Delete func(tx *state.Tx, row state.Row)
}

// restore writes the rows from before a diff. It skips the rows whose host or environment was deleted.
func (rs Restorer) restore(tx *state.Tx, diff Diff) error {
	for _, name := range inOrderOfCreation(diff.Names()) {
		current, _ := state.GetRow(tx, name.Table, name.Key)
		old := withLiveParts(tx, name, diff.Before.Row(tx, name))
		if old == nil && current != nil {
			rs.Delete(tx, current)
		}

		if old == nil || !hasParent(tx, old) {
			continue
		}

		if err := putNextVersion(tx, old, current); err != nil {
			return err
		}

		if name.Table == tableApplication && current == nil {
			if err := restoreBelongings(tx, diff.Before, name.Key); err != nil {
				return err
			}
		}
	}

	return nil
}

// inOrderOfCreation sorts names so that owners come before their settings, and returns them.
func inOrderOfCreation(names []state.RowName) []state.RowName {
	order := []string{tableApplication, tableRole, tableHostgroup, tableHost, tableContext, tableSetting}
	slices.SortStableFunc(names, func(a, b state.RowName) int {
		return cmp.Compare(slices.Index(order, a.Table), slices.Index(order, b.Table))
	})
	return names
}

// hasParent reports whether the row that a row belongs to exists.
func hasParent(r state.Reader, row state.Row) bool {
	table, key := row.Parent()
	return exists(r, table, key)
}

// putNextVersion stores an earlier row with a version number above the current row's, so that an outdated If-Match
// still fails. current may be nil.
func putNextVersion(tx *state.Tx, old, current state.Row) error {
	switch old := old.(type) {
	case *model.ApplicationRow:
		app := *old
		if now, ok := current.(*model.ApplicationRow); ok {
			app.Version = now.Version
			app.Lock = now.Lock
			app.Thumb = now.Thumb
			app.LastFile = now.LastFile
		}

		app.Version++
		return state.Put(tx, &app)
	case *model.RoleRow:
		role := *old
		role.Anchors = nil
		role.Version = nextVersion(old, current)
		return state.Put(tx, &role)
	case *model.HostgroupRow:
		group := *old
		group.Hosts = existingHosts(tx, old.Hosts)
		group.Version = nextVersion(old, current)
		return state.Put(tx, &group)
	case *model.HostRow:
		host := *old
		host.Version++
		return state.Put(tx, &host)
	case *model.InstallationRow:
		installed := *old
		installed.Version = nextVersion(old, current)
		return state.Put(tx, &installed)
	case *model.SettingRow:
		setting := *old
		setting.Link = renamedLink(tx, old.Link, old.Anchors)
		setting.Anchors = nil
		if len(old.WasSecret) > 0 {
			tx.Note(restoredSecret{old})
		}

		setting.WasSecret = nil
		setting.Version = nextVersion(old, current)
		return state.Put(tx, &setting)
	}

	return nil
}

// restoredSecret is a note that a transaction has restored a setting which a parameter had marked as secret.
type restoredSecret struct{ setting *model.SettingRow }

// UnmarkedRestoredSecrets returns the settings that a transaction has restored, and that are now less secret than they
// were in the history. A revert has one step for each revision, so the parameter that covered a setting when it was
// restored may be gone after a later step. Its reads cause no conflicts.
func UnmarkedRestoredSecrets(tx *state.Tx) (unmarked []*model.SettingRow) {
	r := tx.Untracked()
	for _, restored := range state.Notes[restoredSecret](tx) {
		current, ok := state.Get[model.SettingRow](r, restored.setting.Key())
		if !ok || len(current.Value) == 0 || !bytes.Equal(current.Value, restored.setting.Value) {
			continue
		}

		secrecy := declaredSecrecy(r, current).Or(model.ParseSecrecy(current.Schema))
		if !secrecy.Covers(model.ParseSecrecy(restored.setting.WasSecret)) {
			unmarked = append(unmarked, current)
		}
	}

	return unmarked
}

// nextVersion returns a version number above the numbers of the given rows, any of which may be nil.
func nextVersion(rows ...state.Row) (version int) {
	for _, row := range rows {
		switch row := row.(type) {
		case *model.InstallationRow:
			version = max(version, row.Version)
		case *model.SettingRow:
			version = max(version, row.Version)
		case interface{ Base() *model.Object }:
			version = max(version, row.Base().Version)
		}
	}

	return version + 1
}

// Revert writes the rows from before a diff to the latest state. It returns a Conflict error if one of them was edited
// again, or if the result would refer to an object that does not exist or have two objects with one name.
func (rs Restorer) Revert(tx *state.Tx, diff Diff) error {
	before := tx.Snapshot()
	for _, name := range diff.Names() {
		current, _ := state.GetRow(tx, name.Table, name.Key)
		if err := checkRevertible(tx, diff, name, current); err != nil {
			return err
		}
	}

	if err := rs.restore(tx, diff); err != nil {
		return err
	}

	for _, name := range diff.Names() {
		if problem := integrityProblem(before, tx, diff, name); problem != "" {
			return model.Errorf(model.Conflict, "cannot revert %s, because %s: revert the later revisions first",
				diff.Describe(tx, name), problem)
		}
	}

	return nil
}

func checkRevertible(r state.Reader, diff Diff, name state.RowName, current state.Row) error {
	if app, ok := current.(*model.ApplicationRow); ok {
		if err := app.CheckUnlocked("application " + app.Name); err != nil {
			return err
		}
	}

	row := diff.row(r, name)
	ownerIsGone := current == nil && (row == nil || !hasParent(r, row))
	if ownerIsGone || diff.isCurrent(r, name) {
		return nil
	}

	return model.Errorf(model.Conflict, "%s was edited again: revert %s first, or edit it by hand",
		diff.Describe(r, name), laterRevisions(r, diff, name))
}

// laterRevisions names the revisions that have edited a row since a diff and are still in effect, the newest first.
func laterRevisions(r state.Reader, diff Diff, name state.RowName) string {
	var numbers []string
	for number, row := range Newest(r, diff.OrgID, 0) {
		if row.Before == "" || row.Canceled || row.RevertedBy != "" || row.Reverts != "" {
			continue
		}

		later := PeekDiff(r, row)
		if !later.Before.Has(name) {
			continue
		}

		if IsSame(r, later.After.Row(r, name), diff.After.Row(r, name)) {
			break
		}

		numbers = append(numbers, strconv.Itoa(number))
	}

	if len(numbers) == 0 {
		return "the later revisions"
	}

	return "revision " + strings.Join(numbers, ", then ")
}

// integrityProblem says what is wrong now that a row of a diff was restored, or returns "". before is the state before
// the revert.
func integrityProblem(before, r state.Reader, diff Diff, name state.RowName) string {
	row, restored := state.GetRow(r, name.Table, name.Key)
	if !restored {
		return deletionProblem(before, r, diff, name)
	}

	if unique := objectName(row); unique.Table != "" && len(state.RowKeys(r, unique.Table, unique.Key)) > 1 {
		return "its name is taken"
	}

	var appIDs []string
	switch row := row.(type) {
	case *model.RoleRow:
		appIDs = row.AppIDs
	case *model.InstallationRow:
		if !row.ByRole {
			appIDs = []string{row.AppID}
		}
	}

	if slices.ContainsFunc(appIDs, func(id string) bool { return !exists(r, tableApplication, id) }) {
		return "its application was deleted"
	}

	return ""
}

// deletionProblem says why a revert may not delete an object, or returns "".
func deletionProblem(before, r state.Reader, diff Diff, name state.RowName) string {
	if name.Table == tableSetting {
		return ""
	}

	for _, setting := range lookup.SettingRows(before, name.Key) {
		if !diff.Before.Has(state.NameOf(setting)) {
			return "it has settings that were added later"
		}
	}

	isAssigned := slices.ContainsFunc(lookup.AssignedRoles(r, diff.OrgID), func(role *model.RoleRow) bool {
		return slices.Contains(role.AppIDs, name.Key)
	})
	isInstalled := slices.ContainsFunc(state.List[model.InstallationRow](r, model.InstallationsOfApplication(name.Key)),
		func(installed *model.InstallationRow) bool { return !installed.ByRole })
	if isAssigned || isInstalled {
		return "it is in use"
	}

	return ""
}

// KeepSecret marks settings as secret in their own schemas. The whole value becomes secret, even if a
// parameter marked only a part of it.
func KeepSecret(tx *state.Tx, exposed []*model.SettingRow) error {
	for _, setting := range exposed {
		row, ok := state.Edit[model.SettingRow](tx, setting.Key())
		if !ok {
			continue
		}

		row.Schema = model.SecretSchema(row.Schema)
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}
