package orchestrate

import (
	"encoding/json"
	"iter"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// The functions in this file apply to applications, platforms and distributions. ofID is the id of one of them.

// clearFile removes the fields that only the server sets.
func clearFile(doc model.File) model.File {
	a := model.Application{Files: []model.File{doc}}
	a.ClearServerFields()
	return a.Files[0]
}

// CreateFile adds a file. Hosts with the application get it once its content is uploaded. Errors: NotFound, Invalid,
// Conflict (the name is taken, it is locked).
func CreateFile(tx *state.Tx, orgID, ofID string, doc model.File) (model.File, error) {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.File{}, err
	}

	if model.FileNamed(k, doc.Name) != nil {
		return model.File{}, model.NameTaken("file", doc.Name)
	}

	*k.FileList() = append(*k.FileList(), clearFile(doc))
	put := putTemplated
	if a, ok := k.(*model.ApplicationRow); ok && a.Document.IsTemplate() && (doc.Content != nil || !doc.NeedsContent()) {
		put = func(tx *state.Tx, k model.TemplatedRow) error { return withFileChanges(tx, k, putTemplated) }
	}

	if err := put(tx, k); err != nil {
		return model.File{}, err
	}

	return document.DescribeFile(k, model.FileNamed(k, doc.Name)), nil
}

// withFileChanges calls put for a row whose files changed, and queues the differences on the hosts with the
// application. Files of platforms and distributions are read when a machine is made.
func withFileChanges(tx *state.Tx, k model.TemplatedRow, put func(*state.Tx, model.TemplatedRow) error) error {
	if a, ok := k.(*model.ApplicationRow); ok {
		return applyEdit(tx, a.OrgID, a.ID, false, func() error { return put(tx, a) })
	}

	return put(tx, k)
}

// UpdateFile changes a file and queues the differences on the hosts with its application. Renaming it keeps the content
// and updates the handlers. Errors: NotFound, Invalid (also if the content is no template with the new delimiter),
// Conflict.
func UpdateFile(tx *state.Tx, orgID, ofID, name string, patch []byte) (model.File, error) {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.File{}, err
	}

	f, err := lookup.FindFile(k, name)
	if err != nil {
		return model.File{}, err
	}

	doc, err := model.Merge(*f, patch)
	if err != nil {
		return model.File{}, err
	}

	for _, field := range []*json.RawMessage{&doc.When, &doc.Each} {
		if string(*field) == "null" { // as for all other fields of a patch, it clears
			*field = nil
		}
	}

	st := k.State().Files[name]
	st.Version++
	if doc.Name != name {
		if model.FileNamed(k, doc.Name) != nil {
			return model.File{}, model.NameTaken("file", doc.Name)
		}

		delete(k.State().Files, name)
		if a, ok := k.(*model.ApplicationRow); ok {
			renameInHandlers(&a.Document, name, doc.Name)
		}
	}

	if err := plan.CheckTemplate(tx, orgID, &doc, contentOf(tx, orgID, st)); err != nil {
		return model.File{}, err
	}

	*f = clearFile(doc)
	k.State().Files[doc.Name] = st
	if err := withFileChanges(tx, k, putTemplated); err != nil {
		return model.File{}, err
	}

	return document.DescribeFile(k, f), nil
}

func contentOf(r state.Reader, orgID string, st model.FileState) []byte {
	if st.Content == "" {
		return nil
	}

	content, _ := state.Content(r, orgID, st.Content)
	return content
}

// DeleteFile deletes a file, also from the hosts with its application unless another application declares it. Errors:
// NotFound, Conflict (a handler names it, it is locked).
func DeleteFile(tx *state.Tx, orgID, ofID, name string) error {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	if _, err := lookup.FindFile(k, name); err != nil {
		return err
	}

	if a, ok := k.(*model.ApplicationRow); ok {
		if err := checkNotInHandlers(a, name); err != nil {
			return err
		}
	}

	*k.FileList() = slices.DeleteFunc(*k.FileList(), func(f model.File) bool { return f.Name == name })
	return withFileChanges(tx, k, putTemplated)
}

// checkNotInHandlers returns Conflict if a handler names the file.
func checkNotInHandlers(a *model.ApplicationRow, name string) error {
	for i, h := range a.Document.Handlers {
		for _, do := range h.Do {
			if kind, file, _ := do.Target(); kind == "file" && file == name {
				return model.Errorf(model.Conflict, "handler %d of application %q names the file %q: change the handler first",
					i+1, a.Name, name)
			}
		}
	}

	return nil
}

// FileContent returns the uploaded content of a file; it is empty before the first upload (contract section 4.5).
// Error: NotFound.
func FileContent(r state.Reader, orgID, ofID, name string) ([]byte, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return nil, err
	}

	if _, err := lookup.FindAnyFile(k, name); err != nil {
		return nil, err
	}

	return contentOf(r, orgID, k.State().Files[name]), nil
}

// PutFileContent replaces the content of a file and queues the rendered file on the hosts with its application. If a
// content does not fit a commit, stage it first (state.StageContent). Errors: NotFound, Invalid (the template's error,
// with line and column), Conflict (locked), TooLarge.
func PutFileContent(tx *state.Tx, orgID, ofID, name string, content []byte) error {
	return PutFileContents(tx, orgID, ofID, maps.All(map[string][]byte{name: content}))
}

