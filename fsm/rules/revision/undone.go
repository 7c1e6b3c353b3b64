package revision

import (
	"bytes"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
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
	orgID := d.OrgID
	for _, undone := range all {
		if undone.Before == "" || undone.Kind == model.RevisionRevert {
			continue
		}

		what := restoredPart(r, d, LoadDiff(r, orgID, undone.Before, undone.After))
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

		return model.Errorf(model.Conflict, "this would restore %s from revision %d, which was %s. "+
			"%s, or add --override %[2]d to deliver it anyway", what, numbers[0], how, remedy)
	}

	return nil
}

// restoredPart describes something that diff changes in the same way as the undone diff did, or returns "".
func restoredPart(r state.Reader, diff, undone Diff) string {
	for _, name := range undone.Names() {
		if !diff.Before.Has(name) {
			continue
		}

		parts := func(set *state.RowSet) map[string][]byte { return partsOf(r, withLiveParts(r, name, set.Row(r, name))) }
		old := parts(diff.Before)
		current := parts(diff.After)
		good := parts(undone.Before)
		bad := parts(undone.After)

		// Comparing a new secret with the undone one would let the caller test a guess. So the first edit after the
		// cancel or revert needs the override, whatever its value.
		if isPlainSecret(r, undone.row(r, name)) {
			bad = current
			if !maps.EqualFunc(old, good, bytes.Equal) {
				continue
			}
		}

		for _, part := range model.Union(slices.Collect(maps.Keys(good)), slices.Collect(maps.Keys(bad))) {
			isRestored := bytes.Equal(current[part], bad[part]) && !bytes.Equal(old[part], bad[part])
			if isRestored && !bytes.Equal(good[part], bad[part]) {
				return part + diff.Describe(r, name)
			}
		}
	}

	return ""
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
		parts := map[string][]byte{"the handlers of ": model.ToJSON(row.Document.Handlers)}
		for _, res := range row.Document.Resources() {
			ref := res.Ref()
			content := ""
			if ref.Type == model.TypeFiles {
				content = row.Files[ref.Name].Content
			}

			parts[ref.Type+" "+ref.Key+" of "] = model.ToJSON([]any{res, content})
		}

		for _, param := range row.Document.Parameters {
			if model.ParseSecrecy(param.Schema) == nil {
				parts["parameter "+param.Key+" of "] = model.ToJSON([]any{param.Value})
			}
		}

		return parts
	}

	if part := versionedPart(r, row); part != nil {
		return map[string][]byte{"": model.ToJSON(part)}
	}

	return nil
}
