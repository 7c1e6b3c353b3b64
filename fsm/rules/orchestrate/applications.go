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

// editApplication returns an application for a change. Errors: NotFound, Conflict (it is locked).
func editApplication(tx *state.Tx, orgID, appID string) (*model.ApplicationRow, error) {
	if _, err := lookup.ByID[model.ApplicationRow](tx, orgID, appID); err != nil {
		return nil, err
	}

	a, _ := state.Edit[model.ApplicationRow](tx, appID)
	return a, checkUnlocked(a)
}

// UpdateApplication changes an application except its files and parameters, which have their own collections (contract
// section 1.6). It queues the differences as one change for each provisioned host with the application; with t.Force
// everything. Errors: NotFound, Invalid, Conflict (the name is taken, it is locked).
func UpdateApplication(tx *state.Tx, orgID, appID string, patch []byte, t Trigger) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, patch, t, false)
}

// WriteApplication is UpdateApplication that also writes the files, their inline contents and the parameters, all as
// one change. A file without a content keeps the one that it has. A document that states format 2 and a name is the
// whole application: what it lacks is removed.
func WriteApplication(tx *state.Tx, orgID, appID string, document []byte, t Trigger) (*model.ApplicationRow, error) {
	return updateApplication(tx, orgID, appID, document, t, true)
}

func updateApplication(
	tx *state.Tx, orgID, appID string, patch []byte, t Trigger, parts bool,
) (*model.ApplicationRow, error) {
	a, err := editApplication(tx, orgID, appID)
	if err != nil {
		return nil, err
	}

	old := a.Document
	return a, applyEdit(tx, orgID, a.ID, t.Force, func() error {
		doc, err := model.Merge(old, patch)
		if err != nil {
			return err
		}

		if parts && doc.IsTemplate() && model.Sends(patch, "format") && model.Sends(patch, "name") {
			if doc, err = model.Decode[model.Application](patch); err != nil {
				return err
			}
		}

		doc.ClearServerFields()
		if !parts {
			doc.Files = old.Files
			doc.Parameters = old.Parameters
		} else if err := carryParts(tx, a, &doc); err != nil {
			return err
		}

		if doc.Name != a.Name {
			if _, taken := state.Find[model.ApplicationRow](tx, model.ObjectNamed(orgID, doc.Name)); taken {
				return model.NameTaken("application", doc.Name)
			}

			if err := moveApplicationLinks(tx, orgID, a.Name, doc.Name); err != nil {
				return err
			}
		}

		a.Manifests = keptManifests(a, &doc)
		a.Name = doc.Name
		a.Document = doc
		if err := checkTrees(tx, a); err != nil {
			return err
		}

		return putTemplated(tx, a)
	})
}

// applyEdit runs an edit of an application or of its files, and queues the differences for each provisioned host with
// the application; with force everything.
func applyEdit(tx *state.Tx, orgID, appID string, force bool, edit func() error) error {
	return withChanges(tx,
		model.DeferredPlan{OrgID: orgID, Kind: model.DeferredApplication, AppID: appID, Force: force}, edit)
}

// moveApplicationLinks rewrites links and inputs of jobs after an application was renamed.
func moveApplicationLinks(tx *state.Tx, orgID, was, is string) error {
	if err := moveApplicationJobs(tx, orgID, was, is); err != nil {
		return err
	}

	org := lookup.OrganizationName(tx, orgID)
	for _, key := range state.Keys[model.SettingRow](tx, model.LinksOf(orgID)) {
		row, ok := state.Edit[model.SettingRow](tx, key)
		if !ok {
			continue
		}

		t, err := model.ParseLink(row.Link)
		if err != nil || t.Application != was || t.Organization != org {
			continue
		}

		t.Application = is
		row.Link = t.String()
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// DeleteApplication deletes an application that is installed on no host. A site may also delete one that its roles are
// about to uninstall: its deferred plan does that last. Errors: NotFound, Conflict (in use, locked).
func DeleteApplication(tx *state.Tx, orgID, appID string) error {
	a, err := editApplication(tx, orgID, appID)
	if err != nil {
		return err
	}

	var hosts []string
	site := collectedBy(tx)
	later := false
	for _, c := range state.List[model.ContextRow](tx, model.ContextsOfApplication(appID)) {
		if site.active && c.ByRole && len(state.Keys[model.DeferredPlan](tx, model.DeferredPlansOf(orgID))) > 0 {
			later = true // no role gives it, or checkNoRoleGives refuses
		} else {
			hosts = append(hosts, c.HostID)
		}
	}

	if err := errInUse(tx, hosts, "application %q is installed on %d host(s): uninstall it there first",
		a.Name, len(hosts)); err != nil {
		return err
	}

	if err := checkNoRoleGives(tx, a); err != nil {
		return err
	}

	if err := checkNotOrchestrated(tx, appID, "application", a.Name); err != nil {
		return err
	}

	if later {
		site.plan.Unused = append(site.plan.Unused, appID)
		return nil
	}

	deleteRow(tx, a)
	return nil
}

// CloneApplication copies an application with the contents of its files and trees. Errors: NotFound, Invalid, Conflict.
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
func renameInHandlers(doc *model.Application, was, is string) {
	for i := range doc.Handlers {
		for j, on := range doc.Handlers[i].On {
			if on == "file://"+was {
				doc.Handlers[i].On[j] = "file://" + is
			}
		}

		for j := range doc.Handlers[i].Do {
			do := &doc.Handlers[i].Do[j]
			if kind, name, _ := strings.Cut(do.Resource, "://"); kind == "file" && name == was {
				do.Resource = "file://" + is
			}
		}
	}
}
