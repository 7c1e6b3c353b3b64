package revision

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// New returns the row of a revision that is made now. It does not store it.
func New(tx *state.Tx, orgID string) *model.RevisionRow {
	return &model.RevisionRow{ID: model.NewID()[:16], OrgID: orgID, Created: tx.Now(), Actor: tx.Actor()}
}

// Authors is a note on a transaction with the IDs of the users behind its revisions. An API key can have several.
type Authors []string

// Record stores a new revision with the rows of a diff, and gives it the next number. An action on a selection has no
// rows, and passes the zero Diff. The number is known only once the transaction is committed.
func Record(tx *state.Tx, row *model.RevisionRow, diff Diff) (err error) {
	if diff.Before != nil {
		if row.Before, row.After, err = diff.store(tx); err != nil {
			return err
		}

		row.Edit = diff.Edit(tx)
		row.FormerApps = diff.formerApplications(tx)
	}

	if row.EditsTrack() {
		row.Edit = EditOfTrack(row.OrgID, row.Track)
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
// expired or are not committed yet. The cost grows with the age of the oldest one, so use an Index for repeated calls.
func Numbers(r state.Reader, orgID string, ids ...string) []int {
	return NewIndex(r, orgID).Numbers(ids...)
}

// Index finds the numbers of an organization's revisions. It reads the log from its end, only as far as necessary, and
// only once. It is not safe for concurrent use.
type Index struct {
	r          state.Reader
	orgID      string
	numbers    map[string]int // by ID
	unread     uint64         // the records before this one
	isComplete bool
}

// NewIndex returns an index that has read nothing yet.
func NewIndex(r state.Reader, orgID string) *Index {
	return &Index{r: r, orgID: orgID, numbers: map[string]int{}}
}

// Number returns the number of a revision, or 0 if id is empty, or the revision has expired or is not committed yet.
func (x *Index) Number(id string) int {
	for id != "" && x.numbers[id] == 0 && !x.isComplete {
		x.readMore()
	}

	return x.numbers[id]
}

// Numbers is like the function Numbers.
func (x *Index) Numbers(ids ...string) (numbers []int) {
	for _, id := range ids {
		if number := x.Number(id); number > 0 {
			numbers = append(numbers, number)
		}
	}

	slices.Sort(numbers)
	return numbers
}

// readMore reads older records. Each read decodes a whole chunk of the log, so it takes more records every time.
func (x *Index) readMore() {
	const minRecords = 16
	log := model.RevisionLogOf(x.orgID)
	known := len(x.numbers)
	if known == 0 {
		x.unread = state.LogEnd(x.r, log)
	}

	before := x.unread
	x.unread -= min(before, uint64(max(minRecords, known)))
	state.ReadLog(x.r, log, state.LogRange{From: x.unread, Before: before}, func(record state.LogRecord) bool {
		x.numbers[string(record.Data)] = int(record.Seq) + 1
		return true
	})

	// A read without new records has reached the part of the log that has expired.
	x.isComplete = x.unread == 0 || len(x.numbers) == known
}

// Newest yields the revisions with a number below the given one, or all for 0, with their numbers, the newest first.
func Newest(r state.Reader, orgID string, below int) iter.Seq2[int, *model.RevisionRow] {
	return func(yield func(int, *model.RevisionRow) bool) {
		if below == 1 {
			return
		}

		older := state.LogRange{Before: uint64(max(below-1, 0))}
		state.ReadLogBack(r, model.RevisionLogOf(orgID), older, func(record state.LogRecord) bool {
			row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(orgID, string(record.Data)))
			return !ok || yield(int(record.Seq)+1, row)
		})
	}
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
		return nil, NotFound(number)
	}

	return row, nil
}

// NotFound returns the error for a revision that does not exist, or that the caller may not see.
func NotFound(number int) error {
	return model.Errorf(model.NotFound, "revision %d not found: see muster revision list", number)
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

// EditOfTrack is like Diff.Edit for a change of a track's rows. That changes even the shared objects in one environment
// only, so the permissions for that environment apply.
func EditOfTrack(orgID string, track model.TrackID) model.Edit {
	return model.Edit{Owners: []model.Owner{{Level: model.LevelEnvironment, OrgID: orgID, ID: string(track)}}}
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
		return "setting " + row.Name + DescribeOwner(after, row.Owner)
	case *model.InstallationRow:
		host := model.Owner{Level: model.LevelHost, OrgID: row.OrgID, ID: row.HostID}
		return "application " + lookup.ApplicationName(after, row.AppID) + DescribeOwner(after, host)
	case *model.HostRow:
		return "labels" + DescribeOwner(after, lookup.OwnerOf(row))
	case *model.HostgroupRow:
		return "host group " + row.Name
	case interface{ Base() *model.Object }:
		return name.Table + " " + row.Base().Name
	}

	return name.Table
}

// DescribeOwner turns the path organizations/O/environments/Prod/hosts/web1 into " of host web1 of environment Prod".
func DescribeOwner(r state.Reader, owner model.Owner) (text string) {
	path := strings.Split(lookup.OwnerPath(r, owner), "/")
	switch {
	case path[0] != "":
	case owner.Level == model.LevelContext:
		return " of an uninstalled application"
	default:
		return " of a deleted " + string(owner.Level)
	}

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
	created := "Create "
	deleted := "Delete "
	if name.Table == tableContext {
		created = "Install "
		deleted = "Uninstall "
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

	return title + DescribeOwner(r, first.Owner)
}
