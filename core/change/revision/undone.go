package revision

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckNoUndo returns a Conflict error if the transaction's writes bring back all edits of a canceled or reverted
// revision, unless override has that revision's number. If only some edits return, it leaves a Returning note. Call it
// after the last write.
func CheckNoUndo(tx *state.Tx, orgID string, override []int) error {
	diff := DiffOf(tx.Before(), tx.Untracked(), orgID, state.WrittenSince(tx, tx.Before(), IsInput))
	undone := state.List[model.RevisionRow](tx, model.UndoneRevisionsOf(orgID))
	return diff.CheckNoUndo(tx, slices.DeleteFunc(undone, (*model.RevisionRow).EditsTrack), override)
}

// Returning is a note that a transaction brings back some edits of a canceled or reverted revision. The bad edit may be
// among them, so someone has to review it.
type Returning struct {
	Number int    // of that revision
	Text   string // a sentence that names the edits
}

// CheckNoUndo is like the function CheckNoUndo, for a diff and the given canceled or reverted revisions.
func (d Diff) CheckNoUndo(tx *state.Tx, all []*model.RevisionRow, override []int) error {
	if len(all) == 0 {
		return nil
	}

	r := tx.Untracked()
	created := createdRows(r, d)
	search := &lineSearch{r: r, orgID: d.OrgID}
	for _, undone := range all {
		if undone.Before == "" || undone.Kind == model.RevisionRevert {
			continue
		}

		state.Admit(r, d.OrgID)
		undoneDiff := PeekDiff(r, undone)
		restored, edits := restoredParts(r, d, undoneDiff, created, search)
		if len(restored) == 0 {
			continue
		}

		numbers := Numbers(r, d.OrgID, undone.ID)
		if len(numbers) == 0 || slices.Contains(override, numbers[0]) {
			continue
		}

		returning := newReturning(undone, numbers[0], restored)
		if len(restored) < edits {
			tx.Note(returning)
			continue
		}

		remedy := "Remove that edit"
		if undone.Kind == model.RevisionPromotion {
			remedy = "Correct it before you promote again"
		}

		return model.Errorf(model.Conflict, "%s. %s, or add --override %d to deliver it anyway",
			returning.Text, remedy, returning.Number).Overridable(returning.Number)
	}

	return nil
}

func newReturning(undone *model.RevisionRow, number int, restored []string) Returning {
	const maxNamed = 20
	what := model.FirstNames(restored, maxNamed)
	how := "reverted"
	if undone.Canceled {
		how = "canceled"
	}

	return Returning{number, fmt.Sprintf("this would %s from revision %d, which was %s", what, number, how)}
}

// restoredParts says what diff does in the same way as the undone diff did, such as "restore role web". edits is how
// many things the undone diff did. created is the result of createdRows for diff.
func restoredParts(
	r state.Reader, diff, undone Diff, created map[string]state.RowName, search *lineSearch,
) (restored []string, edits int) {
	// An object that is created again may have a new ID, and so may its settings and installations.
	newNames := map[state.RowName]state.RowName{}
	var idPairs []string
	var again recreation
	for _, name := range undone.Names() {
		if !diff.Before.Has(name) && len(created) > 0 {
			newNames[name] = created[undone.Describe(r, name)]
			idPairs = append(idPairs, name.Key, cmp.Or(newNames[name].Key, name.Key))
		}

		if name.Table == tableApplication && diff.Before.Has(name) && diff.Before.Row(r, name) == nil {
			again.sameIDs = append(again.sameIDs, name.Key)
		}
	}

	again.newIDs = strings.NewReplacer(idPairs...)
	for _, undoneName := range undone.Names() {
		name := cmp.Or(newNames[undoneName], undoneName)
		if !diff.Before.Has(name) {
			edits++
			continue
		}

		rows := rowVersions{
			old:     withLiveParts(r, name, diff.Before.Row(r, name)),
			current: withLiveParts(r, name, diff.After.Row(r, name)),
			good:    withLiveParts(r, undoneName, undone.Before.Row(r, undoneName)),
			bad:     withLiveParts(r, undoneName, undone.After.Row(r, undoneName)),
		}

		repeated, count := rows.repeatedEdits(r, again, search)
		edits += count
		for _, what := range repeated {
			restored = append(restored, what+diff.Describe(r, name))
		}
	}

	return restored, edits
}

// recreation identifies the objects that an undone revision has created, and that new writes create again.
type recreation struct {
	newIDs  *strings.Replacer // translates the IDs that differ
	sameIDs []string          // of the applications that keep theirs
}

