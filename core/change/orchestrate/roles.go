package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// maxRoles is how many roles an organization may have.
const maxRoles = 200

// CreateRole creates a role with its settings, and assigns it to the hosts that match its selector. It can fail with an
// Invalid or Conflict error, or a NotFound error if the organization does not exist.
func CreateRole(tx *state.Tx, orgID string, doc model.Role) (*model.RoleRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	if len(state.Keys[model.RoleRow](tx, model.ObjectsOf(orgID))) >= maxRoles {
		return nil, model.Errorf(model.Conflict, "this organization has %d roles, which is the maximum: delete one", maxRoles)
	}

	role := &model.RoleRow{Object: newSharedObject(tx, &model.RoleRow{}, orgID, doc.Name)}
	if err := fillRole(tx, role, doc); err != nil {
		return nil, err
	}

	role.Assigned = len(role.AppIDs)+len(doc.Settings) > 0
	if err := createWithSettings(tx, role, doc.Settings); err != nil {
		return nil, err
	}

	return role, delivery.ValidateRoles(tx, orgID)
}

// fillRole validates a document, and copies everything except its name and settings to role.
func fillRole(r state.Reader, role *model.RoleRow, doc model.Role) error {
	if err := doc.Validate(); err != nil {
		return err
	}

	if _, err := selector.Parse(doc.Selector); err != nil {
		return model.Errorf(model.Invalid, "q: %v", err)
	}

	role.Description = doc.Description
	role.Selector = doc.Selector
	role.After = append([]string(nil), doc.After...)
	role.Priority = doc.Priority
	role.AppIDs = nil
	for _, name := range doc.Applications {
		app, err := lookup.ByName[model.ApplicationRow](r, role.OrgID, name)
		if err != nil {
			return model.Errorf(model.Invalid, "applications: %.80q does not exist: create it first", name)
		}

		role.AppIDs = append(role.AppIDs, app.ID)
	}

	return nil
}

