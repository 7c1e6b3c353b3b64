package revision

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckNoUndo returns a Conflict error if the transaction's writes bring back a setting, file or resource from a
// canceled or reverted revision, unless override has that revision's number. Call it after the last write.
func CheckNoUndo(tx *state.Tx, orgID string, override []int) error {
	r := tx.Untracked()
	diff := DiffOf(tx.Before(), r, orgID, state.WrittenSince(tx, tx.Before(), IsInput))
	for _, undone := range state.List[model.RevisionRow](tx, model.UndoneRevisionsOf(orgID)) {
		if undone.Before == "" {
			continue
		}

		what := restoredPart(r, diff, LoadDiff(r, orgID, undone.Before, undone.After))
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

		return model.Errorf(model.Conflict, "this would restore %s from revision %d, which was %s. "+
			"Remove that edit, or add --override %d to deliver it anyway", what, numbers[0], how, numbers[0])
	}

	return nil
}

// restoredPart describes something that diff changes in the same way as the undone diff did, or returns "".
func restoredPart(r state.Reader, diff, undone Diff) string {
	parts := func(set *state.RowSet, name state.RowName) map[string][]byte {
		return partsOf(r, withLiveParts(r, name, set.Row(r, name)))
	}

	successors := recreatedObjects(r, diff, undone)
	for _, undoneName := range undone.Names() {
		// A role or host group that is created again brings back no values, but its settings do.
		name := undoneName
		id, _, _ := strings.Cut(name.Key, "/")
		if successor, ok := successors[id]; ok && (name.Table == tableApplication || name.Table == tableSetting) {
			name.Key = successor + strings.TrimPrefix(name.Key, id)
		}

		if !diff.Before.Has(name) {
			continue
		}

		old := parts(diff.Before, name)
		current := parts(diff.After, name)
		good := parts(undone.Before, undoneName)
		bad := parts(undone.After, undoneName)

		// Comparing a new secret with the undone one would let the caller test a guess. So the first edit after the
		// cancel or revert needs the override, whatever its value.
		if isPlainSecret(r, undone.row(r, undoneName)) {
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

// recreatedObjects finds the objects that both diffs create under the same name. It maps their IDs in undone to their
// IDs in diff.
func recreatedObjects(r state.Reader, diff, undone Diff) map[string]string {
	created := createdObjects(r, diff)
	successors := map[string]string{}
	for name, id := range createdObjects(r, undone) {
		if successor, ok := created[name]; ok {
			successors[id] = successor
		}
	}

	return successors
}

// createdObjects returns the IDs of the objects that a diff creates, by their objectName.
func createdObjects(r state.Reader, diff Diff) map[state.RowName]string {
	ids := map[state.RowName]string{}
	for _, name := range diff.Names() {
		if object := objectName(diff.After.Row(r, name)); object.Table != "" && diff.Before.Row(r, name) == nil {
			ids[object] = name.Key
		}
	}

	return ids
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
	parts := map[string][]byte{}
	if len(app.Document.Handlers) > 0 {
		parts["the handlers of "] = model.ToJSON(app.Document.Handlers)
	}

	for _, res := range app.Document.Resources() {
		ref := res.Ref()
		part := []any{res}
		if file, ok := res.(*model.File); ok {
			// The server assigns these fields, so they differ when a file is written again.
			declared := *file
			declared.UUID = ""
			declared.Version = 0
			part = []any{declared, app.Files[ref.Name].Content}
		}

		parts[ref.Type+" "+ref.Key+" of "] = model.ToJSON(part)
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
