package access

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// IsolateEnvironments isolates the environments in which a transaction gives a member or a key root access that they
// don't have in the whole organization, and returns those environments. It reads the written rows, so it covers every
// way of gaining such access.
func IsolateEnvironments(tx *state.Tx) (isolated []*model.EnvironmentRow, err error) {
	for _, orgID := range organizationsWithNewAccess(tx) {
		org, exists := state.Get[model.OrganizationRow](tx.Untracked(), orgID)
		if !exists || org.BeingDeleted() {
			continue
		}

		// Only new access counts, so that an unrelated change doesn't overrule an administrator who has ended isolation.
		after := localRoots(tx, orgID)
		if _, ok := state.Get[model.OrganizationRow](tx.Before(), orgID); ok {
			before := localRoots(tx.Before(), orgID)
			maps.DeleteFunc(after, func(root localRoot, _ bool) bool { return before[root] })
		}

		var envIDs []string
		for root := range after {
			envIDs = append(envIDs, root.envID)
		}

		for _, id := range model.Union(envIDs) {
			if env, _ := state.Get[model.EnvironmentRow](tx, id); !env.Isolated {
				if err := Isolate(tx, id); err != nil {
					return nil, err
				}

				isolated = append(isolated, env)
			}
		}
	}

	return isolated, nil
}

// organizationsWithNewAccess returns the sorted IDs of the organizations in which a transaction may have changed who
// has access to which environment.
func organizationsWithNewAccess(tx *state.Tx) (ids []string) {
	for _, c := range state.Changed[model.GroupRow](tx) {
		ids = append(ids, cmp.Or(c.New, c.Old).Owner.OrgID)
	}

	for _, c := range state.Changed[model.ApplicationKeyRow](tx) {
		ids = append(ids, cmp.Or(c.New, c.Old).OrgID)
	}

	for _, c := range state.Changed[model.UserRow](tx) {
		if c.New == nil || slices.Equal(c.New.ProviderGroups, cmp.Or(c.Old, &model.UserRow{}).ProviderGroups) {
			continue
		}

		for _, membership := range account.Memberships(tx, c.New.ID) {
			ids = append(ids, membership.Owner.OrgID)
		}
	}

	for _, env := range state.Created[model.EnvironmentRow](tx) {
		ids = append(ids, env.OrgID)
	}

	for _, c := range state.Changed[model.HostRow](tx) {
		if c.Old != nil && c.New != nil && c.Old.EnvID() != c.New.EnvID() {
			ids = append(ids, c.New.OrgID)
		}
	}

	return model.Union(ids)
}

// localRoot is a member or a key that has root access in an environment, but not in the whole organization.
type localRoot struct{ memberID, envID string }

// localRoots returns all local roots of an organization.
func localRoots(r state.Reader, orgID string) map[localRoot]bool {
	roots := map[localRoot]bool{}
	environments := lookup.All[model.EnvironmentRow](r, orgID)

	// A person adds nothing to a provider group that is a local root by itself, so their login changes nothing.
	add := func(memberID string, grants Grants, providerMembers []string) {
		for _, env := range environments {
			isRoot := func(id string) bool { return roots[localRoot{id, env.ID}] }
			if grants.isLocalRoot(env.ID) && !slices.ContainsFunc(providerMembers, isRoot) {
				roots[localRoot{memberID, env.ID}] = true
			}
		}
	}

	memberships := membershipsByMember(r, orgID)
	for id, groups := range memberships {
		add(id, fromMemberships(r, groups), nil)
	}

	// Provider groups expire without a transaction, so the grants that a person will have then count already.
	afterExpiry := map[string]Grants{}
	for userID, providerMembers := range providerMembersByUser(r, memberships) {
		var provided []account.Membership
		for _, id := range providerMembers {
			provided = append(provided, memberships[id]...)
		}

		direct := memberships[userID]
		afterExpiry[userID] = fromMemberships(r, slices.Concat(direct, account.AfterExpiry(provided, direct)))
		add(userID, fromMemberships(r, slices.Concat(direct, provided)), providerMembers)
		add(userID, afterExpiry[userID], providerMembers)
	}

	for _, key := range state.List[model.ApplicationKeyRow](r, model.ObjectsOf(orgID)) {
		grants := GrantsOf(r, model.Actor{KeyID: key.ID}, orgID)
		add(key.ID, grants, nil)
		for _, k := range account.KeyLineage(r, key) {
			if owner, expires := afterExpiry[k.UserID]; expires {
				add(key.ID, grants.Intersect(owner), nil)
			}
		}
	}

	return roots
}

