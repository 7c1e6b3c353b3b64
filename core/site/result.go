package site

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// Result describes the comparison for the caller. r is the state in which it looks for overridden settings: the state
// after Record, or the compared state if nothing was written.
func (c *Comparison) Result(r state.Reader) model.SiteComparison {
	result := c.describe(c.manualEdits())
	result.HidesSecrets = !c.org.Grants.At("", "").Has(model.PermSecrets)
	if c.request.Hotfix == "" && len(result.Missing) == 0 {
		result.Overridden = c.overridden(r, slices.Collect(maps.Values(c.ids)), "")
	}

	return result
}

// Warnings returns the warnings of Result.
func (c *Comparison) Warnings() []string { return c.result.Warnings }

// maxShownBytes limits the total size of the files whose lines a comparison shows.
const maxShownBytes = 8 << 20

// describe completes c.result. edits is the result of manualEdits.
func (c *Comparison) describe(edits map[string]*model.RevisionRow) model.SiteComparison {
	result := c.result
	if c.Refusal != nil {
		result.Refusal = c.Refusal.Error()
	}

	remaining := maxShownBytes
	omitted := 0
	for _, d := range c.differences {
		o := cmp.Or(d.local, d.server)
		described := model.SiteDifference{
			Action:         d.Action,
			Kind:           o.Type.Title,
			Path:           d.Path,
			Title:          o.Title(),
			Undoes:         d.undoneEdits(c.ids[d.Path], edits),
			AwaitsPlatform: d.machine() != nil || o.Machine != nil,
		}

		for _, f := range d.Fields {
			// The API calls a role's selector "q", and a site calls it "hosts".
			if o.Type.Name == "role" && f.Name == "q" {
				f.Name = "hosts"
			}

			if f.texts != nil {
				if size := jsonsize.Escaped(f.texts[0]) + jsonsize.Escaped(f.texts[1]); size <= remaining {
					remaining -= size
					f = f.withLines()
				} else {
					omitted++
				}
			}

			described.Fields = append(described.Fields,
				model.SiteField{Name: f.Name, Server: optionalJSON(f.Server), Folder: optionalJSON(f.Folder), Diff: f.Diff})
		}

		result.Differences = append(result.Differences, described)
	}

	if omitted > 0 {
		result.Warnings = append(slices.Clip(result.Warnings), fmt.Sprintf("the changed files have more than %d MiB, so "+
			"only the size is shown for %d of them: select fewer applications with --only", maxShownBytes>>20, omitted))
	}

	return result
}

func optionalJSON(v any) json.RawMessage {
	if v == nil {
		return nil
	}

	return model.ToJSON(v)
}

// maxSearchedRevisions is how many revisions manualEdits reads.
const maxSearchedRevisions = 100

// manualEdits returns the newest revision that has changed each row since the site's last apply, by the row's key.
func (c *Comparison) manualEdits() map[string]*model.RevisionRow {
	if len(c.differences) == 0 || c.request.Hotfix != "" {
		return nil
	}

	edits := map[string]*model.RevisionRow{}
	searched := 0
	for _, row := range revision.Newest(c.org.State, c.org.Row.ID, 0) {
		searched++
		if searched > maxSearchedRevisions || (row.Source.Site == c.request.Site && !row.EditsTrack()) {
			break
		}

		if row.Actor == "" || row.Canceled || row.EditsTrack() {
			continue
		}

		for _, name := range editedRows(c.org.State, row) {
			setting, isSetting := state.Get[model.SettingRow](c.org.State, name.Key)
			if c.recorded[name.Key] || (isSetting && c.mayName(c.org.State, setting)) {
				edits[name.Key] = cmp.Or(edits[name.Key], row)
			}
		}
	}

	return edits
}

