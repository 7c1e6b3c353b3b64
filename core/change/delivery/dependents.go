package delivery

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// SetDependents stores in ro which roles with health checks come after the roles of the hosts that it changes. If there
// are any, it makes ro active, so that the leader has those checks run. unlisted has the IDs of an action's hosts,
// which have no rows yet. The caller stores ro.
func SetDependents(tx *state.Tx, ro *model.RolloutRow, unlisted []string) {
	r := tx.Untracked()
	hasChecks := func(version state.Reader) bool { return len(laterRolesWithChecks(version, ro.OrgID)) > 0 }
	if !slices.ContainsFunc(revision.Versions(r, ro.OrgID), hasChecks) {
		return
	}

	var dependents []model.DependentRole
	roster := NewRoster(r, ro.OrgID)
	changed := changedRoles(tx, ro, unlisted)
	for _, envID := range slices.Sorted(maps.Keys(changed)) {
		head := revision.Head(r, revision.TrackOf(r, envID))
		for _, role := range laterRolesWithChecks(head, ro.OrgID) {
			if firstCommon(rolesBefore(head, role), changed[envID]) != "" && len(roster.HostsOfRole(envID, role.ID)) > 0 {
				dependents = append(dependents,
					model.DependentRole{EnvID: envID, RoleID: role.ID, Name: role.Name, AppIDs: checkedApplications(head, role)})
			}
		}
	}

	if len(dependents) > 0 {
		ro.Dependents = &model.Dependents{Roles: dependents}
		ro.Active = true
	}
}

// changedRoles returns the IDs of the roles that a rollout's hosts have or lose, by environment ID. All roles of a host
// count, because the firewall of one role can cut off the database of another.
func changedRoles(tx *state.Tx, ro *model.RolloutRow, unlisted []string) map[string][]string {
	r := tx.Untracked()
	plans := slices.DeleteFunc(state.Created[model.DeferredPlan](tx), func(p *model.DeferredPlan) bool {
		return p.Rollout != ro.Key()
	})

	changed := map[string][]string{}
	hostIDs := slices.Concat(unlisted, AffectedHosts(tx, plans))
	for _, row := range state.List[model.RolloutHostRow](r, model.ObjectsOf(ro.Key())) {
		// A correction skips the hosts that the replaced rollout has already changed.
		if row.State != model.RolloutSkipped || ro.Replaces != "" {
			hostIDs = append(hostIDs, row.HostID)
		}

		if row.Order != nil {
			changed[row.EnvID] = appendNew(changed[row.EnvID], row.Order.Loses...)
		}
	}

	for _, host := range state.GetAll[model.HostRow](r, hostIDs) {
		if !host.Observed {
			roles := slices.Concat(lookup.Membership(tx.Before(), host.ID).Roles, lookup.Membership(r, host.ID).Roles)
			changed[host.EnvID()] = appendNew(changed[host.EnvID()], roles...)
		}
	}

	return changed
}

// laterRolesWithChecks returns the roles that come after another role, and have a health check.
func laterRolesWithChecks(r state.Reader, orgID string) []*model.RoleRow {
	roles := lookup.Roles(r, state.Keys[model.RoleRow](r, model.OrderedRolesOf(orgID)))
	return slices.DeleteFunc(roles, func(role *model.RoleRow) bool { return len(checkedApplications(r, role)) == 0 })
}

// checkedApplications returns the IDs of a role's applications that have a health check.
func checkedApplications(r state.Reader, role *model.RoleRow) (ids []string) {
	for _, app := range state.GetAll[model.ApplicationRow](r, role.AppIDs) {
		inService := slices.ContainsFunc(app.Document.Services, func(s model.Service) bool { return HasHealthCheck(&s) })
		if inService || slices.ContainsFunc(app.Document.Entries, func(e model.Entry) bool { return HasHealthCheck(&e) }) {
			ids = append(ids, app.ID)
		}
	}

	return ids
}

// HasHealthCheck reports whether a resource is a service or a container that declares a health check.
func HasHealthCheck(res model.Resource) bool {
	if e, ok := res.(*model.Entry); ok && e.Type == resourcetype.Containers {
		attributes, _ := resourcetype.ParseObject(e.Attributes) // they were validated before they were stored
		return attributes["health"] != nil
	}

	service, ok := res.(*model.Service)
	return ok && service.Health != ""
}

func hasReleasedRevisions(ro *model.RolloutRow) bool { return len(ro.Revisions) > 0 && !ro.Unreleased }