// membershipsByMember returns the groups of an organization by the user IDs and provider groups that they list.
func membershipsByMember(r state.Reader, orgID string) map[string][]account.Membership {
	memberships := map[string][]account.Membership{}
	for _, group := range state.List[model.GroupRow](r, model.GroupsOfOrganization(orgID)) {
		for _, id := range group.Users {
			memberships[id] = append(memberships[id], account.Membership{Owner: group.Owner, Group: group.Name})
		}
	}

	return memberships
}

// providerMembersByUser returns, by user ID, the members named oidc:NAME that matched at the user's last login. It
// ignores that those groups expire, because the next login restores them.
func providerMembersByUser(r state.Reader, memberships map[string][]account.Membership) map[string][]string {
	isProviderGroup := func(id string) bool { return strings.HasPrefix(id, model.ProviderGroupPrefix) }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(memberships)), isProviderGroup) {
		return nil
	}

	members := map[string][]string{}
	for _, user := range state.List[model.UserRow](r, model.AllUsers) {
		for _, name := range user.ProviderGroups {
			if id := model.ProviderGroupPrefix + name; memberships[id] != nil {
				members[user.ID] = append(members[user.ID], id)
			}
		}
	}

	return members
}

// isLocalRoot reports whether the actor can get at the secrets that reach an environment or one of its hosts, without
// being trusted with the organization's secrets. A shell counts, because it can read every secret on its machine.
func (g Grants) isLocalRoot(envID string) bool {
	if g.IsUniform() || g.Everywhere().Has(model.PermDeploy) {
		return false
	}

	inside := g.granted(envID, "")
	for _, host := range g.hosts {
		if host.envID == envID {
			inside |= host.permissions
		}
	}

	return slices.ContainsFunc([]model.Permission{model.PermDeploy, model.PermShell}, func(root model.Permission) bool {
		// The organization's users may read its secrets anyway, even if an environment is closed to them.
		isTrusted := g.organization.Has(root) && g.organization.Has(model.PermSecrets)
		return inside.Has(root) && !g.Everywhere().Has(root) && !isTrusted
	})
}

// Isolate isolates an environment, and shares the organization's secrets that its machines already have with it. It
// does nothing if the environment is isolated. The caller checks the permission.
func Isolate(tx *state.Tx, envID string) error {
	env, ok := state.Get[model.EnvironmentRow](tx, envID)
	if !ok || env.Isolated {
		return nil
	}

	for _, secret := range deliveredSecrets(tx.Untracked(), env) {
		if err := state.Put(tx, &model.ShareRow{Secret: secret, With: lookup.OwnerOf(env)}); err != nil {
			return err
		}
	}

	return SetIsolated(tx, envID, true)
}

// SetIsolated stores whether an environment is isolated, without sharing anything. The caller checks the permission.
func SetIsolated(tx *state.Tx, envID string, isolated bool) error {
	env, ok := state.Edit[model.EnvironmentRow](tx, envID)
	if !ok {
		return model.Errorf(model.NotFound, "environment not found")
	}

	if env.Isolated == isolated {
		return nil
	}

	env.Isolated = isolated
	return state.Put(tx, env)
}

// deliveredSecrets returns the organization's secrets that the machines of an environment read. A secret that a
// concurrent transaction delivers is missed, and is then withheld like any other.
func deliveredSecrets(r state.Reader, env *model.EnvironmentRow) (secrets []model.SecretRef) {
	// Skipping the secrets that are known means that most hosts are not rendered at all.
	isDecided := map[model.SecretRef]bool{}
	skip := func(secret model.SecretRef) bool {
		return isDecided[secret] || !resolve.Reaches(r, secret, resolve.Destination{})
	}

	for _, hostID := range state.Keys[model.HostRow](r, model.ObjectsOf(env.ID)) {
		if _, hasMachine := state.Get[model.MachineRow](r, hostID); !hasMachine {
			continue
		}

		// An application has yet to reach a machine that is being provisioned, but its installer runs.
		isEnrolled := delivery.HasMachine(r, hostID)
		for _, use := range plan.SecretUses(revision.ViewOf(r, hostID), resolve.SeeAll, skip) {
			_, isApplication := use.Reader.(*model.ApplicationRow)
			isDelivered := use.IsRead && !use.IsWithheld && (isEnrolled || !isApplication)
			if isDelivered && !isDecided[use.SecretRef] {
				isDecided[use.SecretRef] = true
				secrets = append(secrets, use.SecretRef)
			}
		}
	}

	return secrets
}

// onlyIsolates reports whether an environment's row differs in nothing but its isolation.
func onlyIsolates(change state.RowChange[model.EnvironmentRow]) bool {
	if change.Old == nil || change.New == nil || change.Old.Isolated == change.New.Isolated {
		return false
	}

	env := *change.New
	env.Isolated = change.Old.Isolated
	return string(model.ToJSON(&env)) == string(model.ToJSON(change.Old))
}