// editedRows names the rows that a revision has changed. The names may lack their tables.
func editedRows(r state.Reader, row *model.RevisionRow) (names []state.RowName) {
	if row.After != "" {
		return revision.LoadDiff(r, row.OrgID, row.Before, row.After).Names()
	}

	// An action on a selection has no diff, but each host that it has edited records how to undo that.
	for _, turn := range state.List[model.RolloutHostRow](r, model.ObjectsOf(model.RolloutKey(row.OrgID, row.Rollout))) {
		if turn.Undo == nil {
			continue
		}

		key := turn.HostID
		if installed, _, err := lookup.InstallationByName(r, row.OrgID, turn.HostID, turn.Undo.Application); err == nil {
			key = installed.ID
		} else if turn.Undo.Application != "" {
			continue
		}

		if turn.Undo.Key != "" {
			key = model.SettingKey(key, turn.Undo.Key)
		}

		names = append(names, state.RowName{Key: key})
	}

	return names
}

// undoneEdits says who has edited the parts of an object that the difference changes, and when. id is the object's ID.
func (d *Difference) undoneEdits(id string, edits map[string]*model.RevisionRow) (undone []string) {
	for _, u := range slices.Compact(d.units()) {
		key := id
		if u.setting != "" {
			key = model.SettingKey(id, u.setting)
		}

		if row := edits[key]; row != nil {
			undone = append(undone, fmt.Sprintf("%s changed %s at %s", row.Actor, d.describe(u), model.FormatTime(row.Created)))
		}
	}

	return undone
}

// DeletedSecrets returns the paths of the secret settings that Run has deleted, which may have gone with their objects.
func (c *Comparison) DeletedSecrets() []string { return c.secrets.deleted }

// SecretsDeletedBy is like Comparison.DeletedSecrets for the edits of a revision, such as a promotion.
func (org Organization) SecretsDeletedBy(row *model.RevisionRow) []string {
	diff := revision.PeekDiff(org.State, row)
	before, after := diff.States(org.State)
	names := slices.DeleteFunc(diff.Names(), func(name state.RowName) bool { return !mayHoldSecrets(name.Table) })
	return org.asOneSite().deletedSecrets(before, after, names)
}

func mayHoldSecrets(table string) bool { return table == "setting" || table == "application" }

// deletedSecrets returns the sorted paths of the secrets that are lost with the named rows between two states.
func (c *Comparison) deletedSecrets(before, after state.Reader, names []state.RowName) (paths []string) {
	var deleted []*model.SettingRow
	moved := set{} // renaming an application moves settings to other keys
	for _, name := range names {
		row, exists := state.GetRow(after, name.Table, name.Key)
		old, wasSetting := state.Get[model.SettingRow](before, name.Key)
		switch setting, isSetting := row.(*model.SettingRow); {
		case !exists && wasSetting:
			deleted = append(deleted, old)
		case !exists:
			deleted = append(deleted, settingsOfInstallations(after, name.Key)...)
		case isSetting && !wasSetting:
			moved[setting.ID] = true
		}
	}

	for _, old := range deleted {
		if moved[old.ID] || !isSecretRow(before, old) {
			continue
		}

		place, _ := lookup.PlaceOf(old, before)
		if !c.mayName(before, old) {
			place.Path = "(hidden)"
		}

		paths = append(paths, place.Path)
	}

	slices.Sort(paths)
	return paths
}

// settingsOfInstallations returns the settings of a deleted application's installations. If a role has installed the
// application, they disappear only in each host's turn.
func settingsOfInstallations(r state.Reader, appID string) (rows []*model.SettingRow) {
	for _, id := range state.Keys[model.InstallationRow](r, model.InstallationsOfApplication(appID)) {
		rows = append(rows, lookup.SettingRows(r, id)...)
	}

	return rows
}

func isSecretRow(r state.Reader, row *model.SettingRow) bool {
	_, isSecret := lookup.ShowSetting(row, lookup.ParameterSchema(r, row.Owner, row.Name), lookup.Show{SecretOnly: true})
	return isSecret
}

// mayName reports whether the caller may learn that a setting exists.
func (c *Comparison) mayName(r state.Reader, row *model.SettingRow) bool {
	permissions := c.org.Grants.AtOwner(r, row.Owner)
	maySeeKey := permissions.Has(model.PermSecrets) || (c.recorded[row.ID] && permissions.Has(model.PermEdit))
	return permissions.Has(model.PermView) && (maySeeKey || !isSecretRow(r, row))
}
