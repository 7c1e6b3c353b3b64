// Package access decides what a user or an API key may do. Grants holds an actor's permissions at each level of an
// organization, and Check compares them with the effects of a transaction before it commits. See DESIGN.md.
package access

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Grants holds an actor's permissions in one organization. The innermost level at which the actor is in a group
// decides. The zero value allows nothing. A Grants is never modified, so it is safe for concurrent use.
type Grants struct {
	organization model.Permissions
	environments map[string]model.Permissions // by ID; only those in which the actor has a group
	hosts        map[string]hostGrant         // by ID; only those on which the actor has a group
	// former limits the permissions on deleted hosts and environments, which apply to their history. It is keyed by ID.
	former map[string]model.Permissions
}

// hostGrant is an actor's permissions on one host.
type hostGrant struct {
	envID       string
	permissions model.Permissions
}

// Source returns an actor's current grants. GrantsOf is the only Source outside of tests.
type Source func(r state.Reader, actor model.Actor, orgID string) Grants

// Get calls the Source, or GrantsOf if the Source is nil.
func (s Source) Get(r state.Reader, actor model.Actor, orgID string) Grants {
	if s == nil {
		return GrantsOf(r, actor, orgID)
	}

	return s(r, actor, orgID)
}

// Uniform returns the grants of an actor who has the same permissions throughout the organization.
func Uniform(permissions model.Permissions) Grants { return Grants{organization: permissions} }

// GrantsOf returns the current permissions of a user or an API key in an organization. An actor that was deleted,
// disabled or offboarded, or has expired, has none.
func GrantsOf(r state.Reader, actor model.Actor, orgID string) Grants {
	if account.InactiveReason(r, actor, orgID) != "" {
		return Grants{}
	}

	if key, isKey := state.Get[model.ApplicationKeyRow](r, actor.KeyID); isKey {
		return keyGrants(r, key)
	}

	return GroupGrants(r, actor.UserID, orgID).withFormerAccess(r, orgID, actor.UserID)
}

// GroupGrants returns the permissions of a user's groups, even if the account is blocked. It is for reports: use
// GrantsOf to decide what the user may do.
func GroupGrants(r state.Reader, userID, orgID string) Grants {
	return fromMemberships(r, account.MembershipsIn(r, userID, orgID))
}

// KeyGroupGrants is like GroupGrants for an API key. It disregards the limits that the key's owner sets.
func KeyGroupGrants(r state.Reader, key *model.ApplicationKeyRow) Grants {
	return fromMemberships(r, []account.Membership{{Owner: key.Level, Group: key.Group}})
}

// keyGrants returns the permissions of an active key's group, as far as its owner and the key that created it have them
// too.
func keyGrants(r state.Reader, key *model.ApplicationKeyRow) Grants {
	grants := Uniform(model.AllPermissions)
	for _, k := range account.KeyLineage(r, key) {
		owner := GrantsOf(r, model.Actor{UserID: k.UserID}, k.OrgID)
		grants = grants.Intersect(KeyGroupGrants(r, k)).Intersect(owner)
	}

	return grants
}

// fromMemberships returns the grants of an actor who is in the listed groups of one organization.
func fromMemberships(r state.Reader, memberships []account.Membership) Grants {
	groups := map[model.Owner][]string{}
	for _, membership := range memberships {
		groups[membership.Owner] = append(groups[membership.Owner], membership.Group)
	}

	g := Grants{environments: map[string]model.Permissions{}, hosts: map[string]hostGrant{}}
	for owner, names := range groups {
		switch owner.Level {
		case model.LevelOrganization:
			g.organization = combine(names)
		case model.LevelEnvironment:
			g.environments[owner.ID] = combine(names)
		case model.LevelHost:
			if host, err := lookup.ByID[model.HostRow](r, owner.OrgID, owner.ID); err == nil {
				g.hosts[host.ID] = hostGrant{envID: host.EnvID(), permissions: combine(names)}
			}
		}
	}

	// Inner levels don't apply to the organization's administrators, so that nobody can lock them out.
	if g.organization.Has(model.PermAdmin) {
		return Uniform(model.AllPermissions)
	}

	return g
}

// combine returns the permissions of several groups at one level. They add up, unless "no access" is among them.
func combine(groups []string) model.Permissions {
	if slices.Contains(groups, model.GroupNoAccess) {
		return 0
	}

	var sum model.Permissions
	for _, group := range groups {
		sum |= model.GroupPermissions(group)
	}

	return sum
}

// At returns the permissions on a host, in an environment if hostID is empty, or in the organization if both IDs are
// empty. An actor who has access only to something inside has model.PermVisit.
func (g Grants) At(envID, hostID string) model.Permissions {
	permissions := g.granted(envID, hostID) & g.formerLimit(envID, hostID)
	if permissions == 0 && hostID == "" && g.hasAccessInside(envID) {
		return model.PermissionsOf(model.PermVisit)
	}

	return permissions
}

