package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// storeInlineContents moves inline file content out of an application's document, and stores it like uploaded content.
// The caller must have validated it.
func storeInlineContents(tx *state.Tx, a *model.ApplicationRow) (err error) {
	for i := range a.Document.Files {
		f := &a.Document.Files[i]
		if f.Content == nil {
			continue
		}

		st := a.Files[f.Name]
		if content := []byte(*f.Content); st.Content != state.Digest(content) {
			if st.Content, err = state.PutContent(tx, a.OrgID, content); err != nil {
				return err
			}

			st.Version++
		}

		a.Files[f.Name] = st
		f.Content = nil
	}

	return nil
}

// prepareFiles prepares the files in doc to replace the application's current ones. It increments the version of each
// changed file, and validates what changed. It can fail with an Invalid error.
func prepareFiles(tx *state.Tx, app *model.ApplicationRow, doc *model.Application) error {
	old := map[string]model.File{}
	for _, f := range app.Document.Files {
		old[f.Name] = f
	}

	for i, f := range doc.Files {
		previous, had := old[f.Name]
		inline := f.Content != nil

		// f is a copy. Compare only the definition, because storeInlineContents handles the content later.
		f.Content = nil
		if !had || model.IsSameJSON(model.ToJSON(previous), model.ToJSON(f)) {
			continue
		}

		fileState := app.Files[f.Name]
		fileState.Version++
		app.Files[f.Name] = fileState

		// The stored content stays, but has to be valid with a delimiter that may have changed.
		if !inline {
			if err := plan.CheckTemplate(tx, app.OrgID, &f, contentOf(tx, app.OrgID, fileState)); err != nil {
				return model.InField(model.ItemPath("files", i), err)
			}
		}
	}

	// A large application stores its files in pages of consecutive numbers, so the numbers have to follow the new
	// order.
	if !slices.IsSortedFunc(doc.Files, func(f, g model.File) int { return position(app, f) - position(app, g) }) {
		renumberFiles(app, doc.Files)
	}

	return nil
}

// position returns the number of a file. New ones come last.
func position(a *model.ApplicationRow, f model.File) int {
	if st, ok := a.Files[f.Name]; ok {
		return st.Number
	}

	return a.LastFile + 1
}

// renumberFiles assigns new, ascending numbers to files. It does nothing if they are too few to be stored in pages.
func renumberFiles(a *model.ApplicationRow, files []model.File) {
	if len(files) <= pageSize {
		return
	}

	for _, f := range files {
		st := a.Files[f.Name]
		a.LastFile++
		st.Number = a.LastFile
		st.Version = max(st.Version, 1)
		a.Files[f.Name] = st
	}
}

// prepareParameters is like prepareFiles for the parameters, and also restores masked defaults. isSent is false if doc
// has the stored parameters, because the request has omitted them.
func prepareParameters(tx *state.Tx, a *model.ApplicationRow, doc *model.Application, isSent bool) error {
	checker := schemaChecker(tx, a.OrgID)
	for i := range doc.Parameters {
		p := &doc.Parameters[i]
		p.Version = 1
		old := a.Document.Parameter(p.Key)
		isStamped := isSent && sendsSecretDefault(p, old) && stampTemplated(tx, a)
		if old != nil {
			if err := keepSecretDefault(p, old, true); err != nil {
				return err
			}

			p.Version = old.Version
			if isStamped || !model.IsSameJSON(model.ToJSON(p), model.ToJSON(old)) {
				p.Version++
			}
		}

		if err := CheckParameter(&model.ApplicationRow{Document: *doc}, p, checker); err != nil {
			return model.InField(model.ItemPath("parameters", i), err)
		}
	}

	return nil
}
