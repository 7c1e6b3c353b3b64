package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// Limits of roles.
const (
	maxRoles       = 200  // of an organization
	maxListedHosts = 1000 // host ids in all of a transaction's deferred plans for roles
)

// CreateRole creates a role with its settings, and assigns it to the hosts that match its selector. It can fail with an
// Invalid or Conflict error, or a NotFound error if the organization does not exist.
func CreateRole(tx *state.Tx, orgID string, doc model.Role) (*model.RoleRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	if len(state.Keys[model.RoleRow](tx, model.ObjectsOf(orgID))) >= maxRoles {
		return nil, model.Errorf(model.Conflict, "this organization has %d roles, which is the maximum: delete one", maxRoles)
	}

	role := &model.RoleRow{Object: model.NewObject(orgID, orgID, doc.Name)}
	if err := fillRole(tx, role, doc); err != nil {
		return nil, err
	}

	role.Assigned = len(role.AppIDs)+len(doc.Settings) > 0
	if err := createLinked(tx, role, doc.Settings); err != nil {
		return nil, err
	}

	return role, planRole(tx, role, role.Assigned, model.DeferredPlan{})
}

// fillRole validates a document, and copies everything except its name and settings to role.
func fillRole(r state.Reader, role *model.RoleRow, doc model.Role) error {
	if err := doc.Validate(); err != nil {
		return err
	}

	if _, err := selector.Parse(doc.Query); err != nil {
		return model.Errorf(model.Invalid, "q: %v", err)
	}

	role.Description = doc.Description
	role.Query = doc.Query
	role.Labels = doc.Labels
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

	// Memberships are stored only for roles that assign applications or settings (Assigned), so other roles change no
	// host.
	reselect := role.Query != old.Query
	changed := (role.Assigned || old.Assigned) && (reselect || !slices.Equal(role.AppIDs, old.AppIDs))
	return role, planRole(tx, role, changed, model.DeferredPlan{Reselect: reselect})
}

// hasAssignments reports whether a role has applications or settings. Memberships are stored only for such roles.
func hasAssignments(r state.Reader, role *model.RoleRow) bool {
	return len(role.AppIDs) > 0 || len(state.Keys[model.SettingRow](r, model.SettingsOf(role.ID))) > 0
}

// DeleteRole deletes a role with its settings, and uninstalls the applications that no other role assigns. In a large
// organization, the role is only marked as deleted until a deferred plan has removed it from its hosts. It can fail
// with a NotFound or Conflict error.
func DeleteRole(tx *state.Tx, orgID, id string) error {
	old, err := lookup.ByID[model.RoleRow](tx, orgID, id)
	if err != nil {
		return err
	}

	// Hosts with a membership problem may be waiting for a conflict with this role to go away.
	members := state.Keys[model.MembershipRow](tx, model.MembersOf(id))
	blocked := state.Keys[model.MembershipRow](tx, model.MembershipProblemsOf(orgID))
	if len(members)+len(blocked) > 0 {
		// Keep the role for now, because its settings are needed to plan how hosts leave it.
		role := *old
		role.Deleting = true
		if err := state.Put(tx, &role); err != nil {
			return err
		}

		// If the hosts leave in the background, the deferred plan deletes the row when it ends.
		if err := planRole(tx, &role, true, model.DeferredPlan{Reselect: true}); err != nil ||
			!plansRolesDirectly(tx, orgID) {
			return err
		}
	}

	deleteRow(tx, old)
	return nil
}

// followRoleSettings updates memberships after a role's settings were written. The first or last setting can change
// whether the role's members are stored at all, and any setting can resolve a conflict that kept hosts out of a role.
func followRoleSettings(tx *state.Tx, id string, t Trigger) error {
	role, ok := state.Edit[model.RoleRow](tx, id)
	if !ok {
		return nil
	}

	changed := role.Assigned != hasAssignments(tx, role)
	if changed {
		role.Assigned = !role.Assigned
		if err := state.Put(tx, role); err != nil {
			return err
		}
	}

	blocked := len(state.Keys[model.MembershipRow](tx, model.MembershipProblemsOf(role.OrgID))) > 0
	return planRole(tx, role, changed || blocked, model.DeferredPlan{Unsent: changed && !t.Handlers})
}

func plansRolesDirectly(tx *state.Tx, orgID string) bool {
	return !*deferring(tx) && len(state.Keys[model.HostRow](tx, model.HostsOfOrganization(orgID))) <= maxDirect
}

// planRole validates all roles after one was written. If changesHosts is set, it also updates the memberships of the
// organization's hosts: immediately in a small organization, and otherwise by completing and storing the deferred plan,
// which the leader runs in the background.
func planRole(tx *state.Tx, role *model.RoleRow, changesHosts bool, deferred model.DeferredPlan) error {
	if err := checkRoles(tx, role.OrgID); err != nil || !changesHosts {
		return err
	}

	deferred.OrgID = role.OrgID
	deferred.Kind = model.DeferredRole
	deferred.Owner = lookup.OwnerOf(role)
	if plansRolesDirectly(tx, role.OrgID) {
		for _, id := range state.Keys[model.HostRow](tx, model.HostsOfOrganization(role.OrgID)) {
			if err := assignRoles(tx, id, roleCause{plan: &deferred}); err != nil {
				return err
			}
		}

		return nil
	}

	// Matching every host is expensive, so wait until the organization may start such work.
	state.Admit(tx, role.OrgID)

	// Read the hosts untracked, so that this write does not conflict with every change to a host. The result may
	// therefore be stale, so the plan is stored even if no host seems affected. The Planner finds the hosts again.
	r := tx.Untracked()
	hosts, conflict := outdatedHosts(r, &deferred)
	if conflict != nil {
		return conflict
	}

	// Hosts with a machine count toward the quota of changes in flight.
	for _, id := range hosts {
		if _, ok := state.Get[model.InstanceRow](r, id); ok {
			deferred.Hosts++
		}
	}

	// The host ids would bloat the commit, so list them only while all plans of the transaction together stay small. With
	// ManyHosts set instead, every host of the organization is assumed to be affected.
	listed := len(hosts)
	for _, earlier := range state.Created[model.DeferredPlan](tx) {
		listed += len(earlier.HostIDs)
	}

	deferred.ManyHosts = listed > maxListedHosts
	if !deferred.ManyHosts {
		deferred.HostIDs = hosts
	}

	return deferPlan(tx, deferred)
}

// checkNotAssignedByRole returns Conflict if any role assigns the application.
func checkNotAssignedByRole(r state.Reader, app *model.ApplicationRow) error {
	for _, role := range lookup.AssignedRoles(r, app.OrgID) {
		if slices.Contains(role.AppIDs, app.ID) {
			return model.Errorf(model.Conflict, "the role %q gives the application %q: remove it from the role first",
				role.Name, app.Name)
		}
	}

	return nil
}

// fleetTables returns the tables of roles, and of what the leader records about the states of hosts.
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
		internal(plaintext, state.TableOptions[model.HostCountsRow]{Unmetered: true}),
	}
}
