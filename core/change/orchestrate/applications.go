package orchestrate

import (
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateApplication creates an application with its files and parameters. It returns a NotFound error if the
// organization does not exist, an Invalid error with one message per mistake, and a Conflict error if the name is
// taken.
func CreateApplication(tx *state.Tx, orgID string, doc model.Application) (*model.ApplicationRow, error) {
	// The steps below modify the document's files and parameters, which the caller may share.
	doc, err := appformat.Decode(model.ToJSON(doc))
	if err != nil {
		return nil, err
	}

	doc.ClearServerFields()
	app := &model.ApplicationRow{
		Templated: model.Templated{Object: newSharedObject(tx, &model.ApplicationRow{}, orgID, doc.Name)},
		Document:  doc,
	}

	if err := storePasswords(tx, app, &app.Document, &model.Application{}); err != nil {
		return nil, err
	}

	if err := checkNew(tx, app); err != nil {
		return nil, err
	}

	if err := plan.CheckApplication(tx, app); err != nil {
		return nil, err
	}

	if err := checkNameFree(tx, app); err != nil {
		return nil, err
	}

	if err := storeInlineContents(tx, app); err != nil {
		return nil, err
	}

	return app, state.Put(tx, app)
}

// editApplication returns a modifiable copy of an application. It can fail with a NotFound error, or a Conflict error
// if it is locked.
func editApplication(tx *state.Tx, orgID, appID string) (*model.ApplicationRow, error) {
	if _, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID); err != nil {
		return nil, err
	}

	a, _ := state.Edit[model.ApplicationRow](tx, appID)
	return a, checkUnlocked(a)
}

// UpdateApplication applies a JSON patch to an application. It ignores files and parameters, which have their own
// routes (contract section 1.6). Each provisioned host with the application receives one change with the differences,
// or with all resources if t.Force is set. It can fail with a NotFound or Invalid error, or a Conflict error if the
// name is taken or it is locked.
func UpdateApplication(
	tx *state.Tx, orgID, appID string, patch []byte, t delivery.Trigger,
) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, patch, t, false)
}

// WriteApplication is like UpdateApplication, but also replaces the files, their inline content and the parameters, all
// in one revision. A file without inline content keeps its current content. A whole document replaces the application
// instead of being merged into it.
func WriteApplication(
	tx *state.Tx, orgID, appID string, document []byte, t delivery.Trigger,
) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, document, t, true)
}

// updateApplication applies a JSON patch to an application, and stores the result. A rename also updates the links and
// workflows that refer to the old name.
//
// It implements UpdateApplication and, if withParts is set, WriteApplication. The parts are the application's files and
// parameters, which the patch cannot change otherwise. trigger.Force reapplies all resources, even unchanged ones.
func updateApplication(
	tx *state.Tx, orgID, appID string, patch []byte, trigger delivery.Trigger, withParts bool,
) (*model.ApplicationRow, error) {
	app, err := editApplication(tx, orgID, appID)
	if err != nil {
		return nil, err
	}

	return app, applyEdit(tx, orgID, app.ID, trigger.Force, func() error {
		doc, err := patchedApplication(tx, app, patch, withParts)
		if err != nil {
			return err
		}

		if doc.Name != app.Name {
			if _, taken := state.Find[model.ApplicationRow](tx, model.ObjectNamed(orgID, doc.Name)); taken {
				return model.NameTaken("application", doc.Name)
			}

			if err := moveApplicationLinks(tx, orgID, app.Name, doc.Name); err != nil {
				return err
			}
		}

		// A manifest lists the uploaded entries of a directory tree. Manifests are matched against the old document, so
		// compute them before replacing it.
		app.Manifests = retainedManifests(app, &doc)
		app.Name = doc.Name
		app.Document = doc
		if err := checkTrees(tx, app); err != nil {
			return err
		}

		return putTemplated(tx, app)
	})
}

// patchedApplication returns the document that results from applying a patch to an application. If withParts is set, it
// also updates the file versions in app. Otherwise the document keeps the current files and parameters.
func patchedApplication(
	tx *state.Tx, app *model.ApplicationRow, patch []byte, withParts bool,
) (model.Application, error) {
	// A password that the patch omits is treated like a masked one.
	old := app.Document
	old.MaskPasswords()
	doc, err := model.Merge(old, patch)
	if err != nil {
		return doc, err
	}

	if withParts && appformat.IsReplacement(patch, &doc) {
		if doc, err = model.Decode[model.Application](patch); err != nil {
			return doc, err
		}
	}

	doc.ClearServerFields()
	if !withParts {
		doc.Files = old.Files
		doc.Parameters = old.Parameters
	}

	if err := appformat.Translate(&doc); err != nil {
		return doc, err
	}

	if err := storePasswords(tx, app, &doc, &app.Document); err != nil || !withParts {
		return doc, err
	}

	if err := prepareFiles(tx, app, &doc); err != nil {
		return doc, err
	}

	err = prepareParameters(tx, app, &doc, model.Sends(patch, "parameters"))
	return doc, err
}

// storePasswords replaces the masked passwords in the next document of an application with the ones in old, and stamps
// the application if the request has sent any other. It can fail with an Invalid error.
func storePasswords(tx *state.Tx, app *model.ApplicationRow, doc, old *model.Application) error {
	if doc.HasLiteralPassword() {
		stampTemplated(tx, app)
	}

	return doc.UnmaskPasswords(old)
}