func (again recreation) hasSameIDIn(part []byte) bool {
	return slices.ContainsFunc(again.sameIDs, func(id string) bool { return bytes.Contains(part, []byte(id)) })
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

// repeatedEdits begins a description of each part of the row that the new writes change as the undone revision did.
// edits is how many parts that revision has changed.
func (v rowVersions) repeatedEdits(
	r state.Reader, again recreation, search *lineSearch,
) (repeated []string, edits int) {
	old := partsOf(r, v.old)
	current := partsOf(r, v.current)
	good := partsOf(r, v.good)
	bad := partsOf(r, v.bad)

	// Comparing a new secret with the undone one would let the caller test a guess. So the first edit after the cancel
	// or revert needs the override, whatever its value.
	if isPlainSecret(r, cmp.Or(v.bad, v.good)) {
		bad = current
		if !maps.EqualFunc(old, good, bytes.Equal) {
			return nil, 1
		}
	}

	files := v.editedFiles()
	for _, part := range model.Union(slices.Collect(maps.Keys(good)), slices.Collect(maps.Keys(bad))) {
		if bytes.Equal(good[part], bad[part]) {
			continue
		}

		edits++
		file, isEdited := files[part]
		switch isRestored := bytes.Equal(current[part], bad[part]) && !bytes.Equal(old[part], bad[part]); {
		case isRestored && current[part] == nil:
			repeated = append(repeated, "repeat the deletion of "+part)
		case isRestored && !again.hasSameIDIn(current[part]):
			repeated = append(repeated, "restore "+part)
		case isEdited && search.readBytes > maxSearchedBytes:
			repeated = append(repeated, fmt.Sprintf("possibly restore lines (only %d MiB of files are compared) in %s",
				maxSearchedBytes>>20, strings.TrimPrefix(part, model.TypeFiles+" ")))
		case isEdited && search.restoresLines(file):
			repeated = append(repeated, "restore lines in "+strings.TrimPrefix(part, model.TypeFiles+" "))
		case isRestored,
			old[part] == nil && bad[part] != nil && again.newIDs.Replace(string(bad[part])) == string(current[part]):
			edits-- // whether this is corrected depends only on the objects that it refers to
		}
	}

	return repeated, edits
}

// fileVersions has the digests of a file's content in rowVersions.
type fileVersions struct{ old, current, good, bad string }

// editedFiles returns the files whose content both the undone revision and the new writes change, by their keys in
// partsOf.
func (v rowVersions) editedFiles() map[string]fileVersions {
	bad, ok := v.bad.(*model.ApplicationRow)
	if !ok {
		return nil
	}

	files := map[string]fileVersions{}
	for _, file := range slices.Backward(bad.Document.Files) { // the first file with a path takes precedence
		digest := func(row state.Row) string {
			if app, ok := row.(*model.ApplicationRow); ok {
				return app.Files[file.Name].Content
			}

			return ""
		}

		versions := fileVersions{old: digest(v.old), current: digest(v.current), good: digest(v.good), bad: digest(bad)}
		if versions.old != versions.current && versions.good != versions.bad {
			files[partOf(file.Ref())] = versions
		}
	}

	return files
}

func partOf(ref model.ResourceRef) string { return ref.Type + " " + ref.Key + " of " }

// maxSearchedBytes limits the contents that one lineSearch reads. Further files count as restored, so that someone
// reviews them.
const maxSearchedBytes = 64 << 20

// lineSearch looks for the lines of undone revisions in the files of one request.
type lineSearch struct {
	r         state.Reader
	orgID     string
	readBytes int
}

// restoresLines reports whether a file gains all the lines that the undone revision added to it. A file that lacks one
// of those lines counts as corrected.
func (s *lineSearch) restoresLines(file fileVersions) bool {
	added := map[string]bool{}
	remove := func(line string) { delete(added, line) }
	s.eachLine(file.bad, func(line string) { added[line] = true })
	s.eachLine(file.good, remove)
	s.eachLine(file.old, remove)
	if len(added) == 0 {
		return false
	}

	s.eachLine(file.current, remove)
	return len(added) == 0
}

// eachLine calls f with the lines of a stored content, without surrounding spaces. It omits blank lines.
func (s *lineSearch) eachLine(digest string, f func(line string)) {
	state.Admit(s.r, s.orgID)
	content, _ := state.Content(s.r, s.orgID, digest) // a missing content has no lines
	s.readBytes += len(content)
	for line := range strings.Lines(string(content)) {
		if trimmed := strings.TrimSpace(line); trimmed != "" {
			f(trimmed)
		}
	}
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

		parts[partOf(ref)] = model.ToJSON([]any{withoutIdentity(res), content})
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
