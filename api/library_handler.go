package api

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/library"
)

// libraryEndpoints serves Muster's built-in library of applications under the routes of ComodIT's store. A "purchase"
// is a copy of a library application in the organization, marked by CopyOf, and has no row of its own.
func libraryEndpoints() map[string]endpoint {
	return map[string]endpoint{
		// Some parameters are secret, but their defaults are public.
		"store.list": {secrets: marksSecrets, read: listLibrary},
		"store.show": {
			secrets: marksSecrets,
			read:    func(c *call, _ state.Reader, _ scope) (any, error) { return libraryDoc(c.params["uuid"]) },
		},
		"purchased.list": reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			var docs []spec.Purchased
			for _, row := range lookup.All[model.ApplicationRow](r, at.org.ID) {
				// An error means that the application is not a copy from the library.
				if doc, err := libraryCopyDoc(r, at, row); err == nil {
					docs = append(docs, doc)
				}
			}

			return list(docs), nil
		}),
		"purchased.show": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			row, err := libraryCopy(c, r, at)
			if err != nil {
				return nil, err
			}

			return libraryCopyDoc(r, at, row)
		}),
		"purchased.create": creating(model.PermEdit, noSecrets,
			withBody(func(_ *call, tx *state.Tx, at scope, doc spec.Purchased) (any, error) {
				app, err := library.Get(doc.Published)
				if err != nil {
					return nil, model.Errorf(model.Invalid, "published: %v", err)
				}

				row, err := addFromLibrary(tx, at, app, cmp.Or(doc.Name, app.Name))
				if err != nil {
					return nil, err
				}

				return libraryCopyDoc(tx, at, row)
			})),
		"purchased.update": changing(model.PermEdit, noSecrets, withBody(pullFromLibrary)),
	}
}

func listLibrary(c *call, _ state.Reader, _ scope) (any, error) {
	var docs []spec.Published
	switch filter := c.query.Get("filter"); {
	case filter == "private":
		return list(docs), nil
	case !slices.Contains([]string{"", "public", "featured"}, filter):
		return nil, model.Errorf(model.Invalid, "filter is %.40q: use public, featured or private", filter)
	}

	for _, name := range library.Names() {
		doc, err := libraryDoc(name)
		if err != nil {
			return nil, err
		}

		doc.Source = ""
		docs = append(docs, doc)
	}

	return list(docs), nil
}

func libraryDoc(name string) (spec.Published, error) {
	app, err := library.Get(name)
	if err != nil {
		return spec.Published{}, err
	}

	doc, err := app.Document()
	return spec.Published{
		UUID:          app.ID(),
		Name:          app.Name,
		Description:   doc.Description,
		Documentation: app.Guide(),
		Definition:    model.ToJSON(doc),
		Source:        app.Text(),
		Tested:        library.Systems(&doc, systems.Tested),
		Expected:      library.Systems(&doc, systems.Expected),
		Publisher:     spec.Publisher{CompanyName: "Muster"},
		Authorized:    []string{},
	}, err
}

// libraryCopyDoc describes a copy from the library. It returns a NotFound error for other applications.
func libraryCopyDoc(r state.Reader, at scope, row *model.ApplicationRow) (spec.Purchased, error) {
	app, outdated, err := library.Origin(&row.Document)
	if err != nil {
		return spec.Purchased{}, err
	}

	state.Admit(r, at.org.ID)
	doc := row.Document
	document.AddContents(r, row, &doc)
	return spec.Purchased{
		UUID:      row.ID,
		Name:      row.Name,
		Published: app.ID(),
		Library:   app.Name,
		CanPull:   outdated,
		Edited:    library.IsEdited(&doc),
	}, nil
}

// libraryCopy returns the application whose id or name is in the path.
func libraryCopy(c *call, r state.Reader, at scope) (*model.ApplicationRow, error) {
	if row, err := lookup.ByID[model.ApplicationRow](r, at.org.ID, c.params["uuid"]); err == nil {
		return row, nil
	}

	return lookup.ByName[model.ApplicationRow](r, at.org.ID, c.params["uuid"])
}

func addFromLibrary(tx *state.Tx, at scope, app library.Application, name string) (*model.ApplicationRow, error) {
	doc, err := app.Document()
	if err != nil {
		return nil, err
	}

	doc.Name = name
	return orchestrate.CreateApplication(tx, at.org.ID, doc)
}

func isOnlyInLibrary(r state.Reader, at scope, name string) bool {
	_, err := lookup.ByName[model.ApplicationRow](r, at.org.ID, name)
	return err != nil && slices.Contains(library.Names(), name)
}

// addIfMissing copies each named application from the library if the organization lacks it and the query has
// library=true.
func addIfMissing(c *call, tx *state.Tx, at scope, names ...string) error {
	for _, name := range library.Names() {
		if !c.flag("library", false) || !slices.Contains(names, name) || !isOnlyInLibrary(tx, at, name) {
			continue
		}

		if !at.grants.At("", "").Has(model.PermEdit) {
			return model.Errorf(model.Forbidden, "only the library has the application %q, and your groups do not allow "+
				"adding it: ask for muster library add %[1]s", name)
		}

		app, err := library.Get(name)
		if err != nil {
			return err
		}

		if _, err := addFromLibrary(tx, at, app, name); err != nil {
			return err
		}
	}

	return nil
}

// pullFromLibrary updates an organization's copy of a built-in library application to the library's version. The copy
// keeps its name and its drift rule, which says how to treat changes made on machines. If the copy was edited, it
// returns a Conflict error unless the update is forced. An unedited, current copy is returned unchanged.
func pullFromLibrary(c *call, tx *state.Tx, at scope, pull spec.Pull) (any, error) {
	row, err := libraryCopy(c, tx, at)
	if err != nil {
		return nil, err
	}

	old, err := libraryCopyDoc(tx, at, row)
	if err != nil || (!old.Edited && !old.CanPull) {
		return old, err
	}

	if old.Edited && !pull.ForceUpdate {
		return nil, model.Errorf(model.Conflict, "application %q was edited, and an update would overwrite that: "+
			"move the edits into settings, or pass --force (forceUpdate)", row.Name)
	}

	// This cannot fail, because libraryCopyDoc has just found the application.
	app, _ := library.Get(old.Library)
	doc, err := app.Document()
	if err != nil {
		return nil, err
	}

	doc.Name = row.Name
	doc.DriftRule = row.Document.DriftRule

	// With Handlers, the hosts that have the application receive the changed files and run its handlers.
	row, err = orchestrate.WriteApplication(tx, at.org.ID, row.ID, model.ToJSON(doc), delivery.Trigger{Handlers: true})
	if err != nil {
		return nil, err
	}

	return libraryCopyDoc(tx, at, row)
}
