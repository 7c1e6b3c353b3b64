package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxPreviewBytes is how many bytes of contents PreviewApplication renders.
const maxPreviewBytes = 4 << 20

// PreviewApplication returns an application as a host would receive it, whether or not it is installed there: with the
// templates in its fields evaluated, with the values of its parameters, and with rendered contents and attributes.
// Secrets, and settings that the permission check see hides, are masked.
//
// If draft is not nil, it replaces the stored document, and its files without inline content use the stored content. It
// can fail with a NotFound, Invalid or TooLarge error.
func PreviewApplication(
	r state.Reader, host *model.HostRow, name string, draft *model.Application, see resolve.See,
) (model.Application, error) {
	app, err := draftRow(r, host.OrgID, name, draft)
	if err != nil {
		return model.Application{}, err
	}

	owner := lookup.OwnerOf(host)
	if installed, ok := state.Find[model.InstallationRow](r, model.InstallationOf(host.ID, app.ID)); ok {
		owner = lookup.OwnerOf(installed)
	}

	chain := resolve.ListedChain(r, owner)
	chain.Templated = app

	// Installing the application would generate its missing secrets, so use masks in their place.
	chain.AssumeGenerated(r, host)
	expanded, err := expandFor(r, host, app, chain, see)
	if err != nil {
		return model.Application{}, err
	}

	renderer, vars := resolveChain(r, host.OrgID, chain, func(o model.Owner, secret bool) bool {
		return !secret && see(o, false)
	})
	renderer.load(host, vars)
	renderer.afterFields(expanded)

	doc := previewDocument(expanded.Document, vars)
	size := 0
	for i := range doc.Files {
		file := &doc.Files[i]
		if err := renderer.inlineContent(expanded, file); err != nil {
			return doc, model.InvalidAt(declaredFilePath(&app.Document, file)+".content",
				"application %s: file %s on %s: %v", app.Name, file.Name, host.Name, err).AtLine(TemplateLine(err))
		}

		size += len(*cmp.Or(file.Content, new(string)))
		if size > maxPreviewBytes {
			return doc, model.Errorf(model.TooLarge,
				"the files have more than %d bytes: render them one by one with muster app render", maxPreviewBytes)
		}
	}

	// Entries are the items of the application's "resources" list, such as cron jobs.
	for i := range doc.Entries {
		entry := &doc.Entries[i]
		want, _ := resourcetype.ParseObject(entry.Attributes) // Validate has checked them
		if _, _, err := renderer.entry(entry, want); err != nil {
			return doc, model.InField(declaredEntryPath(&app.Document, entry)+".attributes",
				fmt.Errorf("application %s: %s on %s: %w", app.Name, entry.Label(), host.Name, err))
		}

		entry.Attributes = model.ToJSON(want)
	}

	return doc, nil
}

// declaredFilePath returns the path of the declaration in doc from which a file was expanded.
func declaredFilePath(doc *model.Application, file *model.File) string {
	return model.ItemPath("files", slices.IndexFunc(doc.Files, func(f model.File) bool {
		return f.Name == file.Name || f.Name == model.InstanceOf(file.Name)
	}))
}

// declaredEntryPath is like declaredFilePath for an item of "resources".
func declaredEntryPath(doc *model.Application, entry *model.Entry) string {
	return model.ItemPath("resources", slices.IndexFunc(doc.Entries, func(e model.Entry) bool {
		hasName := e.Name == entry.Name || e.Name == model.InstanceOf(entry.Name)
		return hasName && e.Type == entry.Type
	}))
}

// previewDocument returns a copy of a shared document whose files and entries may be modified. Passwords are masked,
// and parameters have their values from vars.
func previewDocument(doc model.Application, vars variables) model.Application {
	doc.Files = slices.Clone(doc.Files)
	doc.Entries = slices.Clone(doc.Entries)
	doc.Parameters = slices.Clone(doc.Parameters)
	doc.Behavior = model.Behavior{}
	doc.Users = slices.Clone(doc.Users)
	for i, u := range doc.Users {
		if u.Password != "" {
			doc.Users[i].Password = model.MaskText
		}
	}

	for i := range doc.Parameters {
		doc.Parameters[i].Value = vars[doc.Parameters[i].Key]
	}

	return doc
}

// draftRow returns the application to preview. A draft is a document that the user has not saved. If draft is nil, that
// is the stored application called name. Otherwise it is a validated, temporary row for the draft, which takes over the
// ID and uploaded files of the stored application, if there is one.
func draftRow(r state.Reader, orgID, name string, draft *model.Application) (*model.ApplicationRow, error) {
	if draft == nil {
		return lookup.ByName[model.ApplicationRow](r, orgID, name)
	}

	app := &model.ApplicationRow{Document: *draft}
	app.Object = model.NewObject(orgID, orgID, draft.Name)
	app.Files = map[string]model.FileState{}
	if stored, err := lookup.ByName[model.ApplicationRow](r, orgID, cmp.Or(name, draft.Name)); err == nil {
		app.ID = stored.ID
		maps.Copy(app.Files, stored.Files)
		app.Document.Parameters = withEmptyDefaults(draft.Parameters, &stored.Document)
	}

	// Inline content is not stored, but a file needs a digest to count as having content.
	for _, f := range draft.Files {
		if f.Content != nil {
			app.Files[f.Name] = model.FileState{Content: state.Digest([]byte(*f.Content))}
		}
	}

	if err := app.Check(); err != nil {
		return nil, err
	}

	return app, CheckApplication(r, app)
}

// withEmptyDefaults returns the parameters of a draft, with "" restored wherever a mask stands for a stored empty
// default, because conditions can test whether a secret is empty. Other masks stay, so that a draft reveals no secret.
func withEmptyDefaults(parameters []model.Parameter, stored *model.Application) []model.Parameter {
	parameters = slices.Clone(parameters)
	for i, p := range parameters {
		if old := stored.Parameter(p.Key); old != nil && string(p.Value) == lookup.Mask && string(old.Value) == `""` {
			parameters[i].Value = old.Value
		}
	}

	return parameters
}

// inlineContent sets the content of a file to its rendering, or to nil if it is binary.
func (re *Renderer) inlineContent(app *model.ApplicationRow, f *model.File) error {
	if f.Content == nil {
		content, _, err := re.file(app, f)
		if IsText(content) && app.Files[f.Name].Content != "" {
			f.Content = new(string(content))
		}

		return err
	}

	if f.Verbatim() {
		return nil
	}

	p := re.parseOnce(parsedKeyOf(app, f), func() parsed { return parseContent(re.r, re.orgID, f, []byte(*f.Content)) })
	if p.err != nil {
		return p.err
	}

	re.bound = model.BindingOf(f)
	text, _, err := re.render(p.template)
	f.Content = &text
	return err
}
