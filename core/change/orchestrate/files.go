package orchestrate

import (
	"encoding/json"
	"iter"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The functions in this file apply to applications, platforms and distributions. ofID is the id of one of them.

// clearFile removes the fields that only the server sets.
func clearFile(doc model.File) model.File {
	a := model.Application{Files: []model.File{doc}}
	a.ClearServerFields()
	return a.Files[0]
}

// CreateFile adds a file to an application, platform or distribution. Hosts normally receive the file only once its
// content is uploaded. It can fail with a NotFound or Invalid error, or a Conflict error if the name is taken or the
// object is locked.
func CreateFile(tx *state.Tx, orgID, ofID string, doc model.File) (model.File, error) {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.File{}, err
	}

	if model.FileNamed(k, doc.Name) != nil {
		return model.File{}, model.NameTaken("file", doc.Name)
	}

	*k.FileList() = append(*k.FileList(), clearFile(doc))

	isFirstWrite := !delivery.HasUndelivered(tx)
	if err := putTemplated(tx, k); err != nil {
		return model.File{}, err
	}

	// Clients upload the content in their next request, and hosts must not get an empty file in between.
	if _, ok := k.(*model.ApplicationRow); ok && isFirstWrite && doc.Content == nil && doc.NeedsContent() {
		delivery.MarkIncomplete(tx, orgID)
	}

	return document.DescribeFile(k, model.FileNamed(k, doc.Name)), nil
}

// UpdateFile applies a JSON patch to the definition of a file in the application, platform or distribution with the id
// ofID. A renamed file keeps its content, and handlers that refer to it are updated. It can fail with a NotFound error,
// an Invalid error if the patch is invalid or the content is not a valid template with the new delimiter, or a Conflict
// error if the name is taken or the object is locked.
func UpdateFile(tx *state.Tx, orgID, ofID, name string, patch []byte) (model.File, error) {
	object, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.File{}, err
	}

	file, err := lookup.FindFile(object, name)
	if err != nil {
		return model.File{}, err
	}

	doc, err := model.Merge(*file, patch)
	if err != nil {
		return model.File{}, err
	}

	for _, field := range []*json.RawMessage{&doc.When, &doc.Each} {
		if string(*field) == "null" { // null clears a field, but a RawMessage keeps it as literal text
			*field = nil
		}
	}

	fileState := object.State().Files[name]
	fileState.Version++
	if doc.Name != name {
		if model.FileNamed(object, doc.Name) != nil {
			return model.File{}, model.NameTaken("file", doc.Name)
		}

		delete(object.State().Files, name)
		if app, ok := object.(*model.ApplicationRow); ok {
			renameInHandlers(&app.Document, name, doc.Name)
		}
	}

	// The content stays, but the patch may have changed the delimiter with which it is parsed.
	if err := plan.CheckTemplate(tx, orgID, &doc, contentOf(tx, orgID, fileState)); err != nil {
		return model.File{}, err
	}

	*file = clearFile(doc)
	object.State().Files[doc.Name] = fileState
	if err := putTemplated(tx, object); err != nil {
		return model.File{}, err
	}

	return document.DescribeFile(object, file), nil
}

func contentOf(r state.Reader, orgID string, st model.FileState) []byte {
	if st.Content == "" {
		return nil
	}

	content, _ := state.Content(r, orgID, st.Content)
	return content
}

// DeleteFile deletes a file, also from the hosts with its application unless another application declares it. It can
// fail with a NotFound error, or a Conflict error if a handler names it or it is locked.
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
	return putTemplated(tx, k)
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

// FileContent returns the uploaded content of a file; it is empty before the first upload (contract section 4.5). It
// can fail with a NotFound error, or a Conflict error if the content has gone missing.
func FileContent(r state.Reader, orgID, ofID, name string) ([]byte, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return nil, err
	}

	if _, err := lookup.FindAnyFile(k, name); err != nil {
		return nil, err
	}

	content, err := plan.LoadContent(r, k, name)
	if err != nil {
		return nil, model.Errorf(model.Conflict, "file %q: %v", name, err)
	}

	return content, nil
}

// PutFileContent replaces a file's content. It can fail with a NotFound or TooLarge error, an Invalid error with line
// and column if the template is invalid, or a Conflict error if the object is locked.
func PutFileContent(tx *state.Tx, orgID, ofID, name string, content []byte) error {
	return PutFileContents(tx, orgID, ofID, maps.All(map[string][]byte{name: content}))
}

// PutFileContents replaces the content of several files of the application, platform or distribution with the id ofID.
// contents yields pairs of name and content. Each host with the application receives at most one change. If no content
// differs from what is stored, nothing is written. It returns the same errors as PutFileContent.
func PutFileContents(tx *state.Tx, orgID, ofID string, contents iter.Seq2[string, []byte]) error {
	object, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	changed := false
	for name, content := range contents {
		file, err := lookup.FindFile(object, name)
		if err != nil {
			return err
		}

		if err := plan.CheckTemplate(tx, orgID, file, content); err != nil {
			return err
		}

		fileState := object.State().Files[name]
		if fileState.Content == state.Digest(content) {
			continue
		}

		if fileState.Content, err = state.PutContent(tx, orgID, content); err != nil {
			return err
		}

		fileState.Version++
		changed = true
		object.State().Files[name] = fileState
		object.Base().Version++
	}

	if !changed {
		return nil
	}

	return storeTemplated(tx, object) // the document has not changed, so skip its validation
}