// granted is like At, without the permission to visit.
func (g Grants) granted(envID, hostID string) model.Permissions {
	if host, ok := g.hosts[hostID]; ok {
		return host.permissions
	}

	if permissions, ok := g.environments[envID]; ok {
		return permissions
	}

	return g.organization
}

// hasAccessInside reports whether the actor has a permission on something in an environment, or anywhere in the
// organization if envID is empty.
func (g Grants) hasAccessInside(envID string) bool {
	for _, host := range g.hosts {
		if host.permissions != 0 && (envID == "" || envID == host.envID) {
			return true
		}
	}

	for _, permissions := range g.environments {
		if permissions != 0 && envID == "" {
			return true
		}
	}

	return false
}

// OnHost returns the permissions on a host.
func (g Grants) OnHost(host *model.HostRow) model.Permissions { return g.At(host.EnvID(), host.ID) }

// AtOwner returns the permissions at an object of the organization that owns settings. A host's applications, platform
// and distribution have the host's permissions. Any other owner except an environment has the organization's, and so
// does a host that no longer exists.
func (g Grants) AtOwner(r state.Reader, owner model.Owner) model.Permissions {
	if owner.Level == model.LevelEnvironment {
		return g.At(owner.ID, "")
	}

	if host, ok := state.Get[model.HostRow](r, lookup.HostOfOwner(r, owner)); ok {
		return g.OnHost(host)
	}

	return g.At("", "")
}

// Throughout returns the permissions that apply in an environment and on every one of its hosts.
func (g Grants) Throughout(envID string) model.Permissions {
	common := g.granted(envID, "")
	for _, host := range g.hosts {
		if host.envID == envID {
			common &= host.permissions
		}
	}

	return common
}

// Everywhere returns the permissions that apply in the organization, in all its environments and on all its hosts.
func (g Grants) Everywhere() model.Permissions {
	common := g.organization
	for _, permissions := range g.environments {
		common &= permissions
	}

	for _, host := range g.hosts {
		common &= host.permissions
	}

	return common
}

// Anywhere returns the permissions that apply in the organization, in at least one environment or on at least one host.
func (g Grants) Anywhere() (sum model.Permissions) {
	for _, level := range g.Levels() {
		sum |= g.granted(level.EnvID, level.HostID)
	}

	return sum
}

// IsUniform reports whether the permissions are the same throughout the organization.
func (g Grants) IsUniform() bool {
	return len(g.environments)+len(g.hosts) == 0 && g.OnDeleted() == g.organization
}

// Level identifies a host, an environment if HostID is empty, or the organization if both IDs are empty.
type Level struct{ EnvID, HostID string }

// Levels returns the organization, followed in no particular order by the environments and hosts whose permissions
// may differ from the level around them.
func (g Grants) Levels() []Level {
	levels := []Level{{}}
	for id := range g.environments {
		levels = append(levels, Level{EnvID: id})
	}

	for id, host := range g.hosts {
		levels = append(levels, Level{EnvID: host.envID, HostID: id})
	}

	return levels
}

// Union returns the permissions that at least one of two actors has, at each level.
func (g Grants) Union(other Grants) Grants {
	return g.merge(other, func(a, b model.Permissions) model.Permissions { return a | b })
}

// Intersect returns the permissions that both of two actors have, at each level.
func (g Grants) Intersect(other Grants) Grants {
	return g.merge(other, func(a, b model.Permissions) model.Permissions { return a & b })
}

func (g Grants) merge(other Grants, operator func(a, b model.Permissions) model.Permissions) Grants {
	merged := Grants{environments: map[string]model.Permissions{}, hosts: map[string]hostGrant{}}
	for _, level := range append(g.Levels(), other.Levels()...) {
		permissions := operator(g.granted(level.EnvID, level.HostID), other.granted(level.EnvID, level.HostID))
		switch {
		case level.HostID != "":
			merged.hosts[level.HostID] = hostGrant{envID: level.EnvID, permissions: permissions}
		case level.EnvID != "":
			merged.environments[level.EnvID] = permissions
		default:
			merged.organization = permissions
		}
	}

	merged.former = mergeFormer(g, other)
	return merged
}

// Covers reports whether g includes, at every level, the permissions of other. It disregards the ignored permissions.
func (g Grants) Covers(other Grants, ignored ...model.Permission) bool {
	return !slices.ContainsFunc(append(g.Levels(), other.Levels()...), func(level Level) bool {
		needed := other.granted(level.EnvID, level.HostID) &^ model.PermissionsOf(ignored...)
		return needed&^g.granted(level.EnvID, level.HostID) != 0
	})
}
