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
	maxListedHosts = 1000 // in the deferred plans of the roles of one transaction
)

// CreateRole creates a role with its settings, and gives the hosts that match its applications and settings. Errors:
// NotFound (the organization), Invalid, Conflict.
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

// fillRole validates a document, and copies all but its name and settings to a row.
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

// UpdateRole changes a role, and the hosts that it matches or matched; settings have their own collection. Errors:
// NotFound, Invalid, Conflict.
func UpdateRole(tx *state.Tx, orgID, id string, patch []byte) (*model.RoleRow, error) {
	old, err := lookup.ByID[model.RoleRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	previous := document.Role(tx, old, lookup.Show{})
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

	role.Assigned = givesSomething(tx, role)
	role.Version++
	if err := state.Put(tx, role); err != nil {
		return nil, err
	}

	reselect := role.Query != old.Query
	changed := (role.Assigned || old.Assigned) && (reselect || !slices.Equal(role.AppIDs, old.AppIDs))
	return role, planRole(tx, role, changed, model.DeferredPlan{Reselect: reselect})
}

func givesSomething(r state.Reader, role *model.RoleRow) bool {
	return len(role.AppIDs) > 0 || len(state.Keys[model.SettingRow](r, model.SettingsOf(role.ID))) > 0
}

// DeleteRole deletes a role with its settings, and uninstalls what only this role gave. Errors: NotFound, Conflict.
func DeleteRole(tx *state.Tx, orgID, id string) error {
	old, err := lookup.ByID[model.RoleRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if len(state.Keys[model.MembershipRow](tx, model.MembersOf(id)))+
		len(state.Keys[model.MembershipRow](tx, model.MembershipProblemsOf(orgID))) > 0 {
		role := *old
		role.Deleting = true // hosts need its settings to leave it
		if err := state.Put(tx, &role); err != nil {
			return err
		}

		if err := planRole(tx, &role, true, model.DeferredPlan{Reselect: true}); err != nil ||
			!plansRolesDirectly(tx, orgID) {
			return err
		}
	}

	deleteRow(tx, old)
	return nil
}

// followRoleSettings follows a write of the settings of a role: the first setting makes the role store its hosts, and
// any may resolve a conflict that kept hosts out of it.
func followRoleSettings(tx *state.Tx, id string, t Trigger) error {
	role, ok := state.Edit[model.RoleRow](tx, id)
	if !ok {
		return nil
	}

	changed := role.Assigned != givesSomething(tx, role)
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

// planRole checks the roles after one was written. If that may change hosts, it changes them, or stores p as a deferred
// plan. A large organization always gets that plan, since its hosts are not read as a part of the transaction.
func planRole(tx *state.Tx, role *model.RoleRow, changesHosts bool, p model.DeferredPlan) error {
	if err := checkRoles(tx, role.OrgID); err != nil || !changesHosts {
		return err
	}

	p.OrgID = role.OrgID
	p.Kind = model.DeferredRole
	p.Owner = lookup.OwnerOf(role)
	if plansRolesDirectly(tx, role.OrgID) {
		for _, id := range state.Keys[model.HostRow](tx, model.HostsOfOrganization(role.OrgID)) {
			if err := assignRoles(tx, id, roleCause{plan: &p}); err != nil {
				return err
			}
		}

		return nil
	}

	state.Admit(tx, role.OrgID)
	r := tx.Untracked()
	hosts, conflict := outdatedHosts(r, &p)
	if conflict != nil {
		return conflict
	}

	for _, id := range hosts {
		if _, ok := state.Get[model.InstanceRow](r, id); ok {
			p.Hosts++
		}
	}

	listed := len(hosts)
	for _, earlier := range state.Created[model.DeferredPlan](tx) {
		listed += len(earlier.HostIDs)
	}

	p.ManyHosts = listed > maxListedHosts
	if !p.ManyHosts {
		p.HostIDs = hosts
	}

	return deferPlan(tx, p)
}

// checkNoRoleGives returns Conflict if a role gives an application.
func checkNoRoleGives(r state.Reader, app *model.ApplicationRow) error {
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
	states := organizationOptions[model.HostStateRow](inClear, state.AuditNothing,
		func(h *model.HostStateRow) string { return h.OrgID })
	states.Kind = model.EventHostState
	states.Unmetered = true
	states.Note = func(_ state.Reader, h *model.HostStateRow) string { return h.Note }
	return []state.TableDef{
		objects[model.RoleRow](inClear),
		ofOrganization(inClear, state.AuditNothing, func(m *model.MembershipRow) string { return m.OrgID }),
		state.Define(states),
		internal(inClear, state.TableOptions[model.HostCountsRow]{Unmetered: true}),
	}
}