// clearParameter removes the fields that only the server sets.
func clearParameter(doc model.Parameter, version int) model.Parameter {
	a := model.Application{Parameters: []model.Parameter{doc}}
	a.ClearServerFields()
	a.Parameters[0].Version = version
	return a.Parameters[0]
}

// CreateParameter adds a parameter to an application, platform or distribution. It can fail with a NotFound or Invalid
// error, or a Conflict error if the name is taken or the object is locked.
func CreateParameter(tx *state.Tx, orgID, ofID string, doc model.Parameter) (model.Parameter, error) {
	object, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.Parameter{}, err
	}

	if a, ok := object.(*model.ApplicationRow); ok && !a.Document.Behavior.SeparateParts && doc.Name == "" {
		doc.Name = doc.Key
	}

	if _, err := document.FindParameter(object, doc.Name); err == nil {
		return model.Parameter{}, model.NameTaken("parameter", doc.Name)
	}

	if err := CheckParameter(object, &doc, schemaChecker(tx, object.Base().OrgID)); err != nil {
		return model.Parameter{}, err
	}

	if sendsSecretDefault(&doc, nil) {
		stampTemplated(tx, object)
	}

	*object.ParameterList() = append(*object.ParameterList(), clearParameter(doc, 1))
	if err := putTemplated(tx, object); err != nil {
		return model.Parameter{}, err
	}

	return document.Parameter(tx, orgID, ofID, doc.Name, lookup.Show{})
}

// UpdateParameter applies a JSON patch to a parameter of the application, platform or distribution with the id ofID. A
// secret default that is omitted or sent masked keeps its value, unless the schema changes: see keepSecretDefault. It
// can fail with a NotFound or Invalid error, or a Conflict error if the name is taken or the object is locked.
func UpdateParameter(tx *state.Tx, orgID, ofID, name string, patch []byte) (model.Parameter, error) {
	object, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return model.Parameter{}, err
	}

	param, err := document.FindParameter(object, name)
	if err != nil {
		return model.Parameter{}, err
	}

	doc, err := model.Merge(*param, patch)
	if err != nil {
		return model.Parameter{}, err
	}

	// Marking a public default as secret is as good as sending it.
	isSent := model.Sends(patch, "value")
	if (isSent || model.ParseSecrecy(param.Schema) == nil) && sendsSecretDefault(&doc, param) {
		stampTemplated(tx, object)
	}

	if err := keepSecretDefault(&doc, param, isSent); err != nil {
		return model.Parameter{}, err
	}

	if doc.Name != name {
		if _, err := document.FindParameter(object, doc.Name); err == nil {
			return model.Parameter{}, model.NameTaken("parameter", doc.Name)
		}

		// Carry the parameter's id over to the new name.
		object.State().Parameters[doc.Name] = object.State().Parameters[name]
	}

	if err := CheckParameter(object, &doc, schemaChecker(tx, object.Base().OrgID)); err != nil {
		return model.Parameter{}, err
	}

	// If the key changes, values can change under both the old and the new key.
	*param = clearParameter(doc, param.Version+1)
	if err := putTemplated(tx, object); err != nil {
		return model.Parameter{}, err
	}

	return document.Parameter(tx, orgID, ofID, doc.Name, lookup.Show{})
}

// keepSecretDefault restores the masked parts of a parameter's default from old, because clients send back the masks
// that the API shows in place of secrets. If sent is false, the request had no default, and all of it is restored. It
// returns Invalid if a restored secret would become public. It also returns Invalid if the schema changes, because
// whether the secret matches a new schema would reveal something about it.
func keepSecretDefault(doc, old *model.Parameter, sent bool) error {
	secrecy := model.ParseSecrecy(old.Schema)

	// The old default has no secret parts, so there is nothing to restore.
	if secrecy == nil || len(old.Value) == 0 {
		return nil
	}

	if !sent {
		doc.Value = secrecy.Mask(old.Value)
	}

	value, restored, err := secrecy.Unmask(doc.Value, old.Value)
	switch {
	case err != nil:
		return model.Errorf(model.Invalid, "parameter %q: %v", old.Name, err)
	case !restored:
		return nil
	case !model.ParseSecrecy(doc.Schema).Covers(secrecy):
		return model.Errorf(model.Invalid, "parameter %q is secret: to make it public, send a value with the new schema",
			old.Name)
	case !model.IsSameJSON(doc.Schema, old.Schema):
		return model.Errorf(model.Invalid, "parameter %q has a secret default: to change the schema, send a default too",
			old.Name)
	}

	doc.Value = value
	return nil
}

// DeleteParameter deletes a parameter. It can fail with a NotFound error, or a Conflict error if the object is locked.
func DeleteParameter(tx *state.Tx, orgID, ofID, name string) error {
	k, err := editTemplated(tx, orgID, ofID)
	if err != nil {
		return err
	}

	_, err = document.FindParameter(k, name)
	if err != nil {
		return err
	}

	*k.ParameterList() = slices.DeleteFunc(*k.ParameterList(), func(o model.Parameter) bool { return o.Name == name })
	return putTemplated(tx, k)
}
