package api

import (
	"reflect"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library"
)

// namedApplication returns the application that the path names.
func namedApplication(c *call, r state.Reader, at scope) (*model.ApplicationRow, error) {
	return lookup.ByName[model.ApplicationRow](r, at.org.ID, c.params["app"])
}

// applicationEndpoints returns the endpoints for applications. Everyone who can see the organization can see its
// applications.
func applicationEndpoints() map[string]endpoint {
	all := objects[model.ApplicationRow, model.Application, *model.ApplicationRow]{
		read:    model.PermVisit,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc: func(c *call, r state.Reader, at scope, row *model.ApplicationRow) model.Application {
			doc := document.Application(r, row, c.showOptions(at.permissions))
			if c.route.Name == "applications.show" && c.flag("contents", false) && at.permissions.Has(model.PermView) {
				document.AddContents(r, row, &doc)
				doc = withoutUnknownFields(doc)
			}

			// For a copy of a built-in library application, set the fields by which ComodIT's client offers an update. Origin
			// fails for all other applications.
			if _, outdated, err := library.Origin(&doc); err == nil {
				doc.SetPurchased(outdated)
			}

			return doc
		},
		create: created(orchestrate.CreateApplication),
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.ApplicationRow, error) {
			// With parts=true, the update also replaces the files and parameters, which otherwise have routes of their own.
			if c.route.HasQuery("parts") && c.flag("parts", false) {
				return orchestrate.WriteApplication(tx, at.org.ID, id, c.body, c.trigger())
			}

			return orchestrate.UpdateApplication(tx, at.org.ID, id, c.body, c.trigger())
		},
		remove:  orchestrate.DeleteApplication,
		copying: model.PermEdit,
		clone:   orchestrate.CloneApplication,
		lock:    orchestrate.LockApplication,
	}.endpoints()

	// An application's document can list thousands of files.
	for name, e := range all {
		if e.body == objectBody {
			e.body = largeBody
			all[name] = e
		}
	}

	return all
}

// fileEndpoints returns the endpoints for the template files and the picture of an application, a platform or a
// distribution.
func fileEndpoints() map[string]endpoint {
	upload := func(body bodyKind, put func(c *call, tx *state.Tx, owner fileOwner) error) endpoint {
		return endpoint{
			need:    model.PermEdit,
			body:    body,
			secrets: noSecrets,
			write: withTemplated(func(c *call, tx *state.Tx, owner fileOwner) (any, error) {
				return nil, put(c, tx, owner)
			}),
		}
	}

	return map[string]endpoint{
		"files.list": reading(model.PermView, noSecrets,
			withTemplated(func(_ *call, r state.Reader, owner fileOwner) (any, error) {
				files, err := document.Files(r, owner.orgID, owner.objectID)
				return list(files), err
			})),
		"files.create": creating(model.PermEdit, noSecrets,
			withTemplated(withBody(func(_ *call, tx *state.Tx, owner fileOwner, doc model.File) (any, error) {
				return orchestrate.CreateFile(tx, owner.orgID, owner.objectID, doc)
			}))),
		"files.show": reading(model.PermView, noSecrets,
			withTemplated(func(c *call, r state.Reader, owner fileOwner) (any, error) {
				return document.File(r, owner.orgID, owner.objectID, c.params["file"])
			})),
		"files.update": changing(model.PermEdit, noSecrets,
			withTemplated(func(c *call, tx *state.Tx, owner fileOwner) (any, error) {
				return orchestrate.UpdateFile(tx, owner.orgID, owner.objectID, c.params["file"], c.body)
			})),
		"files.delete": acting(model.PermEdit, noSecrets,
			withTemplated(func(c *call, tx *state.Tx, owner fileOwner) (any, error) {
				return nil, orchestrate.DeleteFile(tx, owner.orgID, owner.objectID, c.params["file"])
			})),
		"files.content.show": reading(model.PermView, noSecrets,
			withTemplated(func(c *call, r state.Reader, owner fileOwner) (any, error) {
				b, err := orchestrate.FileContent(r, owner.orgID, owner.objectID, c.params["file"])
				return raw(b), err
			})),
		"files.content.set": upload(uploadBody, func(c *call, tx *state.Tx, owner fileOwner) error {
			return orchestrate.PutFileContent(tx, owner.orgID, owner.objectID, c.params["file"], c.body)
		}),
		"thumb.show": reading(model.PermView, noSecrets,
			withTemplated(func(c *call, r state.Reader, owner fileOwner) (any, error) {
				b, err := orchestrate.Thumb(r, owner.orgID, owner.objectID)
				if model.CodeOf(err) == model.NotFound && c.flag("or_empty", false) { // browsers log each 404 as an error
					err = nil
				}

				return raw(b), err
			})),
		"thumb.set": upload(pictureBody, func(c *call, tx *state.Tx, owner fileOwner) error {
			return orchestrate.PutThumb(tx, owner.orgID, owner.objectID, c.body)
		}),
	}
}

// parameterEndpoints returns the endpoints for the parameters of an application, a platform or a distribution. A
// parameter's default can be secret, so after a change the response is read back with the masks that the caller needs.
func parameterEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"parameters.list": reading(model.PermView, marksSecrets,
			withTemplated(func(_ *call, r state.Reader, owner fileOwner) (any, error) {
				params, err := document.Parameters(r, owner.orgID, owner.objectID, owner.show)
				return list(params), err
			})),
		"parameters.create": creating(model.PermEdit, marksSecrets,
			withTemplated(withBody(func(_ *call, tx *state.Tx, owner fileOwner, doc model.Parameter) (any, error) {
				doc, err := orchestrate.CreateParameter(tx, owner.orgID, owner.objectID, doc)
				if err != nil || !owner.show.Obfuscate {
					return doc, err
				}

				return document.Parameter(tx, owner.orgID, owner.objectID, doc.Name, owner.show)
			}))),
		"parameters.show": reading(model.PermView, marksSecrets,
			withTemplated(func(c *call, r state.Reader, owner fileOwner) (any, error) {
				return document.Parameter(r, owner.orgID, owner.objectID, c.params["param"], owner.show)
			})),
		"parameters.update": changing(model.PermEdit, marksSecrets,
			withTemplated(func(c *call, tx *state.Tx, owner fileOwner) (any, error) {
				doc, err := orchestrate.UpdateParameter(tx, owner.orgID, owner.objectID, c.params["param"], c.body)
				if err != nil {
					return nil, err
				}

				return document.Parameter(tx, owner.orgID, owner.objectID, doc.Name, owner.show)
			})),
		"parameters.delete": acting(model.PermEdit, noSecrets,
			withTemplated(func(c *call, tx *state.Tx, owner fileOwner) (any, error) {
				return nil, orchestrate.DeleteParameter(tx, owner.orgID, owner.objectID, c.params["param"])
			})),
	}
}

// withoutUnknownFields removes the fields that have no effect, so that an editor can't mistake them for newer ones.
func withoutUnknownFields(app model.Application) model.Application {
	// The application was decoded before, and removing fields can't make it invalid.
	doc, _ := ordered.DecodeObject(model.ToJSON(app))
	spec.DropUnknownFields(reflect.TypeOf(app), doc)
	app, _ = model.Decode[model.Application](model.ToJSON(doc))
	return app
}