// UpdateRole applies a JSON patch to a role. If its selector or applications change, the hosts that match it now or
// matched it before are updated. Settings have their own routes. It can fail with a NotFound, Invalid or Conflict
// error.
func UpdateRole(tx *state.Tx, orgID, id string, patch []byte) (*model.RoleRow, error) {
	old, err := lookup.ByID[model.RoleRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	previous := document.Role(tx, old, lookup.Show{})

	// Settings have their own routes, so they take no part in the merge.
	previous.Settings = nil
	doc, err := model.Merge(previous, patch)
	if err != nil {
		return nil, err
	}

	role, _ := state.Edit[model.RoleRow](tx, id)
	if err := fillRole(tx, role, doc); err != nil {
		return nil, err
	}

	if err := rename(tx, role, doc.Name); err != nil {
		return nil, err
	}

	role.Assigned = hasAssignments(tx, role)
	role.Version++
	if err := state.Put(tx, role); err != nil {
		return nil, err
	}

	if err := renameInAfter(tx, orgID, old.Name, role.Name); err != nil {
		return nil, err
	}

	return role, delivery.ValidateRoles(tx, orgID)
}

// hasAssignments reports whether a role has applications or settings. Memberships are stored only for such roles.
func hasAssignments(r state.Reader, role *model.RoleRow) bool {
	return len(role.AppIDs) > 0 || state.Any[model.SettingRow](r, model.SettingsOf(role.ID))
}

// DeleteRole deletes a role with its settings. Its hosts lose the applications that no other role assigns. It can fail
// with a NotFound or Conflict error.
func DeleteRole(tx *state.Tx, orgID, id string) error {
	role, err := lookup.ByID[model.RoleRow](tx, orgID, id)
	if err != nil {
		return err
	}

	deleteRow(tx, role)
	return delivery.ValidateRoles(tx, orgID)
}

// followRoleSettings updates a role after its settings were written. The first or last setting can change whether the
// role's members are stored at all.
func followRoleSettings(tx *state.Tx, id string) error {
	role, ok := state.Edit[model.RoleRow](tx, id)
	if !ok {
		return nil
	}

	if role.Assigned != hasAssignments(tx, role) {
		role.Assigned = !role.Assigned
		if err := state.Put(tx, role); err != nil {
			return err
		}
	}

	return delivery.ValidateRoles(tx, role.OrgID)
}

// renameInSelectors makes the selectors of roles and host lists follow the rename of an environment.
func renameInSelectors(tx *state.Tx, orgID, oldName, newName string) error {
	for _, role := range lookup.All[model.RoleRow](tx, orgID) {
		renamed := *role
		renamed.Selector = revision.RenameEnvironment(role.Selector, oldName, newName)
		renamed.Version++
		if renamed.Selector == role.Selector {
			continue
		}

		if err := state.Put(tx, &renamed); err != nil {
			return err
		}
	}

	for _, list := range delivery.HostListSettings(tx, orgID) {
		renamed := *list
		renamed.Hosts = revision.RenameEnvironment(list.Hosts, oldName, newName)
		renamed.Version++
		if renamed.Hosts == list.Hosts {
			continue
		}

		if err := state.Put(tx, &renamed); err != nil {
			return err
		}
	}

	return renameInOlderLists(tx, orgID, oldName, newName)
}

// renameInOlderLists is like renameInSelectors, for the selectors that only some views have. A view finds their members
// by the text of the selector.
func renameInOlderLists(tx *state.Tx, orgID, oldName, newName string) error {
	for _, list := range state.List[model.HostListRow](tx, model.ObjectsOf(orgID)) {
		renamed := *list
		renamed.Selector = revision.RenameEnvironment(list.Selector, oldName, newName)
		if renamed.Selector == list.Selector {
			continue
		}

		state.Delete[model.HostListRow](tx, list.Key())
		if err := state.Put(tx, &renamed); err != nil {
			return err
		}
	}

	return nil
}

// checkNotAssignedByRole returns Conflict if any role assigns the application.
func checkNotAssignedByRole(r state.Reader, app *model.ApplicationRow) error {
	for _, role := range lookup.AssignedRoles(r, app.OrgID) {
		if !slices.Contains(role.AppIDs, app.ID) {
			continue
		}

		owner := ""
		if site := lookup.SiteOf(r, app.OrgID, role.ID); site != "" {
			owner = " of site " + site
		}

		return model.Errorf(model.Conflict, "the role %q%s assigns the application %q: remove it from the role first",
			role.Name, owner, app.Name)
	}

	return nil
}

// fleetTables returns the tables of roles and revisions, and of what the leader records about the states of hosts.
func fleetTables() []state.TableDef {
	states := organizationOptions[model.HostStateRow](plaintext, state.AuditNothing,
		func(h *model.HostStateRow) string { return h.OrgID })
	states.Kind = model.EventHostState
	states.Unmetered = true
	states.Note = func(_ state.Reader, h *model.HostStateRow) string { return h.Note }
	return []state.TableDef{
		objects[model.RoleRow](plaintext),
		ofOrganization(plaintext, state.AuditNothing, func(m *model.MembershipRow) string { return m.OrgID }),
		state.Define(states),
		internal(sealed, onDisk(state.TableOptions[model.RevisionRow]{
			Sealed: func(_ state.Reader, r *model.RevisionRow) string { return r.OrgID },
		})),
		internal(sealed, state.TableOptions[model.UnreleasedRow]{
			Sealed: func(_ state.Reader, u *model.UnreleasedRow) string { return u.OrgID },
		}),
		internal(sealed, state.TableOptions[model.TrackRow]{
			Sealed: func(_ state.Reader, t *model.TrackRow) string { return t.OrgID },
		}),
		internal(sealed, state.TableOptions[model.HostListRow]{
			Sealed: func(_ state.Reader, l *model.HostListRow) string { return l.OrgID },
		}),
		internal(sealed, state.TableOptions[model.OnceRow]{
			Sealed: func(_ state.Reader, o *model.OnceRow) string { return o.OrgID },
		}),
		internal(plaintext, state.TableOptions[model.PositionRow]{}),
		internal(plaintext, state.TableOptions[model.HostCountsRow]{Unmetered: true}),
	}
}

// renameInAfter makes other roles follow the rename of a role.
func renameInAfter(tx *state.Tx, orgID, oldName, newName string) error {
	for _, role := range state.List[model.RoleRow](tx, model.OrderedRolesOf(orgID)) {
		i := slices.Index(role.After, oldName)
		if i < 0 || oldName == newName {
			continue
		}

		renamed := *role
		renamed.After = slices.Clone(role.After)
		renamed.After[i] = newName
		renamed.Version++
		if err := state.Put(tx, &renamed); err != nil {
			return err
		}
	}

	return nil
}
