package orchestrate

import (
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateApplication creates an application with its files and parameters. Errors: NotFound (the organization), Invalid
// (one message per mistake), Conflict (the name is taken).
func CreateApplication(tx *state.Tx, orgID string, doc model.Application) (*model.ApplicationRow, error) {
	doc, err := cloneOf(doc)
	if err != nil {
		return nil, err
	}

	doc.ClearServerFields()
	a := &model.ApplicationRow{Templated: model.Templated{Object: model.NewObject(orgID, orgID, doc.Name)}, Document: doc}
	if err := checkNew(tx, a); err != nil {
		return nil, err
	}

	if err := plan.CheckApplication(tx, a); err != nil {
		return nil, err
	}

	if err := checkNameFree(tx, a); err != nil {
		return nil, err
	}

	if err := storeInlineContents(tx, a); err != nil {
		return nil, err
	}

	return a, state.Put(tx, a)
}

// editApplication returns a modifiable copy of an application. Errors: NotFound, Conflict (it is locked).
func editApplication(tx *state.Tx, orgID, appID string) (*model.ApplicationRow, error) {
	if _, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID); err != nil {
		return nil, err
	}

	a, _ := state.Edit[model.ApplicationRow](tx, appID)
	return a, checkUnlocked(a)
}

// UpdateApplication applies a JSON patch to an application. It ignores files and parameters, which have their own
// routes (contract section 1.6). Each provisioned host with the application receives one change with the differences,
// or with all resources if t.Force is set. Errors: NotFound, Invalid, Conflict (the name is taken, or it is locked).
func UpdateApplication(tx *state.Tx, orgID, appID string, patch []byte, t Trigger) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, patch, t, false)
}

// WriteApplication is like UpdateApplication, but also replaces the files, their inline content and the parameters, all
// in one change. A file without inline content keeps its current content. A document that specifies both format 2 and a
// name replaces the whole application instead of being merged into it.
func WriteApplication(tx *state.Tx, orgID, appID string, document []byte, t Trigger) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, document, t, true)
}

// updateApplication implements UpdateApplication and, if withParts is set, WriteApplication. An application's parts are
// its files and parameters.
func updateApplication(
	tx *state.Tx, orgID, appID string, patch []byte, t Trigger, withParts bool,
) (*model.ApplicationRow, error) {
	app, err := editApplication(tx, orgID, appID)
	if err != nil {
		return nil, err
	}

	return app, applyEdit(tx, orgID, app.ID, t.Force, func() error {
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

		// The manifests are matched against the old document, so compute them before replacing it.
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
	old := app.Document
	doc, err := model.Merge(old, patch)
	if err != nil {
		return doc, err
	}

	replacesAll := withParts && doc.IsTemplate() && model.Sends(patch, "format") && model.Sends(patch, "name")
	if replacesAll {
		if doc, err = model.Decode[model.Application](patch); err != nil {
			return doc, err
		}
	}

	doc.ClearServerFields()
	if !withParts {
		doc.Files = old.Files
		doc.Parameters = old.Parameters
		return doc, nil
	}

	err = prepareParts(tx, app, &doc)
	return doc, err
}

// applyEdit runs edit, which modifies an application or its files, and queues the differences for each provisioned host
// with the application. If force is set, it queues all resources instead.
func applyEdit(tx *state.Tx, orgID, appID string, force bool, edit func() error) error {
	return withChanges(tx,
		model.DeferredPlan{OrgID: orgID, Kind: model.DeferredApplication, AppID: appID, Force: force}, edit)
}

// moveApplicationLinks updates the link settings and jobs that refer to a renamed application.
func moveApplicationLinks(tx *state.Tx, orgID, oldName, newName string) error {
	if err := moveApplicationJobs(tx, orgID, oldName, newName); err != nil {
		return err
	}

	org := lookup.OrganizationName(tx, orgID)
	for _, key := range state.Keys[model.SettingRow](tx, model.LinksOf(orgID)) {
		row, ok := state.Edit[model.SettingRow](tx, key)
		if !ok {
			continue
		}

		t, err := model.ParseLink(row.Link)
		if err != nil || t.Application != oldName || t.Organization != org {
			continue
		}

		t.Application = newName
		row.Link = t.String()
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// DeleteApplication deletes an application that no host, role, orchestration or pipeline uses. While a site is being
// applied, the application may still be on hosts from which a pending role change will uninstall it. The site's
// deferred plan then deletes it at its end. Errors: NotFound, Conflict (it is in use or locked).
func DeleteApplication(tx *state.Tx, orgID, appID string) error {
	a, err := editApplication(tx, orgID, appID)
	if err != nil {
		return err
	}

	var hosts []string
	site := collectedBy(tx)
	deleteLater := false
	for _, c := range state.List[model.ContextRow](tx, model.ContextsOfApplication(appID)) {
		if site.active && c.ByRole && len(state.Keys[model.DeferredPlan](tx, model.DeferredPlansOf(orgID))) > 0 {
			// If a role still assigns the application, checkNotAssignedByRole refuses the deletion below.
			deleteLater = true
		} else {
			hosts = append(hosts, c.HostID)
		}
	}

	if err := errInUse(tx, hosts, "application %q is installed on %d host(s): uninstall it there first",
		a.Name, len(hosts)); err != nil {
		return err
	}

	if err := checkNotAssignedByRole(tx, a); err != nil {
		return err
	}

	if err := checkNotOrchestrated(tx, appID, "application", a.Name); err != nil {
		return err
	}

	if deleteLater {
		site.plan.Unused = append(site.plan.Unused, appID)
		return nil
	}

	deleteRow(tx, a)
	return nil
}

// CloneApplication copies an application under a new name, including the content of its files and trees and the objects
// that it owns, such as git repositories. Errors: NotFound, Invalid, Conflict (the name is taken).
func CloneApplication(tx *state.Tx, orgID, appID, name string) (*model.ApplicationRow, error) {
	from, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID)
	if err != nil {
		return nil, err
	}

	doc := from.Document
	doc.Name = name
	to, err := CreateApplication(tx, orgID, doc)
	if err != nil {
		return nil, err
	}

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

// LockApplication locks an application with its files and parameters against changes, or unlocks it. Error: NotFound.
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
