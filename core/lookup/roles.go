package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Membership returns the roles that a host has and the applications that they assign. It is empty if the host has no
// role. Do not change its lists.
func Membership(r state.Reader, hostID string) model.MembershipRow {
	if m, ok := state.Get[model.MembershipRow](r, hostID); ok {
		return *m
	}

	return model.MembershipRow{}
}

// Roles returns the roles with the given IDs, sorted by name. It includes those that are being deleted.
func Roles(r state.Reader, ids []string) []*model.RoleRow {
	roles := state.GetAll[model.RoleRow](r, ids)
	return SortedByName(roles, func(role *model.RoleRow) string { return role.Name })
}

// AssignedRoles returns an organization's roles that assign applications or settings, sorted by name.
func AssignedRoles(r state.Reader, orgID string) []*model.RoleRow {
	return Roles(r, state.Keys[model.RoleRow](r, model.AssignedRolesOf(orgID)))
}
