package revision

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckNoUndo returns a Conflict error if the transaction's writes bring back a setting, file or resource from a
// canceled or reverted revision, unless override has that revision's number. Call it after the last write.
func CheckNoUndo(tx *state.Tx, orgID string, override []int) error {
	r := tx.Untracked()
	diff := DiffOf(tx.Before(), r, orgID, state.WrittenSince(tx, tx.Before(), IsInput))
	undone := state.List[model.RevisionRow](tx, model.UndoneRevisionsOf(orgID))
	return diff.CheckRestoresNone(r, slices.DeleteFunc(undone, (*model.RevisionRow).EditsTrack), override)
}

// CheckRestoresNone is like CheckNoUndo for a diff and the given canceled or reverted revisions.
func (d Diff) CheckRestoresNone(r state.Reader, all []*model.RevisionRow, override []int) error {
	if len(all) == 0 {
		return nil
	}

	orgID := d.OrgID
	created := createdRows(r, d)
	for _, undone := range all {
		if undone.Before == "" || undone.Kind == model.RevisionRevert {
			continue
		}

		what := restoredPart(r, d, LoadDiff(r, orgID, undone.Before, undone.After), created)
		if what == "" {
			continue
		}

		numbers := Numbers(r, orgID, undone.ID)
		if len(numbers) == 0 || slices.Contains(override, numbers[0]) {
			continue
		}

		how := "reverted"
		if undone.Canceled {
			how = "canceled"
		}

		remedy := "Remove that edit"
		if undone.Kind == model.RevisionPromotion {
			remedy = "Correct it before you promote again"
		}

		return model.Errorf(model.Conflict, "this would %s from revision %d, which was %s. "+
			"%s, or add --override %[2]d to deliver it anyway", what, numbers[0], how, remedy)
	}

	return nil
}

// restoredPart says what diff does in the same way as the undone diff did, such as "restore role web", or returns
// "". created is the result of createdRows for diff.
func restoredPart(r state.Reader, diff, undone Diff, created map[string]state.RowName) string {
	for _, undoneName := range undone.Names() {
		// An object that is created again has a new ID, and so have its settings and installations.
		name := undoneName
		if !diff.Before.Has(name) && len(created) > 0 {
			name = created[undone.Describe(r, undoneName)]
		}

		if !diff.Before.Has(name) {
			continue
		}

		rows := rowVersions{
			old:     withLiveParts(r, name, diff.Before.Row(r, name)),
			current: withLiveParts(r, name, diff.After.Row(r, name)),
			good:    withLiveParts(r, undoneName, undone.Before.Row(r, undoneName)),
			bad:     withLiveParts(r, undoneName, undone.After.Row(r, undoneName)),
		}

		switch part, deletes, ok := rows.repeatedEdit(r); {
		case ok && deletes:
			return "repeat the deletion of " + part + diff.Describe(r, name)
		case ok:
			return "restore " + part + diff.Describe(r, name)
		}
	}

	return ""
}

// createdRows returns the names of the rows that a diff creates, by their descriptions.
func createdRows(r state.Reader, diff Diff) map[string]state.RowName {
	created := map[string]state.RowName{}
	for _, name := range diff.Names() {
		if diff.Before.Row(r, name) == nil {
			created[diff.Describe(r, name)] = name
		}
	}

	return created
}

// rowVersions has the versions of an object or setting, each of which may be nil.
type rowVersions struct {
	old, current state.Row // before and after the new writes
	good, bad    state.Row // before and after the undone revision
}

// repeatedEdit returns the part of the row that the new writes change as the undone revision did, and whether they
// delete that part. ok is false if there is no such part.
func (v rowVersions) repeatedEdit(r state.Reader) (part string, deletes, ok bool) {
	old := partsOf(r, v.old)
	current := partsOf(r, v.current)
	good := partsOf(r, v.good)
	bad := partsOf(r, v.bad)

	// Comparing a new secret with the undone one would let the caller test a guess. So the first edit after the cancel
	// or revert needs the override, whatever its value.
	if isPlainSecret(r, cmp.Or(v.bad, v.good)) {
		bad = current
		if !maps.EqualFunc(old, good, bytes.Equal) {
			return "", false, false
		}
	}

	for _, part := range model.Union(slices.Collect(maps.Keys(good)), slices.Collect(maps.Keys(bad))) {
		isRestored := bytes.Equal(current[part], bad[part]) && !bytes.Equal(old[part], bad[part])
		if isRestored && !bytes.Equal(good[part], bad[part]) {
			return part, current[part] == nil, true
		}
	}

	path := v.fileWithRestoredLines(r)
	return "lines in " + path + " of ", false, path != ""
}

