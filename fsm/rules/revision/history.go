package revision

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// New returns the row of a revision that is made now. It does not store it.
func New(tx *state.Tx, orgID string) *model.RevisionRow {
	return &model.RevisionRow{ID: model.NewID()[:16], OrgID: orgID, Created: tx.Now(), Actor: tx.Actor()}
}

// Record stores a new revision with the rows of a diff, and gives it the next number. An action on a selection has no
// rows, and passes the zero Diff. The number is known only once the transaction is committed.
func Record(tx *state.Tx, row *model.RevisionRow, diff Diff) (err error) {
	if diff.Before != nil {
		if row.Before, row.After, err = diff.store(tx); err != nil {
			return err
		}

		row.Edit = diff.Edit(tx)
	}

	if err := state.AppendLog(tx, model.RevisionLogOf(row.OrgID), []byte(row.ID)); err != nil {
		return err
	}

	return state.Put(tx, row)
}

// Update modifies a stored revision. It does nothing if the revision has expired.
func Update(tx *state.Tx, orgID, id string, modify func(row *model.RevisionRow)) error {
	row, ok := state.Edit[model.RevisionRow](tx, model.RevisionKey(orgID, id))
	if !ok {
		return nil
	}

	modify(row)
	return state.Put(tx, row)
}

// Numbers returns the numbers of the revisions with the given IDs, in ascending order. It omits revisions that have
// expired or are not committed yet. The cost grows with the age of the oldest one.
func Numbers(r state.Reader, orgID string, ids ...string) (numbers []int) {
	if len(ids) == 0 {
		return nil
	}

	state.ReadLogBack(r, model.RevisionLogOf(orgID), state.LogRange{}, func(record state.LogRecord) bool {
		if slices.Contains(ids, string(record.Data)) {
			numbers = append(numbers, int(record.Seq)+1)
		}

		return len(numbers) < len(ids)
	})

	slices.Reverse(numbers)
	return numbers
}

// ByNumber returns the revision with a number. It returns a NotFound error if there is none, or if it has expired.
func ByNumber(r state.Reader, orgID string, number int) (*model.RevisionRow, error) {
	id := ""
	if number > 0 {
		only := state.LogRange{From: uint64(number - 1), Before: uint64(number)}
		state.ReadLog(r, model.RevisionLogOf(orgID), only, func(record state.LogRecord) bool {
			id = string(record.Data)
			return false
		})
	}

	row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(orgID, id))
	if !ok {
		return nil, model.Errorf(model.NotFound, "revision %d not found: see muster revision list", number)
	}

	return row, nil
}

// Edit returns the objects that the diff changes, as far as permissions depend on it.
func (d Diff) Edit(r state.Reader) (edit model.Edit) {
	seen := map[model.Owner]bool{}
	for _, name := range d.Names() {
		owner := lookup.OwnerOfOrganizationID(d.OrgID)
		setting, isSetting := d.row(r, name).(*model.SettingRow)
		switch hostID := d.HostOf(r, name); {
		case name.Table == tableApplication:
			edit.Applications = true
			continue
		case hostID != "":
			owner = model.Owner{Level: model.LevelHost, OrgID: d.OrgID, ID: hostID}
		case isSetting && setting.Owner.Level == model.LevelEnvironment:
			owner = setting.Owner
		}

		if !seen[owner] {
			seen[owner] = true
			edit.Owners = append(edit.Owners, owner)
		}
	}

	return edit
}

// Describe names a row of the diff for users, such as "setting port of environment Prod". It never shows a value.
func (d Diff) Describe(r state.Reader, name state.RowName) string {
	// An object that the diff deletes has a name only in the earlier state.
	before, after := d.States(r)
	if d.After.Row(r, name) == nil {
		after = before
	}

	switch row := d.row(r, name).(type) {
	case *model.SettingRow:
		return "setting " + row.Name + describeOwner(after, row.Owner)
	case *model.ContextRow:
		host := model.Owner{Level: model.LevelHost, OrgID: row.OrgID, ID: row.HostID}
		return "application " + lookup.ApplicationName(after, row.AppID) + describeOwner(after, host)
	case *model.HostRow:
		return "labels" + describeOwner(after, lookup.OwnerOf(row))
	case *model.HostgroupRow:
		return "host group " + row.Name
	case interface{ Base() *model.Object }:
		return name.Table + " " + row.Base().Name
	}

	return name.Table
}

// describeOwner turns the path organizations/O/environments/Prod/hosts/web1 into " of host web1 of environment Prod".
func describeOwner(r state.Reader, owner model.Owner) (text string) {
	path := strings.Split(lookup.OwnerPath(r, owner), "/")
	for _, pair := range slices.Backward(slices.Collect(slices.Chunk(path[min(2, len(path)):], 2))) {
		pair[0] = strings.TrimSuffix(pair[0], "s")
		text += " of " + strings.Join(pair, " ")
	}

	return text
}

// Title summarizes the diff in one line without values, such as "Change setting port of environment Prod".
func (d Diff) Title(r state.Reader) string {
	names := d.Names()
	if len(names) == 0 {
		return ""
	}

	// Names are sorted by table, so an object comes before its settings.
	if names[0].Table == tableSetting {
		return d.settingsTitle(r, names)
	}

	title := d.objectTitle(r, names[0])
	others := slices.DeleteFunc(names[1:], func(name state.RowName) bool {
		return name.Table == tableSetting && strings.HasPrefix(name.Key, names[0].Key)
	})
	if len(others) > 0 {
		title += fmt.Sprintf(" and %d more", len(others))
	}

	return title
}

func (d Diff) objectTitle(r state.Reader, name state.RowName) string {
	old := d.Before.Row(r, name)
	current := d.After.Row(r, name)
	created, deleted := "Create ", "Delete "
	if name.Table == tableContext {
		created, deleted = "Install ", "Uninstall "
	}

	switch {
	case old == nil:
		return created + d.Describe(r, name)
	case current == nil:
		return deleted + d.Describe(r, name)
	case name.Table != tableApplication:
		return "Edit " + d.Describe(r, name)
	}

	oldApp, app, _ := versions[model.ApplicationRow](old, current)
	files := slices.DeleteFunc(slices.Clone(app.Document.Files), func(file model.File) bool {
		return oldApp.Files[file.Name] == app.Files[file.Name]
	})
	if len(files) == 1 {
		return "Edit file " + files[0].Path + " of application " + app.Name
	}

	return "Edit application " + app.Name
}

// settingsTitle names the first few settings of the first owner, and counts the rest.
func (d Diff) settingsTitle(r state.Reader, names []state.RowName) string {
	const maxKeys = 3
	var keys []string
	first, _ := d.row(r, names[0]).(*model.SettingRow)
	for _, name := range names[:min(len(names), maxKeys)] {
		if setting, ok := d.row(r, name).(*model.SettingRow); ok && setting.Owner == first.Owner {
			keys = append(keys, setting.Name)
		}
	}

	title := "Change setting " + strings.Join(keys, ", ")
	if more := len(names) - len(keys); more > 0 {
		title += fmt.Sprintf(" and %d more", more)
	}

	return title + describeOwner(r, first.Owner)
}
