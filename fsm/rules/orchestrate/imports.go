package orchestrate

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// An import creates an organization in many commits. Until the last one, the organization has a temporary name and
// appears in no list. A failed import is deleted in several commits by the node that ran it, or later by a background
// task of the leader.
const (
	importHeartbeat     = 30 * time.Second // how often an import updates Importing.Seen
	importTimeout       = 10 * time.Minute // an import without such an update is abandoned
	importRows          = 400              // rows and ranges that one commit of a deletion visits
	importCheckInterval = time.Minute
)

// BeginImport creates the organization of an import, which is invisible until FinishImport. It can fail with an Invalid
// error, or a Conflict error if the name is taken.
func BeginImport(tx *state.Tx, doc model.Organization, by string) (*model.OrganizationRow, error) {
	if err := checkOrganizationName(tx, doc.Name); err != nil {
		return nil, err
	}

	name := doc.Name
	doc.Name = "import " + model.NewID()
	o, err := CreateOrganization(tx, doc, "", false)
	if err != nil {
		return nil, err
	}

	o, _ = state.Edit[model.OrganizationRow](tx, o.ID)
	o.Importing = &model.Importing{Name: name, By: by, Seen: tx.Now()}
	return o, state.Put(tx, o)
}

// ContinueImport checks that an import was not abandoned, and records that it is running. It returns a Conflict error
// if it was deleted as abandoned.
func ContinueImport(tx *state.Tx, orgID string) error {
	o, ok := state.Get[model.OrganizationRow](tx, orgID)
	if !ok || o.Importing == nil {
		return model.Errorf(model.Conflict, "the import took too long and was deleted: start it again")
	}

	if tx.Now().Sub(o.Importing.Seen) < importHeartbeat {
		return nil
	}

	o, _ = state.Edit[model.OrganizationRow](tx, orgID)
	o.Importing = &model.Importing{Name: o.Importing.Name, By: o.Importing.By, Seen: tx.Now()}
	return state.Put(tx, o)
}

// FinishImport makes an imported organization visible under its real name. An import runs in many commits, under a
// temporary name. If it brought no administrator, the user adminID becomes one. It returns a Conflict error if the name
// was taken in the meantime, or the import was deleted as abandoned.
func FinishImport(tx *state.Tx, orgID, adminID string) (*model.OrganizationRow, error) {
	if err := ContinueImport(tx, orgID); err != nil {
		return nil, err
	}

	// ContinueImport has checked that the organization exists and is being imported.
	org, _ := state.Edit[model.OrganizationRow](tx, orgID)
	if err := checkOrganizationName(tx, org.Importing.Name); err != nil {
		return nil, err
	}

	if err := checkRoleOrder(tx, orgID); err != nil {
		return nil, err
	}

	if err := checkSources(tx, orgID); err != nil {
		return nil, err
	}

	org.Name = org.Importing.Name
	org.Importing = nil
	if err := state.Put(tx, org); err != nil {
		return nil, err
	}

	admins, ok := state.Edit[model.GroupRow](tx, model.GroupKey(org.ID, model.GroupAdmin))
	switch {
	case ok && len(admins.Users) > 0:
		return org, nil
	case !ok:
		admins = &model.GroupRow{Owner: lookup.OwnerOf(org), Name: model.GroupAdmin, Version: 1}
	}

	admins.Users = []string{adminID}
	return org, state.Put(tx, admins)
}

// DeleteImport deletes a part of an unfinished import, and reports whether more is left.
func DeleteImport(tx *state.Tx, orgID string) (more bool, err error) {
	o, ok := state.Get[model.OrganizationRow](tx, orgID)
	if !ok || o.Importing == nil {
		return false, nil
	}

	d := newDeletion(tx, importRows)
	d.row(o.Table(), orgID)
	return d.stopped(), nil
}

// DeleteAbandonedImports deletes the half-imported organizations whose import has shown no progress for importTimeout,
// for example because its node stopped. It returns how many it deleted, and how long to wait before the next call.
func DeleteAbandonedImports(ctx context.Context, s Store) (dropped int, next time.Duration, err error) {
	view, err := s.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	for _, org := range state.List[model.OrganizationRow](view, model.AllImporting) {
		if view.Now().Sub(org.Importing.Seen) < importTimeout {
			continue
		}

		// An organization may be too large for one commit.
		for more := true; more; {
			err := s.Update(ctx, func(tx *state.Tx) error {
				tx.SetActor("system")
				var err error
				more, err = DeleteImport(tx, org.ID)
				return err
			})
			if err != nil {
				return dropped, 0, fmt.Errorf("delete an abandoned import: %w", err)
			}
		}

		dropped++
	}

	return dropped, importCheckInterval, nil
}