// applyEdit runs edit, which modifies an application or its files. If force is set, its hosts get all its resources
// instead of only the differences.
func applyEdit(tx *state.Tx, orgID, appID string, force bool, edit func() error) error {
	if force {
		delivery.NoteOptions(tx, orgID, model.WriteOptions{ForcedApps: []string{appID}})
	}

	return edit()
}

// moveApplicationLinks updates the settings and workflows that refer to a renamed application. A link names its target
// by a path that can include an application's name.
func moveApplicationLinks(tx *state.Tx, orgID, oldName, newName string) error {
	if err := moveActionHandlers(tx, orgID, oldName, newName); err != nil {
		return err
	}

	if err := moveApplicationSettings(tx, orgID, oldName, newName); err != nil {
		return err
	}

	org := lookup.OrganizationName(tx, orgID)
	for _, key := range state.Keys[model.SettingRow](tx, model.LinksOf(orgID)) {
		row, ok := state.Edit[model.SettingRow](tx, key)
		if !ok {
			continue
		}

		// A malformed link refers to nothing, so it is skipped.
		target, err := model.ParseLink(row.Link)
		if err != nil || target.Application != oldName || target.Organization != org {
			continue
		}

		target.Application = newName
		tx.Note(movedLink{key: key, from: row.Link, to: target.String()})
		row.Link = target.String()
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// DeleteApplication deletes an application that no role or workflow uses, and that is not installed by
// hand. Hosts that still have it from a role lose it together with that role. It can fail with a NotFound error, or a
// Conflict error if it is in use or locked.
func DeleteApplication(tx *state.Tx, orgID, appID string) error {
	app, err := editApplication(tx, orgID, appID)
	if err != nil {
		return err
	}

	var hosts []string
	assignedErr := checkNotAssignedByRole(tx, app)
	for _, installed := range state.List[model.InstallationRow](tx, model.InstallationsOfApplication(appID)) {
		if !installed.ByRole || assignedErr != nil {
			hosts = append(hosts, installed.HostID)
		}
	}

	advice := "uninstall it there first"
	if assignedErr != nil {
		advice = assignedErr.Error()
	}

	// errInUse returns nil if no host is listed.
	err = errInUse(tx, hosts, "application %q is installed on %s: %s",
		app.Name, model.Quantity(len(hosts), "host"), advice)
	if err != nil {
		return err
	}

	if assignedErr != nil {
		return assignedErr
	}

	if err := CheckNotInWorkflow(tx, appID, "application", app.Name); err != nil {
		return err
	}

	deleteRow(tx, app)
	return nil
}

// CloneApplication copies an application under a new name, including the content of its files and trees and the objects
// that it owns, such as git repositories. It can fail with a NotFound or Invalid error, or a Conflict error if the name
// is taken.
func CloneApplication(tx *state.Tx, orgID, appID, name string) (*model.ApplicationRow, error) {
	from, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID)
	if err != nil {
		return nil, err
	}

	if err := revision.CheckReleased(tx, orgID, from.ID); err != nil {
		return nil, err
	}

	doc := from.Document
	doc.Name = name
	to, err := CreateApplication(tx, orgID, doc)
	if err != nil {
		return nil, err
	}

	// The document only declares files and trees. Their content is stored by digest, so the copy can share it.
	copyParts(&from.Templated, &to.Templated)
	to.Manifests = from.Manifests
	stored := StoredTypes()
	for _, t := range model.TypesOf(from.Table()) {
		if err := stored[t.Name].copyAll(tx, from.ID, to.ID); err != nil {
			return nil, err
		}
	}

	return to, state.Put(tx, to)
}

// LockApplication locks an application with its files and parameters against changes, or unlocks it. It can fail with a
// NotFound error.
func LockApplication(tx *state.Tx, orgID, appID string, locked bool) error {
	if _, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID); err != nil {
		return err
	}

	a, _ := state.Edit[model.ApplicationRow](tx, appID)
	a.Lock = model.NewLock(locked, tx.Actor(), tx.Now())
	a.Version++
	return state.Put(tx, a)
}

// renameInHandlers updates the handlers of an application after a file was renamed.
func renameInHandlers(doc *model.Application, oldName, newName string) {
	for i := range doc.Handlers {
		for j, on := range doc.Handlers[i].On {
			if on == "file://"+oldName {
				doc.Handlers[i].On[j] = "file://" + newName
			}
		}

		for j := range doc.Handlers[i].Do {
			do := &doc.Handlers[i].Do[j]
			if kind, name, _ := strings.Cut(do.Resource, "://"); kind == "file" && name == oldName {
				do.Resource = "file://" + newName
			}
		}
	}
}

// ReplaceApplication stores a modified copy of an application's row as its next version. The current row's lock and
// picture are retained. It can fail with a NotFound or Invalid error, or a Conflict error if it is locked.
func ReplaceApplication(tx *state.Tx, app model.ApplicationRow) error {
	current, err := editApplication(tx, app.OrgID, app.ID)
	if err != nil {
		return err
	}

	app.Object = current.Object
	app.Lock = current.Lock
	app.Thumb = current.Thumb
	app.LastFile = current.LastFile
	return putTemplated(tx, &app)
}