// PutFileContents is PutFileContent for several files, by name.
func PutFileContents(tx *state.Tx, orgID, ofID string, contents iter.Seq2[string, []byte]) error {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	changed := false
	for name, content := range contents {
		f, err := lookup.FindFile(k, name)
		if err != nil {
			return err
		}

		if err := plan.CheckTemplate(tx, orgID, f, content); err != nil {
			return err
		}

		st := k.State().Files[name]
		if st.Content == state.Digest(content) {
			continue
		}

		if st.Content, err = state.PutContent(tx, orgID, content); err != nil {
			return err
		}

		st.Version++
		changed = true
		k.State().Files[name] = st
		k.Base().Version++
	}

	if !changed {
		return nil
	}

	return withFileChanges(tx, k, storeTemplated) // the document is as valid as it was
}

// clearParameter removes the fields that only the server sets.
func clearParameter(doc model.Parameter, version int) model.Parameter {
	a := model.Application{Parameters: []model.Parameter{doc}}
	a.ClearServerFields()
	a.Parameters[0].Version = version
	return a.Parameters[0]
}

// CreateParameter adds a parameter. Handlers for its key run where the default applies. Errors: NotFound, Invalid,
// Conflict (the name is taken, it is locked).
func CreateParameter(tx *state.Tx, orgID, ofID string, doc model.Parameter) (model.Parameter, error) {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.Parameter{}, err
	}

	if a, ok := k.(*model.ApplicationRow); ok && a.Document.IsTemplate() && doc.Name == "" {
		doc.Name = doc.Key
	}

	if _, err := document.FindParameter(k, doc.Name); err == nil {
		return model.Parameter{}, model.NameTaken("parameter", doc.Name)
	}

	if err := checkParameter(k, &doc, &jsonschema.Checker{}); err != nil {
		return model.Parameter{}, err
	}

	*k.ParameterList() = append(*k.ParameterList(), clearParameter(doc, 1))
	if err := putParameters(tx, k, doc.Key); err != nil {
		return model.Parameter{}, err
	}

	return document.Parameter(tx, orgID, ofID, doc.Name, lookup.Show{})
}

// putParameters stores a row whose parameters with the given keys changed, and runs the handlers.
func putParameters(tx *state.Tx, k model.TemplatedRow, keys ...string) error {
	all := model.Owner{Level: model.LevelOrganization, OrgID: k.Base().OrgID, ID: k.Base().OrgID}
	return withHandlers(tx, all, keys, Trigger{Handlers: true}, func() error { return putTemplated(tx, k) })
}

// UpdateParameter changes a parameter. Handlers for its key run where the default applies and changes. A masked secret
// default keeps its value; if the schema changes, the default has to be sent, so that nobody can reveal a secret or
// guess it from what the schema accepts. Errors: NotFound, Invalid, Conflict.
func UpdateParameter(tx *state.Tx, orgID, ofID, name string, patch []byte) (model.Parameter, error) {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.Parameter{}, err
	}

	p, err := document.FindParameter(k, name)
	if err != nil {
		return model.Parameter{}, err
	}

	doc, err := model.Merge(*p, patch)
	if err != nil {
		return model.Parameter{}, err
	}

	if err := keepSecretDefault(&doc, p, model.Sends(patch, "value")); err != nil {
		return model.Parameter{}, err
	}

	if doc.Name != name {
		if _, err := document.FindParameter(k, doc.Name); err == nil {
			return model.Parameter{}, model.NameTaken("parameter", doc.Name)
		}

		k.State().Parameters[doc.Name] = k.State().Parameters[name]
	}

	if err := checkParameter(k, &doc, &jsonschema.Checker{}); err != nil {
		return model.Parameter{}, err
	}

	key := p.Key
	*p = clearParameter(doc, p.Version+1)
	if err := putParameters(tx, k, key, doc.Key); err != nil {
		return model.Parameter{}, err
	}

	return document.Parameter(tx, orgID, ofID, doc.Name, lookup.Show{})
}

// keepSecretDefault puts back the secrets of a default that are masked, or all if no default was sent. Error: Invalid,
// if they would not stay secret, or if the schema changes: whether the default matches would reveal something of it.
func keepSecretDefault(doc, old *model.Parameter, sent bool) error {
	previous := model.ParseSecrecy(old.Schema)
	if previous == nil || len(old.Value) == 0 {
		return nil
	}

	if !sent {
		doc.Value = previous.Mask(old.Value)
	}

	value, kept, err := previous.Unmask(doc.Value, old.Value)
	switch {
	case err != nil:
		return model.Errorf(model.Invalid, "parameter %q: %v", old.Name, err)
	case !kept:
		return nil
	case !model.ParseSecrecy(doc.Schema).Covers(previous):
		return model.Errorf(model.Invalid, "parameter %q is secret: to make it public, send a value with the new schema",
			old.Name)
	case !sameJSON(doc.Schema, old.Schema):
		return model.Errorf(model.Invalid, "parameter %q has a secret default: to change the schema, send a default too",
			old.Name)
	}

	doc.Value = value
	return nil
}

// DeleteParameter deletes a parameter. Errors: NotFound, Conflict (locked).
func DeleteParameter(tx *state.Tx, orgID, ofID, name string) error {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	p, err := document.FindParameter(k, name)
	if err != nil {
		return err
	}

	key := p.Key
	*k.ParameterList() = slices.DeleteFunc(*k.ParameterList(), func(o model.Parameter) bool { return o.Name == name })
	return putParameters(tx, k, key)
}
