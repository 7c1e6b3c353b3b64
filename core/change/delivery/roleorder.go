package delivery

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func hasOrderedRoles(r state.Reader, orgID string) bool {
	return state.Any[model.RoleRow](r, model.OrderedRolesOf(orgID))
}

// checkRoleOrder returns an Invalid error if a role comes after itself, or after a role that does not exist. Both roles
// must assign something, because only then are their hosts known.
func checkRoleOrder(r state.Reader, orgID string) error {
	for _, role := range lookup.Roles(r, state.Keys[model.RoleRow](r, model.OrderedRolesOf(orgID))) {
		if err := CheckAfter(r, role); err != nil {
			return err
		}
	}

	return nil
}

// CheckAfter returns an Invalid error if a role can't follow the roles in its After, which must not be empty.
func CheckAfter(r state.Reader, role *model.RoleRow) error {
	if !role.Assigned {
		return model.Errorf(model.Invalid, "the role %q assigns no applications or settings, so after would have no "+
			"effect: assign some, or remove after", role.Name)
	}

	for _, name := range role.After {
		switch first, ok := roleNamed(r, role.OrgID, name); {
		case !ok:
			return model.Errorf(model.Invalid, "the role %q comes after the role %q, which would not exist: "+
				"create that role, or remove it from after", role.Name, name)
		case !first.Assigned:
			return model.Errorf(model.Invalid, "the role %q comes after the role %q, which would assign no applications "+
				"or settings: assign some, or remove it from after", role.Name, name)
		}
	}

	if cycle := pathTo(r, role, role.Name, map[string]bool{}); cycle != nil {
		return model.Errorf(model.Invalid, "the roles would wait for each other (%s): remove one of them from after",
			strings.Join(cycle, " after "))
	}

	return nil
}

func roleNamed(r state.Reader, orgID, name string) (*model.RoleRow, bool) {
	return state.Find[model.RoleRow](r, model.ObjectNamed(orgID, name))
}

// pathTo returns the names of a chain of roles from role to the one named target, or nil if there is none.
func pathTo(r state.Reader, role *model.RoleRow, target string, seen map[string]bool) []string {
	if slices.Contains(role.After, target) {
		return []string{role.Name, target}
	}

	for _, name := range role.After {
		next, ok := roleNamed(r, role.OrgID, name)
		if !ok || seen[name] {
			continue
		}

		seen[name] = true
		if path := pathTo(r, next, target, seen); path != nil {
			return append([]string{role.Name}, path...)
		}
	}

	return nil
}

// rolesBefore returns the sorted IDs of the roles that some roles come after, directly or indirectly.
func rolesBefore(r state.Reader, roles ...*model.RoleRow) (ids []string) {
	roles = slices.Clone(roles)

	// roles grows during the loop. A view can combine versions of roles that form a cycle.
	for i := 0; i < len(roles); i++ {
		for _, name := range roles[i].After {
			if first, ok := roleNamed(r, roles[i].OrgID, name); ok && !slices.Contains(ids, first.ID) {
				ids = append(ids, first.ID)
				roles = append(roles, first)
			}
		}
	}

	slices.Sort(ids)
	return ids
}

// sortByAfter moves each role behind the roles that it comes after, so that a host with both installs them in order.
func sortByAfter(r state.Reader, roles []*model.RoleRow) {
	// A role has more roles before it than any of those roles has.
	slices.SortStableFunc(roles, func(a, b *model.RoleRow) int {
		if len(a.After)+len(b.After) == 0 {
			return 0
		}

		return len(rolesBefore(r, a)) - len(rolesBefore(r, b))
	})
}

// without returns the items of list that are not in other.
func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(other, item) })
}

// firstCommon returns the first item of list that is also in other, or "".
func firstCommon(list, other []string) string {
	for _, item := range list {
		if slices.Contains(other, item) {
			return item
		}
	}

	return ""
}
