package document

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DescribeFile returns the API document of a file that belongs to k, an application, platform or distribution. The
// files of platforms and distributions always include their delimiter, as section 3.4 of docs/reference/api-contract.md
// requires.
func DescribeFile(k model.TemplatedRow, f *model.File) model.File {
	doc := *f
	st := k.State().Files[f.Name]
	doc.UUID = k.State().FileID(f.Name)
	doc.Version = st.Version
	if _, app := k.(*model.ApplicationRow); !app && doc.Delimiter == nil {
		start, end := f.Marks()
		doc.Delimiter = &model.Delimiter{Start: start, End: end}
	}

	return doc
}

// Files returns the files of the application, platform or distribution with the ID ofID, in order. It returns a
// NotFound error if there is no such object.
func Files(r state.Reader, orgID, ofID string) ([]model.File, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return nil, err
	}

	return fileDocs(k), nil
}

// File returns one file of the application, platform or distribution with the ID ofID, or a NotFound error.
func File(r state.Reader, orgID, ofID, name string) (model.File, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return model.File{}, err
	}

	f, err := lookup.FindFile(k, name)
	if err != nil {
		return model.File{}, err
	}

	return DescribeFile(k, f), nil
}

// parameterDoc returns the API document of a parameter. If show hides secrets, a secret default is masked. The
// parameter is never omitted as a secret setting would be, because only its value is secret.
func parameterDoc(k model.TemplatedRow, p *model.Parameter, show lookup.Show) model.Parameter {
	doc := *p
	if secrecy := model.ParseSecrecy(doc.Schema); secrecy != nil && len(doc.Value) > 0 {
		if show.NoSecret || show.Obfuscate {
			doc.Value = secrecy.Mask(doc.Value)
		} else {
			show.NoteClear()
		}
	}

	doc.UUID = k.State().Parameters[p.Name].ID
	return doc
}

// FindParameter returns a parameter of a templated object by its name. It can return a NotFound error.
func FindParameter(k model.TemplatedRow, name string) (*model.Parameter, error) {
	list := *k.ParameterList()
	for i := range list {
		if list[i].Name == name {
			return &list[i], nil
		}
	}

	return nil, model.Errorf(model.NotFound, "%s %q has no parameter %q", k.Table(), k.Base().Name, name)
}

// Parameters returns the parameters of the application, platform or distribution with the ID ofID, in order. show
// decides whether secret defaults are masked. It returns a NotFound error if there is no such object.
func Parameters(r state.Reader, orgID, ofID string, show lookup.Show) ([]model.Parameter, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return nil, err
	}

	return parameterDocs(k, show), nil
}

// Parameter is like Parameters, but returns one parameter. It finds the parameter by its name, not by its key.
func Parameter(r state.Reader, orgID, ofID, name string, show lookup.Show) (model.Parameter, error) {
	k, err := lookup.TemplatedByID(r, orgID, ofID)
	if err != nil {
		return model.Parameter{}, err
	}

	p, err := FindParameter(k, name)
	if err != nil {
		return model.Parameter{}, err
	}

	return parameterDoc(k, p, show), nil
}

// fileDocs returns the API documents of all files of k. The result is never nil.
func fileDocs(k model.TemplatedRow) []model.File {
	docs := []model.File{}
	for _, file := range *k.FileList() {
		docs = append(docs, DescribeFile(k, &file))
	}

	return docs
}

// parameterDocs returns the API documents of all parameters of k. The result is never nil.
func parameterDocs(k model.TemplatedRow, show lookup.Show) []model.Parameter {
	docs := []model.Parameter{}
	for _, param := range *k.ParameterList() {
		docs = append(docs, parameterDoc(k, &param, show))
	}

	return docs
}

// maxInlineBytes limits the content that AddContents adds, so that a client can send the document back in a request.
const maxInlineBytes = 512 << 10

// AddContents inlines the contents of an application's files in its document. It skips content that is not text
// or that would exceed maxInlineBytes.
func AddContents(r state.Reader, a *model.ApplicationRow, doc *model.Application) {
	room := maxInlineBytes
	doc.Files = slices.Clone(doc.Files) // The slice is shared with the stored row.
	for i := 0; i < len(doc.Files) && room > 0 && !a.Document.Behavior.SeparateParts; i++ {
		f := &doc.Files[i]
		if a.Files[f.Name].Content != "" {
			// A client would send missing content back as an empty file.
			content, err := plan.LoadContent(r, a, f.Name)
			room -= len(content)
			if err == nil && room > 0 && plan.IsText(content) {
				f.Content = new(string(content))
			}
		}
	}
}
