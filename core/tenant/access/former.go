package access

import (
	"maps"
	"strings"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// withFormerAccess adds the limits that applied to a user on hosts and environments that have been deleted. Nothing
// limits the organization's administrators.
func (g Grants) withFormerAccess(r state.Reader, orgID, userID string) Grants {
	if g.organization.Has(model.PermAdmin) {
		return g
	}

	g.former = map[string]model.Permissions{}
	for _, row := range state.List[model.FormerAccessRow](r, model.FormerAccessOf(orgID, userID)) {
		g.former[row.ID] = row.Members[userID]
	}

	user, ok := state.Get[model.UserRow](r, userID)
	if !ok || len(user.ProviderGroups) == 0 {
		return g
	}

	// As on a live object, an expired provider group grants nothing, but still keeps the level above from applying.
	isExpired := r.Now().Sub(user.ProviderLogin) >= account.ProviderGroupsLife
	for _, row := range state.List[model.FormerAccessRow](r, model.FormerAccessOf(orgID, model.ProviderGroupPrefix)) {
		for _, name := range user.ProviderGroups {
			permissions, isMember := row.Members[model.ProviderGroupPrefix+name]
			earlier, hasEarlier := g.former[row.ID]
			switch {
			case !isMember:
			case permissions == 0, hasEarlier && earlier == 0: // "no access" overrides the other groups
				g.former[row.ID] = 0
			case isExpired:
				g.former[row.ID] = earlier
			default:
				g.former[row.ID] = earlier | permissions
			}
		}
	}

	return g
}

// formerLimit returns the most that the actor may do with the history of a host or environment. It is all permissions
// unless the actor had a group on a deleted one.
func (g Grants) formerLimit(envID, hostID string) model.Permissions {
	if limit, ok := g.former[hostID]; ok {
		return limit
	}

	if limit, ok := g.former[envID]; ok {
		return limit
	}

	return model.AllPermissions
}

// OnDeleted returns the permissions in the organization that also apply to the history of every deleted host and
// environment.
func (g Grants) OnDeleted() model.Permissions {
	common := g.organization
	for _, limit := range g.former {
		common &= limit
	}

	return common
}

// mergeFormer combines the limits of two actors on deleted hosts and environments. A limit of either actor always
// remains, because an actor without one may have no permissions there at all.
func mergeFormer(a, b Grants) map[string]model.Permissions {
	merged := map[string]model.Permissions{}
	maps.Copy(merged, a.former)
	for id, limit := range b.former {
		merged[id] = limit & a.formerLimit(id, "")
	}

	return merged
}

// WasRestricted reports whether the groups of a deleted host or environment may have kept its secrets from someone who
// would get them from the level above. envID is the environment that is above a host now, or "".
func WasRestricted(r state.Reader, id, envID string) bool {
	row, ok := state.Get[model.FormerAccessRow](r, id)
	if !ok {
		return false
	}

	revealing := model.PermissionsOf(model.PermSecrets, model.PermDeploy, model.PermShell)
	for member, limit := range row.Members {
		if limit.Has(model.PermSecrets) {
			continue
		}

		// Anyone could be in a provider's group.
		inherited := model.AllPermissions
		if !strings.HasPrefix(member, model.ProviderGroupPrefix) {
			inherited = GroupGrants(r, member, row.OrgID).At(envID, "")
		}

		if (inherited&revealing)&^limit != 0 {
			return true
		}
	}

	return false
}
