package orchestrate

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/revision"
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

// ImportTrack runs writes that turn the imported state into the state of one environment with PromoteFrom, and changes
// that environment's track alone. Unlike a hotfix, it records no revision. It returns a Conflict error if the
// environment has no PromoteFrom.
func ImportTrack(tx *state.Tx, orgID, envID string, writes func() error) error {
	env, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return err
	}

	track, err := OwnTrack(tx, env)
	if err != nil {
		return err
	}

	tx.AllowLarge()
	var diff revision.Diff
	err = tx.Scratch(func() error {
		earlier := tx.Snapshot()
		if err := writeImportedTrack(tx, orgID, writes); err != nil {
			return err
		}

		diff = revision.DiffOf(earlier, tx.Untracked(), orgID, state.WrittenSince(tx, earlier, revision.IsInput))
		return nil
	})
	if err != nil {
		return err
	}

	diff = diff.For(tx.Untracked(), track.ID)
	editTrack(tx, orgID, trackEdit{track: track.ID, names: diff.Names()})
	if err := revision.SetRows(tx, track.ID, diff); err != nil {
		return err
	}

	return keepTrackLists(tx, diff)
}

// writeImportedTrack runs the writes of ImportTrack, and checks the roles only in the final state.
func writeImportedTrack(tx *state.Tx, orgID string, writes func() error) error {
	tx.Note(applyingSite(true))
	if err := writes(); err != nil {
		return err
	}

	// A role that was created again has kept the settings that both tracks share.
	for _, role := range lookup.All[model.RoleRow](tx, orgID) {
		if err := followRoleSettings(tx, role.ID); err != nil {
			return err
		}
	}

	tx.Note(applyingSite(false))
	return checkRoles(tx, orgID)
}

// ImportLabels replaces the labels of a host inside ImportTrack. It can fail with an Invalid error.
func ImportLabels(tx *state.Tx, hostID string, labels model.Labels) error {
	if err := labels.Validate(); err != nil {
		return err
	}

	host, ok := state.Edit[model.HostRow](tx, hostID)
	if !ok {
		return model.Errorf(model.NotFound, "host not found")
	}

	host.Labels = labels
	return state.Put(tx, host)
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