// fileWithRestoredLines returns the path of a file in an application that gains all the lines that the undone revision
// added to it, or "". A file that lacks one of those lines counts as corrected.
func (v rowVersions) fileWithRestoredLines(r state.Reader) string {
	bad, ok := v.bad.(*model.ApplicationRow)
	if !ok {
		return ""
	}

	for _, file := range bad.Document.Files {
		digest := func(row state.Row) string {
			if app, ok := row.(*model.ApplicationRow); ok {
				return app.Files[file.Name].Content
			}

			return ""
		}

		if digest(v.good) == digest(bad) || digest(v.old) == digest(v.current) {
			continue
		}

		added := linesOf(r, bad.OrgID, digest(bad))
		removeLines(added, linesOf(r, bad.OrgID, digest(v.good)))
		removeLines(added, linesOf(r, bad.OrgID, digest(v.old)))
		if len(added) == 0 {
			continue
		}

		removeLines(added, linesOf(r, bad.OrgID, digest(v.current)))
		if len(added) == 0 {
			return file.Path
		}
	}

	return ""
}

// linesOf returns the lines of a stored content without surrounding spaces. It omits blank lines.
func linesOf(r state.Reader, orgID, digest string) map[string]bool {
	lines := map[string]bool{}
	content, _ := state.Content(r, orgID, digest) // a missing content has no lines
	for line := range strings.Lines(string(content)) {
		lines[strings.TrimSpace(line)] = true
	}

	delete(lines, "")
	return lines
}

func removeLines(lines, removed map[string]bool) {
	maps.DeleteFunc(lines, func(line string, _ bool) bool { return removed[line] })
}

// withoutIdentity returns the JSON of a resource or handler without the ID and the version number that the server
// assigns, which differ when it is created again.
func withoutIdentity(item any) json.RawMessage {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(model.ToJSON(item), &fields) // it is an object
	delete(fields, "uuid")

	// The version of a package is a string.
	if !bytes.HasPrefix(fields["version"], []byte(`"`)) {
		delete(fields, "version")
	}

	return model.ToJSON(fields)
}

// isPlainSecret reports whether a row is a secret setting whose value was sent without being sealed.
func isPlainSecret(r state.Reader, row state.Row) bool {
	setting, ok := row.(*model.SettingRow)
	return ok && setting.Sealed == "" &&
		lookup.ParameterSchema(r, setting.Owner, setting.Name).Secrecy.Or(model.ParseSecrecy(setting.Schema)) != nil
}

// partsOf splits a row into the parts that can be restored separately. Each key is the beginning of a description, such
// as "file /etc/motd of ", and "" stands for the row as a whole.
func partsOf(r state.Reader, row state.Row) map[string][]byte {
	switch row := row.(type) {
	case nil:
		return nil
	case *model.SettingRow:
		if row.Sealed != "" {
			return map[string][]byte{"": []byte(row.Sealed)}
		}
	case *model.ApplicationRow:
		return applicationParts(row)
	}

	if part := versionedPart(r, row); part != nil {
		return map[string][]byte{"": model.ToJSON(part)}
	}

	return nil
}

func applicationParts(app *model.ApplicationRow) map[string][]byte {
	const handlers = "the handlers of "
	parts := map[string][]byte{}
	for _, handler := range app.Document.Handlers {
		parts[handlers] = append(parts[handlers], withoutIdentity(handler)...)
	}

	for _, res := range app.Document.Resources() {
		ref := res.Ref()
		content := ""
		if ref.Type == model.TypeFiles {
			content = app.Files[ref.Name].Content
		}

		parts[ref.Type+" "+ref.Key+" of "] = model.ToJSON([]any{withoutIdentity(res), content})
	}

	for name, manifest := range app.Manifests {
		parts["tree "+name+" of "] = []byte(manifest.Content)
	}

	for _, param := range app.Document.Parameters {
		if model.ParseSecrecy(param.Schema) == nil {
			parts["parameter "+param.Key+" of "] = model.ToJSON([]any{param.Value})
		}
	}

	return parts
}
